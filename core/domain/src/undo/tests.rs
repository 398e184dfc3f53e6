mod overwrites;

use std::collections::BTreeSet;

use mews_base::{
    id::{NodeId, VersionId},
    time::{Stamp, Timestamp},
};
use mews_cluster::{effect::SnapshotId, view::Config};
use mews_store::{
    table::{
        access::{BucketRow, Lww, PublicRead, Versioning, Website},
        lifecycle::{Expiration, LifecycleRule},
        object::{AttrValues, Content, Meta, ObjectRow, Sse, SseKey, VersionSlot},
        public::{Acl, Ownership},
        reshard::{KeyBound, Reshard},
    },
    trash::{Place, Successor},
};

use super::{
    OmissionKind,
    judge::{Arrival, Judgement, judge_candidate},
    rule::{
        Audience, Candidate, KeyRecord,
        Origin::{self, Replica, Snapshot, Trash, VersionRow},
        Rule, Sighting, Verdict,
    },
    source::SnapshotSource,
    trash::TrashOrigin,
    until::Until,
};
use crate::data::Version;

const SINCE: u64 = 50;
const NOW: u64 = 100;

fn to_version(time: u64) -> VersionId {
    VersionId::new(Stamp::from_wall(Timestamp(time)), [1; 8])
}

/// An object whose ETag is the time of its write.
fn put_at(time: u64) -> ObjectRow {
    let meta = Meta { etag: time.to_string(), ..Meta::default() };
    ObjectRow::new(to_version(time), Content::Inline(meta))
}

fn delete_at(time: u64) -> ObjectRow {
    ObjectRow::new(to_version(time), Content::Deleted)
}

fn keep_version(row: ObjectRow) -> ObjectRow {
    ObjectRow { slot: Some(VersionSlot::Id), ..row }
}

fn set<T>(value: T) -> Lww<T> {
    Lww { at: Stamp(1), value }
}

/// A key with the sources that have seen it.
struct Case {
    bucket: BucketRow,
    snapshots: Vec<SnapshotSource>,
    record: KeyRecord,
    until: Option<Until>,
    as_deleted: bool,
}

impl Case {
    /// Snapshots 0, 1 and 2 are of one node, from the times 20, 40 and 80. Snapshot 3 is of another
    /// node, from 45.
    fn new(rows: Vec<(Origin, ObjectRow)>) -> Self {
        let snapshots = [(1, 20), (1, 40), (1, 80), (2, 45)].map(|(node, time)| SnapshotSource {
            node: NodeId([node; 32]),
            id: SnapshotId { at: Timestamp(time), is_daily: true },
            number: time,
            dated: Timestamp(time),
            layout_version: 1,
            has_all_partitions: false,
            bucket: None,
        });
        let sightings = rows.into_iter().map(|(origin, row)| Sighting { origin, shard: 0, row });
        let record =
            KeyRecord { key: b"key".to_vec(), sightings: sightings.collect(), purges: Vec::new() };
        let bucket = BucketRow { shards: 1, ..BucketRow::default() };
        Self { bucket, snapshots: snapshots.to_vec(), record, until: None, as_deleted: false }
    }

    fn build_rule(&self) -> Rule<'_> {
        Rule {
            since: Timestamp(SINCE),
            until: self.until,
            as_deleted: self.as_deleted,
            keeps_restored: false,
            now: Timestamp(NOW),
            horizon: Timestamp(0),
            node: NodeId([1; 32]),
            bucket: &self.bucket,
            snapshots: &self.snapshots,
        }
    }

    fn decide(&self) -> Verdict {
        self.build_rule().choose_versions(&self.record).verdict
    }

    fn describe_verdict(&self) -> String {
        match self.decide() {
            Verdict::Unchanged => "unchanged".to_owned(),
            Verdict::Deleted { candidate, is_changed, .. } => {
                let outdated = if is_changed { ", outdated" } else { "" };
                format!("deleted {}{outdated}", candidate.meta().etag)
            }
            Verdict::Overwritten { candidate, is_changed, .. } => {
                let changed = if is_changed { ", changed" } else { "" };
                format!("overwritten {}{changed}", candidate.meta().etag)
            }
            Verdict::Written { has_replaced: false } => "written".to_owned(),
            Verdict::Written { has_replaced: true } => "replaced".to_owned(),
            Verdict::DeletedEarlier(time) => format!("earlier {:?}", time.map(|time| time.0)),
            Verdict::DeletedLater => "deleted later".to_owned(),
            Verdict::OverwrittenLater => "overwritten later".to_owned(),
            Verdict::AlreadyRestored => "already restored".to_owned(),
            Verdict::Omitted(omission) => format!("{:?}", omission.kind),
        }
    }

    fn find_candidate(&self) -> Candidate {
        let Verdict::Deleted { candidate, .. } = self.decide() else { panic!("not deleted") };
        *candidate
    }

    /// Moves the bucket to shard 1.
    fn reshard(&mut self) {
        let moved = KeyBound::All;
        let reshard = Reshard { first_shard: 1, shards: 1, moved, ..Reshard::default() };
        self.bucket.reshard = Some(Box::new(reshard));
    }
}

