//! Decides whether a key is in a state that the property allows after an undo.
//!
//! A key must have its last object from before the accident. An object is *old* if it is older than
//! a day, or if versioning keeps it. A *young* one may be missing from all daily snapshots, and so
//! depends on the trash. These cases are excused:
//!
//! * After a tight disk, the undo may name an old object as lost, unless the object is small enough
//!   to need no block.
//! * If the undo reports gaps on two nodes, of which one may instead be off, a young object may be
//!   named, or return with earlier contents.
//! * With such gaps, a deliberate deletion may be undone once its tombstone or delete marker can be
//!   gone. An old object may then be missing, but only after two days and a tight disk.
//!
//! At most one node loses its disks, so a lost holder excuses nothing.

use mews_core::admin_api::api::OmissionReason;

use super::{
    INLINE_MAX,
    ledger::{Age, Harm, KeyRecord},
};
use crate::planted::{UNDO_KEEPS_WRITES, UNDO_RETURNS};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Circumstances {
    /// The command had `overwrite`.
    pub overwrites: bool,
    /// The bucket has become public, and the command did not allow access.
    pub would_expose: bool,
    pub had_tight_disk: bool,
    /// The command has reported gaps in the rows of a write quorum.
    pub admits_lost_rows: bool,
    /// The same for blocks.
    pub admits_lost_blocks: bool,
    /// Only the trash may still know of the deletions that were made on purpose.
    pub may_lack_tombstones: bool,
    /// A tight disk may have ended the holds of all snapshots from before the accident.
    pub may_lack_snapshots: bool,
}

impl Circumstances {
    /// Whether a reported gap may have cost the key its last row from before the accident.
    fn excuses_lost_row(self, age: Age) -> bool {
        let has_no_other_source = match age {
            Age::Old => self.may_lack_snapshots,
            Age::Young => true,
            Age::Purged => self.may_lack_tombstones,
        };
        self.admits_lost_rows && has_no_other_source
    }
}

/// `omission` is the reason with which the command has named the key.
pub(super) fn judge_key(
    record: &KeyRecord,
    omission: Option<&OmissionReason>,
    circumstances: Circumstances,
) -> Result<(), String> {
    let breach = |property: &str, detail: &str| -> Result<(), String> {
        Err(format!("{property}: {}{detail}", record.describe()))
    };
    let may_lack_row = circumstances.excuses_lost_row(record.age);
    let is_named = omission.is_some_and(|it| is_omission_excused(record, it, circumstances));
    let is_incomplete = is_named && omission != Some(&OmissionReason::Exposed);
    let may_be_older = may_lack_row || (record.age == Age::Young && is_incomplete);
    let is_back = (record.age != Age::Purged && record.has_last_object())
        || (may_be_older && record.has_former_object());
    let is_overwritten = matches!(record.harm, Harm::Overwritten(_));
    if record.concurrent_write.is_some() || (is_overwritten && !circumstances.overwrites) {
        // A reversal must later bring back the write that `overwrite` has replaced.
        let is_replaced = circumstances.overwrites && is_back;
        if record.has_last_write() || is_replaced {
            return Ok(());
        }
        let is_wrong_version = circumstances.overwrites && record.current.is_some();
        return breach(if is_wrong_version { UNDO_RETURNS } else { UNDO_KEEPS_WRITES }, "");
    }
    if record.age == Age::Purged {
        if record.current.is_none() || is_back {
            return Ok(());
        }
        return breach(UNDO_RETURNS, ", but was deleted on purpose");
    }
    if let Some(reason) = omission
        && !is_named
    {
        return breach(UNDO_RETURNS, &format!(", and is named as {reason} without an excuse"));
    }
    let is_allowed = match record.harm {
        Harm::Spared => record.has_last_object(),
        Harm::Deleted => {
            // Otherwise a snapshot or a replica has the tombstone, which names the key.
            let may_be_unknown = may_lack_row && circumstances.may_lack_snapshots;
            is_back || (record.current.is_none() && (is_named || may_be_unknown))
        }
        Harm::Overwritten(_) => {
            // Without an earlier row of the key, an overwrite looks like a first write, so it is
            // only counted.
            let looks_new =
                may_lack_row && (is_new_key(record) || circumstances.may_lack_snapshots);
            is_back || (record.has_last_write() && (is_named || looks_new))
        }
    };
    if is_allowed { Ok(()) } else { breach(UNDO_RETURNS, "") }
}

/// After an undo with `overwrite`, each unnamed key that still has the bytes of the accident must
/// be counted in `written`.
pub(super) fn judge_unnamed_keys<'a>(
    unnamed: impl Iterator<Item = &'a KeyRecord>,
    written: u64,
) -> Result<(), String> {
    let spoiled = unnamed.filter(|it| it.concurrent_write.is_none() && it.has_last_write());
    let spoiled: Vec<&str> = spoiled.map(|record| record.name.as_str()).collect();
    if spoiled.len() as u64 <= written {
        return Ok(());
    }
    Err(format!("{UNDO_RETURNS}: {spoiled:?} stay overwritten, but only {written} are counted"))
}

/// Whether the key had no object before its young one.
fn is_new_key(record: &KeyRecord) -> bool {
    record.objects.len() == 1
}

fn is_omission_excused(
    record: &KeyRecord,
    reason: &OmissionReason,
    circumstances: Circumstances,
) -> bool {
    if *reason == OmissionReason::Exposed {
        return circumstances.would_expose;
    }
    let size = record.objects.last().map_or(0, |object| object.bytes.len());
    let may_lack_blocks = match record.age {
        Age::Old | Age::Purged => circumstances.had_tight_disk,
        Age::Young => circumstances.admits_lost_blocks,
    };
    // An earlier attempt has found the loss, and has brought back the older version that is now in
    // the way.
    let has_fallen_back = [OmissionReason::Occupied, OmissionReason::Changed].contains(reason)
        && record.has_former_object()
        && !record.has_last_object();
    let cause = if has_fallen_back { &OmissionReason::Lost } else { reason };
    circumstances.excuses_lost_row(record.age) || is_loss_excused(cause, size, may_lack_blocks)
}

