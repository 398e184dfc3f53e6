//! The steps of which the stories consist.

use super::{
    checks::Property,
    run::Fault,
    story::{
        Reading,
        Side::{Cluster, Old},
        Step::{self, *},
    },
};

/// The four steps of the manual, in two stages. The second stage has rotated dumps.
pub const MANUAL: &[Step] = &[
    Grant(Old),
    Publish(Old),
    Tag(Old, true),
    ManualImport(&["--diff"], &[1]),
    ManualImport(&[], &[0]),
    Write(Old),
    ManualImport(&[], &[0]),
    Delete(Old),
    ManualImport(&["--bucket", "--delete"], &[0]),
    ManualImport(&["--bucket", "--verify"], &[0]),
    Write(Cluster),
    Focus(0, 1),
    Grant(Old),
    Rotate,
    // It reports the earlier dumps as deleted at the source.
    ManualImport(&["--bucket"], &[1]),
    Write(Old),
    ManualImport(&["--bucket", "--delete"], &[0]),
    ManualImport(&["--bucket", "--verify"], &[0]),
];

const MOVED_ALIAS: &[Step] =
    &[Grant(Old), Import(&["--bucket"]), MoveAlias, Import(&[]), Import(&["--delete"])];

const TWO_STORES: &[Step] = &[
    Focus(0, 1),
    Grant(Old),
    Import(&[]),
    Focus(1, 1),
    Import(&[]),
    Import(&["--delete"]),
    Focus(0, 1),
    Import(&["--delete"]),
];

/// The clients write to one bucket, and delete and hide in the other.
const LATE_IMPORT: &[Step] = &[
    Focus(0, 1),
    Grant(Old),
    Publish(Old),
    Tag(Old, true),
    Import(&[]),
    Delete(Cluster),
    Revoke(Cluster),
    Focus(0, 0),
    Write(Cluster),
    Import(&[]),
    Import(&["--after-cutover"]),
    Import(&["--after-cutover", "--overwrite"]),
];

const WITHDRAWN_ACCESS: &[Step] = &[
    Grant(Old),
    Publish(Old),
    Tag(Old, true),
    Import(&[]),
    Revoke(Cluster),
    Unpublish(Cluster),
    Import(&[]),
    Import(&["--overwrite"]),
    Import(&["--overwrite", "--allow-access"]),
];

const EMPTIED_OLD_STORE: &[Step] = &[
    Focus(0, 0),
    Import(&[]),
    Write(Cluster),
    Recreate,
    Focus(0, 1),
    NearlyEmpty,
    Import(&["--delete"]),
    Import(&["--delete", "--after-cutover", "--overwrite"]),
];

const PROBE: &[Step] = &[
    Import(&[]),
    Replace(Cluster),
    Write(Old),
    Import(&["--after-cutover"]),
    Delete(Old),
    Import(&["--delete"]),
    RemoveProbes,
    Import(&["--delete"]),
];

const MOVES: &[Step] = &[
    Publish(Old),
    Import(&[]),
    Rename(Cluster),
    Write(Old),
    Import(&[]),
    ChangePort,
    Rename(Old),
    Write(Old),
    Import(&["--delete"]),
];

const LOST_ORIGINS: &[Step] = &[
    Focus(0, 1),
    Import(&[]),
    BackUpAndRestore,
    Focus(1, 1),
    Import(&["--delete"]),
    Focus(0, 1),
    Write(Old),
    Import(&[]),
];

const KILLS: &[Step] = &[
    Grant(Old),
    Publish(Old),
    Tag(Old, true),
    KilledImport(&[]),
    Delete(Old),
    Write(Old),
    KilledImport(&["--delete"]),
];

pub const CHAPTERS: [&[Step]; 9] = [
    MOVED_ALIAS,
    TWO_STORES,
    LATE_IMPORT,
    WITHDRAWN_ACCESS,
    EMPTIED_OLD_STORE,
    PROBE,
    MOVES,
    LOST_ORIGINS,
    KILLS,
];

/// A seed inserts these between the steps of its chapters.
pub const SURPRISES: &[Step] = &[
    Focus(0, 0),
    Focus(0, 1),
    Focus(1, 0),
    Focus(1, 1),
    Write(Old),
    Write(Cluster),
    Replace(Old),
    Replace(Cluster),
    Delete(Old),
    Delete(Cluster),
    Tag(Old, true),
    Tag(Old, false),
    Tag(Cluster, true),
    Tag(Cluster, false),
    Grant(Old),
    Grant(Cluster),
    Revoke(Old),
    Revoke(Cluster),
    Publish(Old),
    Publish(Cluster),
    Unpublish(Old),
    Unpublish(Cluster),
    Rename(Old),
    Rename(Cluster),
    MoveAlias,
    Recreate,
    Rotate,
    NearlyEmpty,
    ChangePort,
    RemoveProbes,
    BackUpAndRestore,
    Import(&["--bucket"]),
    Import(&["--bucket", "--delete"]),
    Import(&["--overwrite"]),
    Import(&["--allow-access"]),
    Import(&["--after-cutover", "--allow-access"]),
    KilledImport(&["--after-cutover"]),
    KilledImport(&["--overwrite", "--delete"]),
];

/// Each with a story, and the property that must catch it there.
pub const PLANTED_FAULTS: [(Fault, Reading, &[Step], Property); 7] = [
    (Fault::Assumes(&["--overwrite"]), Reading::Plain, TWO_STORES_WITH_DUMPS, Property::NoMerge),
    (Fault::Assumes(&["--allow-access"]), Reading::WithIds, WITHDRAWN_ACCESS, Property::NoGain),
    (Fault::Assumes(&["--overwrite"]), Reading::WithIds, PROBE, Property::NoLoss),
    (Fault::Assumes(&["--after-cutover"]), Reading::WithIds, LATE_IMPORT, Property::NoRevival),
    (Fault::Assumes(&["--exclude", "*/b"]), Reading::Plain, PROBE, Property::ExitCodeIsProof),
    (Fault::TrustsKilledRun, Reading::WithIds, KILLS, Property::KilledRunEndsAlike),
    (Fault::IgnoresSelection, Reading::WithIds, MANUAL, Property::ManualNeverAsks),
];

/// The two buckets have different keys, so a merge replaces nothing.
const TWO_STORES_WITH_DUMPS: &[Step] = &[Import(&[]), Focus(1, 1), Rotate, Import(&[])];
