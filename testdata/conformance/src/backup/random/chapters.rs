//! The *chapters* of the stories: steps that put a property at stake.

use super::story::{
    Action::{self, *},
    Part,
    Scope::{self, Buckets, BucketsAndKeys},
    Step::{self, *},
    Twist,
};

/// Long enough for the node to notice, but a backup could take it for the pause of a daily timer.
pub const SHORT_JUMP: Action = JumpClock(30);
pub const LONG_JUMP: Action = JumpClock(365 * 24);

pub const KILLED_RUN: Step = BackUpWith(Twist::Kill);
pub const FULL_DISK: Step = BackUpWith(Twist::FullDisk);

/// After a run that has found an object gone, these steps let it expire.
const NEXT_NIGHT: [Step; 2] = [Act(PassDay), BackUp];

const REBUILD: [Step; 2] = [Act(LoseStore), Restore(BucketsAndKeys)];

pub struct Chapter {
    pub name: &'static str,
    parts: &'static [&'static [Step]],
}

impl Chapter {
    pub fn list_steps(&self) -> Vec<Step> {
        self.parts.concat()
    }
}

/// Defines a constant for each chapter, and `CHAPTERS` with all of them.
macro_rules! define_chapters {
    ($($name:ident = $($part:expr),+;)+) => {
        $(pub const $name: Chapter = Chapter { name: stringify!($name), parts: &[$(&$part),+] };)+
        pub const CHAPTERS: &[Chapter] = &[$($name),+];
    };
}

