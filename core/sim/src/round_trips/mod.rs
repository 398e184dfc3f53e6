//! The checker of round trips: no request makes them in a loop.
//!
//! It plays the table in `round-trips/` on three nodes and on five, at one size and at ten times
//! that, from a cluster's first seconds and after a node's return. Each message takes the same time
//! and disks take none, so the time of a request counts its round trips in sequence. A timer for
//! which it waits counts too.

mod coverage;
pub(crate) mod play;
pub(crate) mod request;
pub(crate) mod table;
#[cfg(test)]
mod writes;

use std::collections::BTreeMap;

use play::{Moment, Setting};
use table::{Limit, Row, Table};

const NODE_COUNTS: [usize; 2] = [3, 5];

/// The number of blocks, parts, keys, versions, uploads, buckets and access keys.
const SIZES: [usize; 2] = [10, 100];

/// The round trips that the larger size may add.
const GROWTH_MAX: u32 = 2;

/// The measured table, and the rules that it breaks.
pub struct Report {
    pub markdown: String,
    pub violations: Vec<String>,
}

/// Measures the rows whose name contains `filter`.
///
/// # Errors
/// The table is malformed, no row matches, or a cluster does not start.
pub fn run(filter: &str) -> Result<Report, String> {
    let mut table = Table::load()?;
    let mut violations = coverage::find_gaps(&table);
    table.retain_blocks(filter);
    let rows: Vec<&Row> = table.rows().filter(|row| row.name.contains(filter)).collect();
    if rows.is_empty() {
        return Err(format!("no row has `{filter}` in its name"));
    }
    let mut cells: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for nodes in NODE_COUNTS {
        let mut most: BTreeMap<&str, [u32; 2]> = BTreeMap::new();
        for moment in [Moment::Start, Moment::Return] {
            let [small, large] = SIZES.map(|size| Setting { nodes, size, moment });
            let small = play::play_table(&table, small, &mut violations)?;
            let large = play::play_table(&table, large, &mut violations)?;
            for row in &rows {
                // A request that has failed is a violation already.
                let (Some(small), Some(large)) = (small.get(&row.name), large.get(&row.name))
                else {
                    continue;
                };
                if let Some(rule) = find_broken_rule(&row.limit, *small, *large) {
                    let name = &row.name;
                    violations.push(format!(
                        "{name}: {small} / {large} round trips on {nodes} nodes {moment}; {rule}"
                    ));
                }
                let most = most.entry(&row.name).or_default();
                *most = [most[0].max(*small), most[1].max(*large)];
            }
        }
        for row in &rows {
            let cell = most.get(&*row.name).map(|[small, large]| format!("{small} / {large}"));
            cells.entry(&row.name).or_default().push(cell.unwrap_or_else(|| "failed".to_owned()));
        }
    }
    let mut markdown = "| request | three nodes, 1x / 10x | five nodes, 1x / 10x | exception |\n\
         |---|---|---|---|\n"
        .to_owned();
    for Row { name, limit } in rows {
        let reason = match limit {
            Limit::Exception { reason, .. } => reason,
            Limit::Flat | Limit::OneTrip => "",
        };
        markdown += &format!("| {name} | {} | {reason} |\n", cells[&**name].join(" | "));
    }
    Ok(Report { markdown, violations })
}

fn find_broken_rule(limit: &Limit, small: u32, large: u32) -> Option<String> {
    match limit {
        Limit::Flat => {
            (large > small + GROWTH_MAX).then(|| format!("ten times the size may add {GROWTH_MAX}"))
        }
        Limit::OneTrip => (small.max(large) > 1).then(|| "a small request takes one".to_owned()),
        Limit::Exception { max, .. } => {
            (small.max(large) > *max).then(|| format!("its exception allows {max}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_refuses_one_round_trip_more() {
        let exception = Limit::Exception { max: 9, reason: String::new() };
        for (limit, small, large) in
            [(Limit::Flat, 3, 5), (Limit::OneTrip, 1, 1), (exception, 2, 9)]
        {
            assert_eq!(find_broken_rule(&limit, small, large), None);
            assert!(find_broken_rule(&limit, small, large + 1).is_some());
        }
    }
}
