//! `mewsd export --at`: the choice of a snapshot, and of a target that leaves its blocks alone.

use mews_base::{date, time::Timestamp};
use mews_store::block::disk::count_missing_bytes;

use crate::moment::Moment;

/// The latest time at which the snapshot may have begun. The history shows a deletion to the
/// second, so a snapshot of that second may already lack its objects.
pub fn find_deadline(at: Moment, now: Timestamp) -> Timestamp {
    let first = at.to_first(now);
    let last = at.to_last(now);
    if last.0 - first.0 < 1000 { first } else { last }
}

/// The last of these snapshots that was begun by `time`. The error names the others.
pub fn choose_snapshot<T>(snapshots: Vec<(Timestamp, T)>, time: Timestamp) -> Result<T, String> {
    let (earlier, later): (Vec<_>, Vec<_>) = snapshots.into_iter().partition(|it| it.0 <= time);
    if let Some((_, snapshot)) = earlier.into_iter().max_by_key(|it| it.0) {
        return Ok(snapshot);
    }
    let advice = match later.iter().map(|it| it.0).min().map(date::to_iso8601) {
        Some(first) => format!("for the oldest one, use --at {first}"),
        None => "the node has none yet, or you may not read them. Try another node".to_owned(),
    };
    Err(format!("no snapshot is from before {}; {advice}", date::to_iso8601(time)))
}

/// The error for a directory without a store. The advice of a start, to create one, would not help.
pub fn describe_no_node(dir: &str) -> String {
    format!(
        "{dir} has no store. Name the node with --dir DIR or --config FILE. If its metadata is \
         lost, name a snapshot with --metadata and --data instead of --at."
    )
}

/// Follows an incomplete export: a snapshot can outlast its data, and then nothing is damaged.
pub const HOLD_ADVICE: &str = "If data is missing: a node deletes that of a snapshot after some \
     days, or when a disk is nearly full. `mews status` says how far back deletions can be \
     undone. Another node may have more.";

/// Whether an export of this size would fill a data disk, or make it so full that the snapshot
/// gives up blocks.
pub fn would_fill_disk(used: u64, available: u64, bytes: u64) -> bool {
    available.checked_sub(bytes).is_none_or(|left| {
        count_missing_bytes(used.saturating_add(bytes), left) > 0
            && count_missing_bytes(used, available) == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::parse_moment;

    #[test]
    fn time_selects_the_last_snapshot_before_it() {
        let choose = |text: &str| {
            let snapshots = [9, 1, 5].map(|hour| (Timestamp(hour * 3_600_000), hour));
            choose_snapshot(
                snapshots.into(),
                find_deadline(parse_moment(text)?, Timestamp(36_000_000)),
            )
        };
        assert_eq!(choose("2h"), Ok(5));
        assert_eq!(choose("1970-01-01"), Ok(9));
        assert_eq!(choose("1970-01-01T09:00:00Z"), Ok(9));
        assert_eq!(choose("1970-01-01T01-00-00.000Z-daily"), Ok(1));
        let refusal = choose("570min").expect_err("too early");
        assert!(refusal.ends_with("--at 1970-01-01T01:00:00.000Z"), "{refusal}");
        assert!(choose("yesterday").expect_err("no time").starts_with("invalid time"));
    }

    #[test]
    fn export_must_not_evict_the_held_blocks_that_it_reads() {
        assert!(!would_fill_disk(50, 50, 35));
        assert!(would_fill_disk(50, 50, 36));
        assert!(!would_fill_disk(90, 10, 5), "the held blocks have yielded already");
        assert!(would_fill_disk(90, 10, 11));
    }
}