#[test]
fn each_key_gets_the_last_version_from_before_the_time() {
    let old = || (Snapshot(1), put_at(10));
    let undone = ObjectRow { version: to_version(70), ..put_at(10) };
    let damaged = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
    let copy_of = |time| ObjectRow::self_copy(&put_at(time), to_version(70), put_at(70).content);
    let cases = [
        (vec![old(), (Replica, put_at(45))], "unchanged"),
        (vec![old(), (Replica, undone)], "unchanged"),
        (vec![old(), (Replica, put_at(60))], "overwritten 10"),
        (vec![(Replica, put_at(60))], "written"),
        (vec![(Replica, copy_of(45))], "replaced"),
        (vec![(Replica, copy_of(60))], "written"),
        (vec![(Snapshot(1), delete_at(30)), (Replica, put_at(60))], "written"),
        (vec![old(), (Replica, delete_at(60))], "deleted 10"),
        (vec![old()], "deleted 10"),
        (vec![old(), (Snapshot(3), put_at(42))], "deleted 42"),
        (vec![old(), (Snapshot(2), put_at(60))], "deleted 10, outdated"),
        (vec![old(), (Replica, put_at(10)), (Replica, delete_at(60))], "deleted 10"),
        (vec![(Snapshot(2), put_at(60)), (Replica, delete_at(90))], "deleted 60"),
        (vec![(Replica, delete_at(60))], "TooNew"),
        (vec![(Snapshot(1), damaged.clone())], "Damaged"),
        (vec![(Snapshot(0), damaged.clone()), old()], "deleted 10"),
        // The damaged row may be a later version, or a tombstone.
        (vec![(Snapshot(3), damaged.clone()), old()], "Damaged"),
        (vec![(Snapshot(3), damaged.clone()), old(), (Replica, put_at(60))], "Damaged"),
        (vec![(Snapshot(3), damaged.clone()), old(), (Replica, put_at(45))], "unchanged"),
        (vec![(Snapshot(3), damaged.clone()), (Snapshot(2), put_at(10))], "deleted 10"),
        (vec![(Snapshot(1), damaged.clone()), (Replica, put_at(60))], "Damaged"),
        (vec![(Snapshot(2), damaged), old(), (Replica, put_at(60))], "overwritten 10"),
        (vec![old(), (Replica, delete_at(45))], "earlier Some(45)"),
        (vec![(Snapshot(0), put_at(10))], "earlier None"),
        // A clock that was far ahead has dated the object, but a snapshot from before the time has
        // it.
        (vec![(Snapshot(1), put_at(900))], "deleted 900"),
        (vec![(Snapshot(1), put_at(900)), (Replica, put_at(901))], "overwritten 900"),
    ];
    for (index, (rows, expected)) in cases.into_iter().enumerate() {
        assert_eq!(Case::new(rows).describe_verdict(), expected, "case {index}");
    }
}

#[test]
fn only_a_source_that_cannot_have_missed_a_write_stands_in_for_a_damaged_row() {
    let damaged = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
    let build_case =
        |intact| Case::new(vec![(Snapshot(3), damaged.clone()), intact, (Replica, delete_at(60))]);
    assert_eq!(build_case((Replica, put_at(10))).describe_verdict(), "Damaged");

    for (versioning, expected) in
        [(Versioning::Enabled, "deleted 10"), (Versioning::Suspended, "Damaged")]
    {
        let mut case = build_case((VersionRow, keep_version(put_at(10))));
        case.bucket.versioning = set(versioning);
        assert_eq!(case.describe_verdict(), expected, "{versioning:?}");
    }
}

