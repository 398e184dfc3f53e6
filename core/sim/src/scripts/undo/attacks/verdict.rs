//! Compares the lines of a plan and the recovered objects with the changes that the clients have
//! made.
//!
//! A key counts if other contents preceded the first write of the contents that it has after the
//! undo. It counts at the time of that write, if an undo still reaches that time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Range, RangeInclusive},
    time::Duration,
};

use mews_core::{
    admin_api::api::{KeptOverwrites, OverwriteHour},
    date,
    store::trash::NEWEST_ENTRIES,
    time::Timestamp,
};

use super::{
    AttackStory,
    changes::{Author, Change},
};
use crate::{
    planted::UNDO_COUNTS_OVERWRITES,
    scripts::undo::{HOUR, MINUTE, operator::parse_time},
};

/// An undo works for four days after an overwrite.
const REACH: Duration = Duration::from_hours(4 * 24);

/// The bytes of the objects that exist, by the index of their key.
pub(super) type Contents = BTreeMap<usize, Vec<u8>>;

pub(super) fn find_hour(time: Timestamp) -> u64 {
    time.seconds() / HOUR.as_secs()
}

/// A key that a plan must count, or may count.
struct Expectation<'a> {
    name: &'a str,
    is_ciphertext: bool,
    is_required: bool,
    /// The key counts at a time within one of these periods.
    periods: Vec<RangeInclusive<Timestamp>>,
}

impl Expectation<'_> {
    fn list_hours(&self) -> BTreeSet<u64> {
        self.periods.iter().flat_map(|it| find_hour(*it.start())..=find_hour(*it.end())).collect()
    }

    fn is_required_in(&self, hour: u64) -> bool {
        self.is_required && self.list_hours() == BTreeSet::from([hour])
    }

    fn describe(&self) -> String {
        let kind = if self.is_ciphertext { "ciphertext" } else { "sound" };
        let times: Vec<_> = self.periods.iter().map(|it| date::to_iso8601(*it.start())).collect();
        format!("{} ({kind}, {})", self.name, times.join(" or "))
    }
}