define_chapters! {
    // Objects vanish from the store.
    EMPTIED_BUCKET = [BackUp, Act(Empty), BackUp], NEXT_NIGHT;
    ENCRYPTED_BUCKET = [BackUp, Act(Encrypt), BackUp], NEXT_NIGHT, [RestoreAsPrinted];
    DELETED_BUCKET = [BackUp, Act(DeleteBucket), BackUp, Restore(Scope::EarlierRun)];
    PURGED_HISTORY =
        [Act(KeepHistory), BackUp, Act(Purge), BackUp], NEXT_NIGHT, [RestoreAsPrinted];
    HIDDEN_HISTORY = [Act(KeepHistory), BackUp, Act(Empty), BackUp, RestoreAsPrinted];
    LATE_RULE =
        [BackUp, Act(AddRule)], NEXT_NIGHT,
        [Act(PassDay), Act(Empty), BackUp], NEXT_NIGHT, [Act(RemoveRule)];
    TURNOVER_OF_A_FORMER_BUCKET =
        [BackUpWith(Twist::Turnover), Act(ReuseName), Act(Upload), BackUp, Act(Empty), BackUp],
        NEXT_NIGHT;
    AGREED_DELETION = [
        Act(RenameObject), BackUp, BackUpDuring(&[Empty, LONG_JUMP]),
        Act(PassDay), BackUpWith(Twist::Agreement),
    ];

    // The store loses data, or its clock is wrong.
    WRONG_CLOCK = [BackUp, Act(Delete), BackUp, Act(SHORT_JUMP), BackUp];
    LOST_AFTER_BACKUP = [BackUp, Act(LoseObject), Restore(Buckets)];
    LOST_BEFORE_BACKUP = [Act(LoseObject), BackUp];
    LOST_JOURNAL = [BackUp, Act(Overwrite), BackUp, Act(LoseJournal)], NEXT_NIGHT, [Act(EndDoubt)];
    ROLLED_BACK_STORE =
        [BackUp, Act(SaveImage), Act(Overwrite), Act(Upload), BackUp],
        [Act(RollBack), Act(MissDisk), BackUp], NEXT_NIGHT, [Restore(Buckets)];
    ROLLED_BACK_TURNOVER =
        [BackUpWith(Twist::Turnover), Act(SaveImage), Act(Encrypt), BackUp, Act(RollBack), BackUp],
        NEXT_NIGHT, [Act(EndDoubt), BackUp];
    ROLLED_BACK_BEFORE_FIRST_RUN =
        [Act(SaveImage), Act(Upload), BackUp, Act(RollBack), BackUp], NEXT_NIGHT,
        [RecoverAsPrinted, BackUp];

    // The owner has two disks, or backs up only a part.
    ROTATING_DISKS =
        [BackUp, Act(SwapDisks), BackUp, Act(SaveImage), Act(SwapDisks), Act(Upload), BackUp],
        [Act(RollBack), Act(SwapDisks), BackUp, Act(SwapDisks), BackUp], NEXT_NIGHT,
        [RecoverAsPrinted];
    SEEDED_DISK =
        [BackUp, Act(SeedShelf), BackUp, Act(SwapDisks), BackUp, Act(SaveImage), Act(Upload), BackUp],
        [Act(RollBack), Act(SwapDisks), BackUp, Act(SwapDisks), BackUp], NEXT_NIGHT;
    EXCLUDED_SECRET =
        [Act(Exclude), BackUp, Act(Empty), BackUp, Act(PassDay), BackUpWith(Twist::Agreement)];
    SELECTED_BUCKET =
        [BackUp, Act(Empty), BackUpWith(Twist::Selection)], NEXT_NIGHT, [RestoreAsPrinted];
    ERASED_OBJECT =
        [BackUp, Act(Delete), Act(TurnAway), Act(Delete), BackUp, BackUpWith(Twist::Erasure)],
        [BackUp, Verify];

    // A run meets clients, a kill or a full disk.
    RENAMED_OBJECT = [BackUpDuring(&[RenameObject])];
    BUSY_BUCKET =
        [BackUpDuring(&[LoseObject, Upload, Overwrite, Delete, Publish]), Restore(Buckets)];
    DELETION_DURING_RUN = [BackUpDuring(&[DeleteBucket])];
    STRANDED_BUCKET =
        [BackUp, Act(DeleteBucket), KILLED_RUN], NEXT_NIGHT, NEXT_NIGHT, [RestoreAsPrinted];
    RENAME_ON_FULL_DISK =
        [BackUp, Act(RenameBucket), FULL_DISK, Act(PassDay), FULL_DISK],
        [Act(LoseStore), RestoreEachRun];
    ATTACK_ON_FULL_DISK = [BackUp, Act(Encrypt), FULL_DISK], NEXT_NIGHT, [RestoreAsPrinted];

    // The backup is damaged or moved, or loses its report.
    ROTTEN_FILE = [BackUp, Act(Damage(Part::Content))], REBUILD;
    ROTTEN_HISTORY = [Act(KeepHistory), BackUp, Act(Damage(Part::HeadOfHistory))], REBUILD;
    ROTTEN_CATALOG = [BackUp, Act(Damage(Part::Catalog)), Verify, Act(Empty), Restore(Buckets)];
    ROTTEN_RUN = [BackUp, Act(Damage(Part::Run)), Act(LoseStore), Restore(Buckets)];
    ROTTEN_KEYS = [BackUp, Act(Damage(Part::Keys))], REBUILD;
    ROTTEN_IDENTITY = [BackUp, Act(Empty), BackUp, Act(Damage(Part::Identity))], NEXT_NIGHT;
    ROT_DURING_RUN = [BackUp, BackUpDuring(&[Damage(Part::Content), DeleteBucket]), Verify];
    COPIED_FOLDER =
        [BackUp, Act(Empty), BackUp, Act(CopyFolder)], NEXT_NIGHT, [RestoreAsPrinted];
    COPIED_LAST_COPY = [BackUp, Act(LoseObject), Act(CopyFolder), BackUp, Restore(Buckets)];
    FORGOTTEN_REPORT = [BackUp, Act(ForgetReport), Act(Delete), BackUp];

    // A restore could give access.
    UNPUBLISHED_BUCKET =
        [Act(Publish), BackUp, Act(Unpublish), Act(RenameBucket), Restore(Buckets)];
    WITHDRAWN_KEY = [Act(Grant), BackUp, Act(Withdraw), Restore(Buckets)];
    ROTATED_SECRET = [BackUp, Act(Rotate), BackUp], REBUILD;
    PUBLISHED_LATER =
        [BackUp, Act(Empty), Act(Publish), Restore(Scope::Prefix), Restore(Scope::WrongPath)];
    WITHDRAWAL_DURING_RUN = [
        Act(Publish), BackUpDuring(&[Unpublish, Withdraw, Rotate, RenameBucket]),
        Restore(BucketsAndKeys),
    ];
    STOLEN_KEY =
        [Act(Grant), Act(Publish), BackUp, Act(Encrypt)],
        [Act(Unpublish), Act(Withdraw), Act(Rotate), Restore(Scope::Overwrite)];
    SECOND_RESTORE =
        [Act(Publish), BackUp], REBUILD,
        [Act(Unpublish), Act(RenameBucket), BackUp, Restore(Scope::EarlierRun)];
    PUBLISHED_BEFORE_KILL =
        [BackUp, Act(Delete), Act(Publish), KILLED_RUN], REBUILD, [Restore(Scope::Access)];
    EXPORT_INTO_BACKUP = [BackUp, Act(Delete), Act(Publish), Export], REBUILD;
    SECOND_EXPORT = [Export, Act(Delete), Act(Publish), Export], REBUILD;
    REUSED_NAME = [BackUp, Act(ReuseName), Restore(Buckets), BackUp, RestoreAsPrinted];
    REUSED_NAME_BEFORE_KILL = [BackUp, Act(ReuseName), KILLED_RUN, Restore(Buckets)];
    REUSED_NAME_AFTER_LOSS =
        [BackUp, Act(ReuseName), Act(LoseJournal), BackUp, Restore(Buckets), Act(EndDoubt)];

    // A restore goes by a time, or is killed.
    ATTACK_DURING_RUN = [BackUp, BackUpDuring(&[NoteTime, Encrypt]), Restore(Scope::NotedTime)];
    ATTACK_AFTER_KILL =
        [BackUp, KILLED_RUN, Act(NoteTime), Act(Encrypt), BackUp, Restore(Scope::NotedTime)];
    REPEATED_RESTORE =
        [BackUp, Act(Encrypt), KillRestore(Scope::Overwrite), BackUp, Restore(Scope::Overwrite)];
    KILLED_REBUILD = [
        Act(Publish), BackUp, Act(LoseStore), KillRestore(BucketsAndKeys), Restore(BucketsAndKeys),
    ];
    KILLED_RECOVERY = [
        Act(Publish), BackUp, Act(DeleteBucket), KillRestore(Buckets), Restore(Buckets),
        Restore(Scope::Access),
    ];
}