#[test]
fn a_key_vanishes_only_between_comparable_snapshots() {
    let build_case = || Case::new(vec![(Snapshot(0), put_at(10))]);
    let mut other_layout = build_case();
    other_layout.snapshots[1].layout_version = 2;
    assert_eq!(other_layout.describe_verdict(), "deleted 10");
    other_layout.snapshots[1].has_all_partitions = true;
    assert_eq!(other_layout.describe_verdict(), "earlier None");
    let mut resharded = build_case();
    resharded.reshard();
    assert_eq!(resharded.describe_verdict(), "deleted 10");
}

#[test]
fn the_cleaning_of_an_old_shard_is_no_deletion() {
    let mut case = Case::new(vec![
        (Snapshot(1), delete_at(30)),
        (Snapshot(0), put_at(10)),
        (Snapshot(3), put_at(10)),
    ]);
    case.reshard();
    assert_eq!(case.describe_verdict(), "earlier Some(30)");
    case.record.sightings[2].shard = 1;
    assert_eq!(case.find_candidate().sighting, case.record.sightings[2]);
}

#[test]
fn a_copy_onto_itself_loses_to_the_write_that_has_replaced_it() {
    let copy = ObjectRow::self_copy(&put_at(10), to_version(35), put_at(35).content);
    let case = Case::new(vec![(Snapshot(1), copy), (Snapshot(3), put_at(30))]);
    assert_eq!(case.describe_verdict(), "deleted 30");
}

#[test]
fn a_purged_version_stays_deleted_and_the_one_below_returns() {
    let mut case = Case::new(vec![
        (Snapshot(1), keep_version(put_at(30))),
        (VersionRow, keep_version(put_at(10))),
        (Replica, keep_version(delete_at(60))),
    ]);
    case.bucket.versioning = set(Versioning::Enabled);
    assert_eq!(case.describe_verdict(), "deleted 30");
    case.record.purges.push((Version::Id(to_version(30)), delete_at(45)));
    assert_eq!(case.describe_verdict(), "deleted 10");
}

#[test]
fn a_conditional_version_outranks_the_version_row_of_its_base() {
    let write_after = |base: &ObjectRow, time| {
        let ObjectRow { version, content, .. } = put_at(time);
        let row = ObjectRow::conditional(version, content, Some(base), version, Timestamp(0));
        keep_version(row.with_id_after(Some(base)))
    };
    let base = write_after(&put_at(10), 20);
    let kept_base = ObjectRow { cas_order: None, ..base.clone() };
    let mut case = Case::new(vec![(Snapshot(1), write_after(&base, 30)), (VersionRow, kept_base)]);
    case.bucket.versioning = set(Versioning::Enabled);
    assert_eq!(case.describe_verdict(), "deleted 30");
}

#[test]
fn tags_and_readers_are_those_from_before_the_time() {
    let set_acl = |time, acl| {
        let mut row = put_at(10);
        row.attrs.set(AttrValues { acl, ..AttrValues::default() }, Timestamp(time));
        row
    };
    let case = Case::new(vec![
        (Snapshot(0), put_at(10)),
        (Snapshot(1), set_acl(30, Acl::AuthenticatedRead)),
        (Snapshot(2), set_acl(60, Acl::PublicRead)),
    ]);
    let candidate = case.find_candidate();
    assert_eq!(candidate.sighting.row.attrs.acl.value, Acl::AuthenticatedRead);
    assert_eq!(candidate.audience, Audience::Snapshot(1));
}

#[test]
fn acl_from_a_fast_clock_hides_no_later_tags() {
    let mut untagged = put_at(10);
    untagged.attrs.acl.set(Acl::PublicRead, Timestamp(30));
    let mut tagged = untagged.clone();
    tagged.attrs.tags.set([("kind".to_owned(), "photo".to_owned())].into(), Timestamp(20));
    let case = Case::new(vec![(Snapshot(1), tagged.clone()), (Snapshot(0), untagged)]);
    assert_eq!(case.find_candidate().sighting.row.attrs, tagged.attrs);
}