/// A tight disk deletes only blocks. Their loss shows as `unavailable` while a host that may have
/// them is off.
pub(super) fn is_loss_excused(reason: &OmissionReason, size: usize, may_lack_blocks: bool) -> bool {
    let lacks_data = [OmissionReason::Lost, OmissionReason::Unavailable].contains(reason);
    lacks_data && may_lack_blocks && size > INLINE_MAX as usize
}

#[cfg(test)]
mod tests {
    use super::{
        super::ledger::{Encryption, Object},
        *,
    };

    const FIRST: u8 = 1;
    const LAST: u8 = 2;
    const JUNK: u8 = 3;
    const CONCURRENT: u8 = 4;

    fn build_object(byte: u8) -> Object {
        Object { bytes: vec![byte; 100], ..Object::default() }
    }

    fn build_record(age: Age, harm: Harm, current: Option<u8>) -> KeyRecord {
        KeyRecord {
            objects: vec![build_object(FIRST), build_object(LAST)],
            harm,
            current: current.map(build_object),
            ..KeyRecord::new("key".to_owned(), Encryption::Plain, age)
        }
    }

    #[test]
    fn old_object_must_return_in_its_last_version() {
        for (current, is_allowed) in [(Some(LAST), true), (Some(FIRST), false), (None, false)] {
            let record = build_record(Age::Old, Harm::Deleted, current);
            let verdict = judge_key(&record, None, Circumstances::default());
            assert_eq!(verdict.is_ok(), is_allowed, "{current:?}");
        }
    }

    #[test]
    fn named_object_needs_an_excuse() {
        let plain = Circumstances::default();
        let tight = Circumstances { had_tight_disk: true, ..plain };
        let public = Circumstances { would_expose: true, ..plain };
        let gap = Circumstances { admits_lost_rows: true, ..plain };
        for (age, reason, circumstances, is_allowed) in [
            (Age::Old, OmissionReason::Lost, plain, false),
            (Age::Old, OmissionReason::Lost, tight, true),
            (Age::Old, OmissionReason::TooNew, tight, false),
            (Age::Old, OmissionReason::TooNew, gap, false),
            (Age::Young, OmissionReason::TooNew, gap, true),
            (Age::Young, OmissionReason::TooNew, plain, false),
            (Age::Young, OmissionReason::Lost, tight, false),
            (Age::Young, OmissionReason::Exposed, plain, false),
            (Age::Old, OmissionReason::Exposed, public, true),
        ] {
            let record = build_record(age, Harm::Deleted, None);
            let verdict = judge_key(&record, Some(&reason), circumstances);
            assert_eq!(verdict.is_ok(), is_allowed, "{age:?}, {reason}");
            assert!(judge_key(&record, None, circumstances).is_err(), "{age:?} is not named");
        }
    }

    #[test]
    fn only_a_reported_gap_excuses_an_older_version_or_a_revived_key() {
        let late = Circumstances { may_lack_tombstones: true, ..Circumstances::default() };
        let gap = Circumstances { admits_lost_rows: true, ..late };
        let older = build_record(Age::Young, Harm::Deleted, Some(FIRST));
        let revived = build_record(Age::Purged, Harm::Spared, Some(LAST));
        for record in [older, revived] {
            assert!(judge_key(&record, None, late).is_err());
            assert_eq!(judge_key(&record, None, gap), Ok(()));
        }
    }

    #[test]
    fn older_version_from_an_earlier_attempt_needs_a_name_and_a_gap() {
        let gap = Circumstances { admits_lost_blocks: true, ..Circumstances::default() };
        let older = build_record(Age::Young, Harm::Deleted, Some(FIRST));
        let occupied = Some(&OmissionReason::Occupied);
        assert_eq!(judge_key(&older, occupied, gap), Ok(()));
        assert!(judge_key(&older, None, gap).is_err());
        assert!(judge_key(&older, occupied, Circumstances::default()).is_err());
        assert!(judge_key(&build_record(Age::Young, Harm::Deleted, None), occupied, gap).is_err());
    }

    #[test]
    fn overwritten_key_without_a_name_must_be_counted() {
        let records = [JUNK, LAST].map(|current| {
            build_record(Age::Young, Harm::Overwritten(vec![JUNK; 100]), Some(current))
        });
        assert!(judge_unnamed_keys(records.iter(), 0).is_err());
        assert_eq!(judge_unnamed_keys(records.iter(), 1), Ok(()));
    }

    #[test]
    fn only_overwrite_may_replace_a_write() {
        let mut record = build_record(Age::Old, Harm::Overwritten(vec![JUNK; 100]), Some(LAST));
        let overwriting = Circumstances { overwrites: true, ..Circumstances::default() };
        assert_eq!(judge_key(&record, None, overwriting), Ok(()));
        let error = judge_key(&record, None, Circumstances::default()).unwrap_err();
        assert!(error.starts_with(UNDO_KEEPS_WRITES), "{error}");
        record.current = Some(build_object(JUNK));
        assert_eq!(judge_key(&record, None, Circumstances::default()), Ok(()));
        assert!(judge_key(&record, None, overwriting).is_err());
        record.concurrent_write = Some(vec![CONCURRENT; 100]);
        assert!(judge_key(&record, None, Circumstances::default()).is_err());
    }
}