fn describe_keys(keys: &[&Expectation<'_>]) -> String {
    keys.iter().map(|key| key.describe()).collect::<Vec<_>>().join(", ")
}

/// Judges the line of one hour, or its absence.
fn judge_hour(
    hour: u64,
    line: Option<&OverwriteHour>,
    expected: &[Expectation<'_>],
) -> Result<(), String> {
    let required: Vec<_> = expected.iter().filter(|key| key.is_required_in(hour)).collect();
    let possible: Vec<_> = expected.iter().filter(|key| key.list_hours().contains(&hour)).collect();
    let count = line.map_or(0, |line| line.objects);
    if count < required.len() as u64 {
        return Err(format!("an hour has {count} of {}", describe_keys(&required)));
    }
    let Some(line) = line else { return Ok(()) };
    if count > possible.len() as u64 || possible.iter().all(|key| key.name != line.key) {
        return Err(format!("{line:?} has other keys than [{}]", describe_keys(&possible)));
    }
    let first = parse_time(&line.first)?;
    let is_exact = possible.iter().flat_map(|key| &key.periods).any(|it| it.contains(&first));
    let is_earliest = required.iter().all(|key| key.periods.iter().any(|it| first <= *it.end()));
    if is_exact && is_earliest {
        return Ok(());
    }
    Err(format!("{line:?} lacks the earliest time of {}", describe_keys(&possible)))
}

fn judge_hours(kept: &KeptOverwrites, expected: &[Expectation<'_>]) -> Result<(), String> {
    let total = kept.count_objects();
    let mut lines = BTreeMap::new();
    for line in kept.list_hours() {
        lines.insert(find_hour(parse_time(&line.first)?), line);
    }
    let expected_hours = expected.iter().flat_map(Expectation::list_hours);
    let hours: BTreeSet<u64> = expected_hours.chain(lines.keys().copied()).collect();
    for hour in hours {
        judge_hour(hour, lines.get(&hour).copied(), expected)?;
    }
    // A write that was in flight at a full hour is required in neither hour, so only the total
    // shows whether it was counted.
    let required: Vec<_> = expected.iter().filter(|key| key.is_required).collect();
    if (required.len() as u64..=expected.len() as u64).contains(&total) {
        return Ok(());
    }
    Err(format!("the total is {total} for {}", describe_keys(&required)))
}

impl AttackStory<'_> {
    /// `contents` are the objects under the prefix of the plan, after its work.
    pub(super) fn judge_lines(
        &self,
        kept: &KeptOverwrites,
        contents: &Contents,
    ) -> Result<(), String> {
        let mut expected = Vec::new();
        for (key, bytes) in contents {
            expected.extend(self.expect_count(*key, bytes)?);
        }
        judge_hours(kept, &expected).map_err(|error| format!("{UNDO_COUNTS_OVERWRITES}: {error}"))
    }

    /// `None` if the key must not count with these bytes.
    fn expect_count(&self, key: usize, bytes: &[u8]) -> Result<Option<Expectation<'_>>, String> {
        let name = &self.story.ledger[key].name;
        let changes = &self.changes[key];
        let first = changes.iter().position(|change| change.has_bytes(bytes));
        let first = first.ok_or_else(|| format!("{name} has bytes that nobody has written"))?;
        let previous = changes[..first].iter().rposition(|change| change.bytes.is_some());
        let mut moments: Vec<&Change> = Vec::new();
        if let Some(previous) = previous {
            // After a deletion, only the time of that deletion brings the previous contents back.
            moments.extend(&changes[previous + 1..=first]);
        } else if changes[first].was_retried {
            moments.push(&changes[first]);
        }
        let horizon = self.read_clock().before(REACH);
        let is_within_reach = moments.iter().all(|it| it.earliest > horizon.after(10 * MINUTE));
        let mut is_required = previous.is_some() && is_within_reach;

        // Of a key with many versions, the nodes list only some. So sound contents that have
        // returned may count at their return.
        let is_ciphertext = self.is_ciphertext(key, bytes);
        if changes.len() > NEWEST_ENTRIES && !is_ciphertext {
            for again in changes[first + 1..].iter().filter(|change| change.has_bytes(bytes)) {
                moments.push(again);
                is_required = false;
            }
        }
        // The plan was made a moment ago, so it may count changes that are just out of reach by
        // now.
        moments.retain(|change| change.latest > horizon.before(10 * MINUTE));
        if moments.is_empty() {
            return Ok(None);
        }
        let periods = moments.iter().map(|change| change.earliest..=change.latest).collect();
        Ok(Some(Expectation { name, is_ciphertext, is_required, periods }))
    }

    /// Each file must have sound contents that it had during `period`, which lasts from the first
    /// overwrite, or from an earlier printed time, to the recovery.
    pub(super) fn judge_recovery(
        &self,
        contents: &Contents,
        period: Range<Timestamp>,
    ) -> Result<(), String> {
        for (key, changes) in self.changes.iter().enumerate() {
            let name = &self.story.ledger[key].name;
            let changes = &changes[..changes.partition_point(|it| it.earliest < period.end)];
            let Some(bytes) = contents.get(&key) else {
                if changes.last().is_some_and(|it| it.bytes.is_none() && it.author == Author::Owner)
                {
                    continue;
                }
                return Err(format!("{name} is missing"));
            };
            if self.is_ciphertext(key, bytes) {
                return Err(format!("{name} keeps its ciphertext"));
            }
            let last = changes.iter().rposition(|change| change.has_bytes(bytes));
            let last = last.ok_or_else(|| format!("{name} has bytes that nobody has written"))?;
            if changes.get(last + 1).is_some_and(|successor| successor.latest < period.start) {
                return Err(format!("{name} has contents from before the given times"));
            }
        }
        Ok(())
    }
}