fn open_prefix(prefix: &str) -> BucketRow {
    let prefixes = BTreeSet::from([prefix.to_owned()]);
    BucketRow { public_read: set(Some(PublicRead { prefixes })), ..BucketRow::default() }
}

fn allow_reads(principal: &str, row: BucketRow) -> BucketRow {
    let policy = format!(
        r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Principal":{principal},
        "Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/*"}}]}}"#
    );
    BucketRow { policy: set(Some(policy)), ..row }
}

#[test]
fn only_settings_that_the_object_has_not_had_open_it() {
    let private = BucketRow::default;
    let website = || BucketRow { website: set(Some(Website::default())), ..private() };
    let listed = || BucketRow { acl: set(Acl::PublicRead), ..private() };
    let public_policy = || allow_reads(r#""*""#, private());
    let key_policy = |row| allow_reads(r#"{"AWS":"arn:aws:iam:::user/GK1"}"#, row);
    let deny_reads = |row: BucketRow| {
        let policy = public_policy().policy.value.map(|text| text.replace("Allow", "Deny"));
        BucketRow { policy: set(policy), ..row }
    };
    let limit = |row: BucketRow| {
        let policy = public_policy().policy.value.map(|text| text.replace("/*", "/other/*"));
        BucketRow { policy: set(policy), website: website().website, ..row }
    };
    let cases = [
        (Some(limit(private())), limit(private()), false),
        (Some(limit(private())), limit(open_prefix("k")), true),
        (None, private(), false),
        (Some(public_policy()), private(), false),
        (None, open_prefix("other"), false),
        (None, open_prefix("k"), true),
        (Some(open_prefix("other")), open_prefix("k"), true),
        (Some(website()), open_prefix("k"), false),
        (Some(open_prefix("ke")), website(), false),
        (Some(key_policy(website())), website(), false),
        (Some(limit(private())), website(), true),
        (Some(deny_reads(website())), website(), true),
        (Some(deny_reads(private())), private(), false),
        (Some(deny_reads(private())), limit(private()), true),
        (Some(private()), public_policy(), true),
        (Some(public_policy()), public_policy(), false),
        (Some(private()), listed(), true),
        (Some(listed()), listed(), false),
        (Some(private()), key_policy(private()), true),
        (Some(key_policy(private())), key_policy(private()), false),
    ];
    let candidate = Case::new(vec![(Snapshot(1), put_at(10))]).find_candidate();
    for (index, (then, now, is_opened)) in cases.into_iter().enumerate() {
        assert_eq!(is_exposed(&candidate, then.as_ref(), &now), is_opened, "case {index}");
    }
}

#[test]
fn earlier_tags_are_withheld_only_if_they_give_access() {
    let tags = |value: &str| [("public".to_owned(), value.to_owned())].into();
    for (effect, last, returning, is_opened) in [
        ("Allow", "no", "yes", true),
        ("Allow", "yes", "no", false),
        ("Allow", "no", "never", false),
        ("Deny", "yes", "no", true),
        ("Deny", "no", "yes", false),
    ] {
        let policy = format!(
            r#"{{"Statement":{{"Effect":"{effect}","Principal":"*","Action":"s3:GetObject",
            "Resource":"arn:aws:s3:::bucket/*",
            "Condition":{{"StringEquals":{{"s3:ExistingObjectTag/public":"yes"}}}}}}}}"#
        );
        let row = BucketRow { policy: set(Some(policy)), ..BucketRow::default() };
        let mut candidate = Case::new(vec![(Snapshot(1), put_at(10))]).find_candidate();
        // The tags may have changed after the snapshot, which then has the returning ones.
        candidate.newest_tags = tags(last);
        candidate.sighting.row.attrs.tags = set(tags(returning));
        for (then, seen) in [(Some(&row), last), (Some(&row), returning), (None, last)] {
            candidate.last_tags = tags(seen);
            let case = format!("{effect} {last} {returning} {seen}");
            assert_eq!(is_exposed(&candidate, then, &row), is_opened, "{case}");
        }
    }
}

