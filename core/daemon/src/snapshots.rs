//! Snapshots of the metadata on disk: their names, their place, and the texts about them.

use mews_base::size::BinarySize;
use mews_cluster::effect::SnapshotId;
use mews_store::block::disk::Space;

use crate::plan;

/// In a data directory: the daily snapshots. They outlive the metadata directory there.
pub const DAILY_DIR: &str = "metadata-snapshots";

/// Tells a daily snapshot from an explicit one.
const DAILY_SUFFIX: &str = "-daily";

/// The name of a snapshot's folder: `2026-03-01T12-00-00.000Z`, or
/// `2026-03-01T12-00-00.000Z-daily`.
pub fn format_name(id: SnapshotId) -> String {
    plan::snapshot_name(id.at) + if id.is_daily { DAILY_SUFFIX } else { "" }
}

/// `None` for other names, also for that of an upgrade's snapshot.
pub fn parse_name(name: &str) -> Option<SnapshotId> {
    let time = name.strip_suffix(DAILY_SUFFIX);
    let at = plan::parse_snapshot_name(time.unwrap_or(name))?;
    Some(SnapshotId { at, is_daily: time.is_some() })
}

/// A directory that can take a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub dir: String,
    /// Whether it is on another device than the database.
    pub is_other_device: bool,
    pub space: Space,
}

/// The place for a snapshot of a database of this size: on another device if there is one, and then
/// the emptiest. A daily snapshot must leave as much space as it takes, because nobody has asked
/// for it.
///
/// # Errors
/// The reason, if that place is too full. The database's own device is no substitute, because its
/// snapshot would replace the one that survives it.
pub fn choose_place(places: &[Place], database_len: u64, is_daily: bool) -> Result<&Place, String> {
    let spare = |place: &Place| place.space.usable_bytes(None);
    let best = places.iter().max_by_key(|place| (place.is_other_device, spare(place)));
    let best = best.ok_or("no directory for snapshots can be used; see the log")?;
    let needed = database_len.saturating_mul(if is_daily { 2 } else { 1 });
    if spare(best) < needed {
        return Err(format!(
            "not enough space for a snapshot in {}: {} needed, {} available",
            best.dir,
            BinarySize(needed),
            BinarySize(spare(best))
        ));
    }
    Ok(best)
}

#[cfg(test)]
mod tests {
    use mews_base::time::Timestamp;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn place(dir: &str, is_other_device: bool, available: u64) -> Place {
        let space = Space { total: 1000 * GIB, available: available * GIB };
        Place { dir: dir.to_owned(), is_other_device, space }
    }

    #[test]
    fn names_round_trip_and_daily_ones_differ_from_explicit_ones() {
        for is_daily in [false, true] {
            let id = SnapshotId { at: Timestamp(1_772_366_400_123), is_daily };
            assert_eq!(parse_name(&format_name(id)), Some(id));
            assert_eq!(plan::parse_snapshot_name(&format_name(id)).is_none(), is_daily);
        }
        assert_eq!(parse_name(&plan::upgrade_snapshot_name(Timestamp(1))), None);
    }

    #[test]
    fn daily_snapshot_goes_to_the_emptiest_other_device() {
        let places = [place("ssd", false, 900), place("a", true, 50), place("b", true, 60)];
        assert_eq!(choose_place(&places, GIB, true), Ok(&places[2]));
        assert_eq!(choose_place(&places[..1], GIB, true), Ok(&places[0]));
    }

    #[test]
    fn daily_snapshot_does_not_fill_a_nearly_full_disk() {
        let places = [place("ssd", false, 900), place("full", true, 4)];
        assert_eq!(choose_place(&places, 2 * GIB, false), Ok(&places[1]));
        let refusal = choose_place(&places, 2 * GIB, true).expect_err("too full");
        assert!(refusal.contains("not enough space for a snapshot in full"), "{refusal}");
    }
}
