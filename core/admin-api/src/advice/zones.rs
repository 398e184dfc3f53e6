//! Sentences about copies, zones and relays.

use std::collections::BTreeMap;

use super::note;
use crate::{
    api::{Advice, GetClusterStatusResponse, ZoneResp},
    value::shorten_id,
};

/// Relayed pairs that a sentence names.
const NAMED_PAIRS_MAX: usize = 3;

pub(super) fn describe_zones(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let copies = status.copies.zip(status.complete_copies);
    let unproven = status.copies_being_checked.unwrap_or(0);
    let copies = copies.map(|(all, complete)| note(describe_copies(all, complete, unproven)));
    let mut all = Vec::from_iter(copies);
    let zones = &status.zones;
    if zones.len() > 1 {
        let mut by_outcome: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for zone in zones {
            by_outcome.entry(describe_loss(zone)).or_default().push(zone.name.clone());
        }
        all.extend(by_outcome.into_iter().map(|(outcome, names)| {
            note(format!("Without zone {}, {outcome}.", names.join(" or ")))
        }));
    }
    all.extend(describe_relays(status));
    all
}

/// `complete` of the layout's `copies` are known to exist, and `unproven` further ones are being
/// checked.
fn describe_copies(copies: u64, complete: u64, unproven: u64) -> String {
    if copies == 1 {
        return "Each object has 1 copy, so a failed disk loses data.".to_owned();
    }
    if complete >= copies {
        return format!("Each object has {copies} copies.");
    }
    let count = |number: u64| match number {
        0 => "none is".to_owned(),
        1 => "1 is".to_owned(),
        _ => format!("{number} are"),
    };
    let state = match (complete, unproven) {
        (0, 0) => "but none is known to be complete and reachable".to_owned(),
        (_, 0) => format!("but only {} known to be complete and reachable", count(complete)),
        // So low a number of proven copies would read as a loss.
        (0 | 1, _) => format!("and {} being checked", count(complete.saturating_add(unproven))),
        _ => format!("of which {complete} are complete, and {} being checked", count(unproven)),
    };
    format!("The layout asks for {copies} copies of each object, {state}.")
}

fn describe_loss(zone: &ZoneResp) -> String {
    let without = &zone.without;
    let all = without.partitions;
    let readable = without.partitions_readable;
    let writable = without.partitions_writable;
    let works = if without.partitions_lacking_blocks > 0
        && readable + without.partitions_lacking_blocks == all
    {
        "objects may be unreadable, because the other copies are incomplete or being checked"
            .to_owned()
    } else if writable == all && without.can_change_buckets {
        "everything still works".to_owned()
    } else if writable == all {
        "objects can be read and written, but buckets and keys cannot be changed".to_owned()
    } else if readable == all {
        "objects can be read, but writes fail".to_owned()
    } else if readable + without.partitions_lacking_blocks == 0 {
        "nothing can be read or written".to_owned()
    } else {
        let percent = (100 * readable / all).max(1);
        format!("only {percent} % of the data is readable, so listings and large objects fail")
    };
    if zone.has_only_copies { format!("{works}; some data has no copy elsewhere") } else { works }
}

fn describe_relays(status: &GetClusterStatusResponse) -> Vec<Advice> {
    let mut by_relay: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for pair in &status.relayed {
        let nodes = pair.nodes.iter().map(|id| shorten_id(id)).collect::<Vec<_>>().join(" and ");
        by_relay.entry(shorten_id(&pair.relay)).or_default().push(nodes);
    }
    let describe = |(relay, mut pairs): (String, Vec<String>)| {
        let more = pairs.split_off(pairs.len().min(NAMED_PAIRS_MAX)).len();
        pairs.extend((more > 0).then(|| format!("{more} more")));
        note(format!(
            "Nodes without a direct connection depend on {relay} as their relay: {}.",
            pairs.join("; ")
        ))
    };
    by_relay.into_iter().map(describe).collect()
}