/// The node forbids public access, which must not count, because a reload can allow it again.
fn is_exposed(candidate: &Candidate, then: Option<&BucketRow>, now: &BucketRow) -> bool {
    let arrival = Arrival {
        key: b"key",
        target: now,
        is_foreign: false,
        audience: then,
        hidden_null: None,
        is_undated: false,
        allows_access: false,
        config: &Config { allow_public_access: false, ..Config::default() },
        now: Timestamp(NOW),
    };
    matches!(judge_candidate(candidate, &arrival), Judgement::Exposed(_))
}

#[test]
fn the_target_decides_whether_and_how_a_version_returns() {
    let mut public = Case::new(vec![(Snapshot(1), put_at(10))]).find_candidate();
    public.sighting.row.attrs.acl = set(Acl::PublicRead);
    let mut encrypted = public.clone();
    let sse = Some(Sse { key: SseKey::Cluster([9; 8]), salt: [0; 16] });
    encrypted.sighting.row.content = Content::Inline(Meta { sse, ..Meta::default() });
    let plain = BucketRow::default();
    let expiration = Some(Expiration::Date(Timestamp(NOW)));
    let rule = LifecycleRule { enabled: true, expiration, ..LifecycleRule::default() };
    let expiring = BucketRow { lifecycle: set(vec![rule]), ..plain.clone() };
    let ownership = set(Some(Ownership::BucketOwnerEnforced));
    let without_acls = BucketRow { ownership, ..plain.clone() };
    let config = Config::default();
    let arrival = Arrival {
        key: b"key",
        target: &plain,
        is_foreign: false,
        audience: None,
        hidden_null: None,
        is_undated: false,
        allows_access: false,
        config: &config,
        now: Timestamp(NOW),
    };
    let allowed = Arrival { allows_access: true, ..arrival };
    let other_meta = Meta::default();
    let cases = [
        (&public, arrival, "Private, true".to_owned()),
        (&public, allowed, "PublicRead, false".to_owned()),
        (&public, Arrival { target: &without_acls, ..allowed }, "Private, false".to_owned()),
        (&public, Arrival { target: &expiring, ..arrival }, "expired".to_owned()),
        (&public, Arrival { is_foreign: true, ..arrival }, "exposed".to_owned()),
        (&public, Arrival { is_foreign: true, ..allowed }, "PublicRead, false".to_owned()),
        (
            &public,
            Arrival { hidden_null: Some(public.meta()), ..arrival },
            "Private, true".to_owned(),
        ),
        (
            &public,
            Arrival { hidden_null: Some(&other_meta), ..arrival },
            format!("{:?}", OmissionKind::Occupied),
        ),
        (&encrypted, arrival, format!("{:?}", OmissionKind::MissingKey)),
    ];
    for (index, (candidate, arrival, expected)) in cases.into_iter().enumerate() {
        let judged = match judge_candidate(candidate, &arrival) {
            Judgement::Accepted { attrs, is_made_private } => {
                format!("{:?}, {is_made_private}", attrs.acl)
            }
            Judgement::Expired => "expired".to_owned(),
            Judgement::Exposed(_) => "exposed".to_owned(),
            Judgement::Omitted(omission) => format!("{:?}", omission.kind),
        };
        assert_eq!(judged, expected, "case {index}");
    }
}

/// An object row in the trash of node 1, with the row that has replaced it.
fn trash_row(row: ObjectRow, next: &ObjectRow) -> (Origin, ObjectRow) {
    let is_deletion = next.content.meta().is_none();
    let successor = Some(Successor { at: next.last_modified(), is_deletion, access_sum: None });
    (Trash(TrashOrigin { node: NodeId([1; 32]), place: Place::Current, successor }), row)
}

#[test]
fn the_trash_adds_versions_and_hides_only_earlier_deletions() {
    let old = || (Snapshot(1), put_at(10));
    let deleted = |time, end| trash_row(put_at(time), &delete_at(end));
    let replaced = |time, end| trash_row(put_at(time), &put_at(end));
    let damaged = || {
        let row = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
        (Trash(TrashOrigin { node: NodeId([1; 32]), place: Place::Current, successor: None }), row)
    };
    let cases = [
        (vec![old(), deleted(10, 60)], "deleted 10"),
        (vec![old(), deleted(46, 60)], "deleted 46, or 10"),
        (vec![old(), replaced(46, 60), (Replica, put_at(60))], "overwritten 46, or 10"),
        (vec![old(), deleted(46, 48)], "earlier Some(48)"),
        (
            vec![trash_row(delete_at(42), &delete_at(60)), (Replica, delete_at(60))],
            "earlier Some(42)",
        ),
        // A replica that lagged has missed the deletion.
        (vec![deleted(46, 48), replaced(46, 60), (Replica, put_at(60))], "written"),
        // A withdrawn version is no fallback.
        (vec![old(), deleted(10, 42), deleted(46, 60)], "deleted 46"),
        (vec![old(), trash_row(delete_at(42), &put_at(55)), deleted(55, 60)], "deleted 55"),
        // The version from 48 is in no source.
        (vec![replaced(46, 48)], "TooNew"),
        (vec![old(), replaced(46, 48)], "deleted 10, named TooNew"),
        (vec![old(), replaced(46, 48), (Replica, put_at(60))], "overwritten 10, named TooNew"),
        (vec![old(), damaged()], "deleted 10, named Damaged"),
        (vec![damaged(), deleted(46, 60)], "deleted 46"),
        // A clock that was ahead has dated the object.
        (vec![deleted(70, 48)], "earlier Some(48)"),
    ];
    for (index, (rows, expected)) in cases.into_iter().enumerate() {
        let case = Case::new(rows);
        let choice = case.build_rule().choose_versions(&case.record);
        let mut parts = vec![case.describe_verdict()];
        parts.extend(choice.fallback.map(|older| format!("or {}", older.meta().etag)));
        parts.extend(choice.shortfall.map(|omission| format!("named {:?}", omission.kind)));
        assert_eq!(parts.join(", "), expected, "case {index}");
    }
}

#[test]
fn the_entry_of_a_moved_row_is_no_deletion() {
    let mut case = Case::new([30, 60].map(|end| trash_row(put_at(10), &delete_at(end))).to_vec());
    case.reshard();
    case.record.sightings[1].shard = 1;
    assert_eq!(case.find_candidate().sighting, case.record.sightings[1]);
}

#[test]
fn a_deletion_whose_tombstone_has_moved_ends_its_version() {
    for (moved_at, end) in [(60, Some(Timestamp(60))), (70, None)] {
        let rows = vec![trash_row(put_at(55), &delete_at(60)), (Replica, delete_at(moved_at))];
        let mut case = Case::new(rows);
        case.reshard();
        case.record.sightings[1].shard = 1;
        let successor = case.build_rule().find_successor(&case.record, &put_at(55));
        assert_eq!(successor.map(|it| it.at), end);
    }
}

#[test]
fn a_fallback_is_recognised_after_a_deletion_during_resharding() {
    let returned = ObjectRow { content: put_at(10).content, ..put_at(70) };
    let mut case = Case::new(vec![
        (Snapshot(1), put_at(10)),
        trash_row(put_at(46), &delete_at(60)),
        (Replica, returned),
    ]);
    case.reshard();
    case.record.sightings[2].shard = 1;
    assert!(case.build_rule().choose_versions(&case.record).may_have_fallen_back);
}

#[test]
fn a_deletion_before_resharding_counts_although_the_key_is_written_again() {
    let mut case = Case::new(vec![
        (Snapshot(1), put_at(10)),
        (Snapshot(2), delete_at(42)),
        (Replica, put_at(70)),
    ]);
    case.reshard();
    case.bucket.reshard.as_mut().unwrap().since = put_at(60).stamp();
    case.record.sightings[2].shard = 1;
    assert_eq!(case.describe_verdict(), "written");
}

/// The verdict for an accident from 50 to 70.
fn describe_until(rows: &[(Origin, ObjectRow)], has_all_writes: bool, quorum: usize) -> String {
    let mut case = Case::new(rows.to_vec());
    case.until = Some(Until { time: Timestamp(70), has_all_writes, quorum });
    let is_undated = case.build_rule().choose_versions(&case.record).is_undated;
    case.describe_verdict() + if is_undated { ", undated" } else { "" }
}

#[test]
fn only_proof_of_a_later_end_leaves_a_version_out() {
    let old = || (Snapshot(1), put_at(10));
    let tombstone = |time| (Replica, delete_at(time));
    let deleted = |time, end| trash_row(put_at(time), &delete_at(end));
    let replaced = |time, end| trash_row(put_at(time), &put_at(end));
    let first_tombstone = trash_row(delete_at(60), &delete_at(90));
    let far_future = 1 << 40;
    // The rows, the verdict without a gap, and the verdict in a gap.
    let cases = [
        (vec![old(), tombstone(70)], "deleted 10", "deleted 10"),
        (vec![old(), tombstone(71)], "deleted later", "deleted 10, undated"),
        (vec![old(), first_tombstone, tombstone(90)], "deleted 10", "deleted 10"),
        (vec![old()], "deleted 10, undated", "deleted 10, undated"),
        (vec![old(), tombstone(far_future)], "deleted 10, undated", "deleted 10, undated"),
        (vec![old(), (Replica, put_at(90))], "overwritten later", "overwritten 10, undated"),
        (vec![old(), replaced(60, 90), (Replica, put_at(90))], "overwritten 10", "overwritten 10"),
        (vec![deleted(46, 60), deleted(80, 90)], "deleted 46", "deleted 46"),
        (vec![deleted(55, 60), deleted(80, 90)], "deleted 55", "deleted 55"),
        (vec![deleted(55, 90)], "deleted later", "deleted 55, undated"),
        (vec![deleted(80, 90), tombstone(90)], "deleted later", "deleted later"),
        (vec![tombstone(90)], "unchanged", "TooNew"),
    ];
    for (index, (rows, without_gap, in_gap)) in cases.into_iter().enumerate() {
        assert_eq!(describe_until(&rows, true, 2), without_gap, "case {index}");
        assert_eq!(describe_until(&rows, false, 2), in_gap, "case {index}, in a gap");
    }
}

#[test]
fn in_a_gap_a_quorum_must_have_seen_the_version_after_the_accident() {
    for witness in [(Snapshot(2), put_at(10)), trash_row(put_at(10), &delete_at(90))] {
        let rows = [witness];
        assert_eq!(describe_until(&rows, false, 1), "deleted later");
        assert_eq!(describe_until(&rows, false, 2), "deleted 10, undated");
    }
}

#[test]
fn as_deleted_chooses_the_version_that_the_last_deletion_of_the_accident_removed() {
    let deleted = |time, end| trash_row(put_at(time), &delete_at(end));
    let replaced = |time, end| trash_row(put_at(time), &put_at(end));
    let undone = ObjectRow { version: to_version(90), ..put_at(55) };
    let cases = [
        (vec![deleted(10, 60)], "deleted 10"),
        (vec![replaced(10, 55), deleted(55, 60)], "deleted 55, outdated"),
        (vec![deleted(52, 54), deleted(55, 70)], "deleted 55"),
        (vec![deleted(55, 60), deleted(65, 71)], "deleted 55"),
        (vec![replaced(10, 55), deleted(55, 71)], "deleted later"),
        (vec![deleted(10, 49)], "earlier Some(49)"),
        (vec![replaced(10, 55), deleted(55, 60), (Replica, undone)], "unchanged"),
        (vec![replaced(10, 55), deleted(55, 60), (Replica, put_at(65))], "overwritten 55, changed"),
        (vec![replaced(10, 55), (Replica, put_at(55))], "overwritten 10"),
        // One replica has missed the last write.
        (vec![deleted(52, 60), deleted(55, 60)], "deleted 55"),
        // No source has the last write.
        (vec![replaced(10, 55), (Replica, delete_at(60))], "TooNew"),
    ];
    for (index, (rows, expected)) in cases.into_iter().enumerate() {
        let until = Some(Until { time: Timestamp(70), has_all_writes: true, quorum: 1 });
        let case = Case { until, as_deleted: true, ..Case::new(rows) };
        assert_eq!(case.describe_verdict(), expected, "case {index}");
    }
}

#[test]
fn as_deleted_names_a_damaged_row_from_just_before_the_deletion() {
    let damaged = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
    let rows = vec![(Replica, put_at(55)), (Snapshot(2), damaged), (Replica, delete_at(90))];
    assert_eq!(Case { as_deleted: true, ..Case::new(rows) }.describe_verdict(), "Damaged");
}
