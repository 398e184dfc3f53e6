//! A story: the steps of an owner, a world and the commands, and the state that they share.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
};

use tempfile::TempDir;

use super::{
    Dice,
    access::Mandate,
    checks::Violation,
    clock::Clock,
    commands::Interference,
    disk::Disk,
    model::{History, Model},
    node::Node,
    planted::Fault,
    routine::Shelf,
    survey::Content,
    world::Damage,
};

/// The store has at least so many buckets whenever somebody acts.
pub const BUCKETS: usize = 2;

/// The owner's usual `--keep`. It is short, because a backup does not count long pauses between its
/// runs.
const KEEP_HOURS: u64 = 24;

/// An action on a bucket takes the one in focus, and one on an object takes the newest there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    // The owner's.
    Upload,
    Overwrite,
    Delete,
    RenameObject,
    RenameBucket,
    Empty,
    DeleteBucket,
    Publish,
    Unpublish,
    Grant,
    Withdraw,
    Rotate,
    /// Enables versioning, and gives one key most of the bucket's versions.
    KeepHistory,
    /// Remembers the present time, for a restore.
    NoteTime,
    /// Copies the stopped node's directory.
    SaveImage,
    /// Moves the backup to another disk and path, with `cp -r`.
    CopyFolder,
    /// Takes the disk to the shelf, and mounts the other one at its place.
    SwapDisks,
    /// Makes the disk on the shelf a copy of the mounted one, with `rsync`.
    SeedShelf,
    /// Uploads a secret, which the nightly command leaves out from now on, with `--exclude`.
    Exclude,
    /// Moves the focus to the next bucket.
    TurnAway,
    /// `mews backup forget`.
    ForgetReport,
    /// Corrects the clock, deletes the lost objects, gives up unfinished restores, and accepts a
    /// reported loss or a rollback.
    EndDoubt,
    // The world's.
    /// Overwrites all objects.
    Encrypt,
    /// Overwrites the history's key, and deletes all versions that are not current.
    Purge,
    /// Adds a lifecycle rule that is due for all objects within two days.
    AddRule,
    RemoveRule,
    /// The bucket is deleted, and the stranger creates one of the same name.
    ReuseName,
    PassDay,
    /// Ahead, by so many hours.
    JumpClock(u64),
    LoseObject,
    LoseJournal,
    LoseStore,
    /// The saved image replaces the node's directory.
    RollBack,
    /// A run fails, because the disk of the backup is not mounted.
    MissDisk,
    Damage(Part),
}

/// A file of the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Content,
    /// The current version of a key that has older ones.
    HeadOfHistory,
    Catalog,
    Run,
    Keys,
    Identity,
}

/// What the owner asks a restore for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Buckets,
    BucketsAndKeys,
    /// `--keys --allow-access`.
    Access,
    /// `--keys --overwrite`.
    Overwrite,
    /// One prefix of one bucket.
    Prefix,
    /// The run before the last one.
    EarlierRun,
    /// The manual's command after an attack, with the noted time.
    NotedTime,
    /// One bucket, but with the path of the disk instead of the backup.
    WrongPath,
}

/// What is special about a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twist {
    /// It has a new object to copy, and is killed.
    Kill,
    FullDisk,
    /// The owner agrees to a deletion that the last run has asked about.
    Agreement,
    /// `--turns-over`.
    Turnover,
    /// `--bucket` for the bucket in focus.
    Selection,
    /// The same with `--keep 0s`, to erase its deleted objects.
    Erasure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Act(Action),
    BackUp,
    /// A run with a new object to copy. The actions occur between two of its requests.
    BackUpDuring(&'static [Action]),
    BackUpWith(Twist),
    Export,
    Verify,
    Restore(Scope),
    KillRestore(Scope),
    /// A command that a run has printed with its question.
    RestoreAsPrinted,
    /// The command that the first run after a rollback has printed.
    RecoverAsPrinted,
    RestoreEachRun,
}

/// Something that has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Between(Action),
    During(Action),
    Agreement,
    /// A last copy has left the backup.
    Expiry,
    FullDisk,
    RefusedExport,
    /// A printed command has brought back what it should.
    PrintedRestore,
    /// The command after a rollback has brought back what it should.
    PrintedRecovery,
    /// A restore has given somebody access.
    Access(Mandate),
    /// A backup or a restore has ended with this exit code, or was killed.
    BackupExit(Option<i32>),
    RestoreExit(Option<i32>),
}

/// The steps and outputs so far. Stories run side by side, so only a failed one prints them.
#[derive(Default)]
pub struct Log(Vec<String>);

impl Log {
    pub fn add(&mut self, text: String) {
        self.0.push(text);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("{}\n", self.0.join("\n"));
        }
    }
}

pub struct Story {
    pub node: Node,
    pub disk: Disk,
    _clock_dir: TempDir,
    /// A copy of the node's directory.
    pub image: Option<TempDir>,
    /// The number of acknowledged runs, on any disk: so far, and when the image was saved.
    pub acknowledgements: u64,
    pub acknowledgements_in_image: u64,
    pub shelf: Shelf,
    /// The objects that the nightly command excludes.
    pub secrets: BTreeMap<String, Content>,
    pub dice: Dice,
    pub model: Model,
    pub history: History,
    pub fault: Option<Fault>,
    pub events: BTreeSet<Event>,
    pub log: Log,
    /// Selects a bucket.
    pub focus: usize,
    /// Whether actions, kills and a full disk may meet a command at any step, and not only during
    /// the transfer of an object.
    pub varies_moments: bool,
    /// The number in the last new name.
    pub serial: usize,
    /// The true time, in hours since the beginning.
    pub hour: u64,
    pub keep_hours: u64,
    /// A time, and the number of uploads before it.
    pub noted_time: Option<(String, usize)>,
    pub is_clock_wrong: bool,
    pub has_unconfirmed_loss: bool,
    /// Whether this store has ever lost an object.
    pub has_lost_object: bool,
    /// Whether no run has succeeded since a rollback.
    pub may_be_rolled_back: bool,
    /// That of the restores which have left the present marks.
    pub unfinished_mandate: Mandate,
    pub damages: Vec<Damage>,
    /// Whether the next run needs the options of a first run, `--repair` and `--adopt`.
    pub needs_options: bool,
    pub needs_repair: bool,
    pub needs_adoption: bool,
}

impl Story {
    /// Begins with filled buckets that a guest may read, and without a backup.
    pub fn begin(seed: u64, fault: Option<Fault>) -> Self {
        let clock_dir = tempfile::tempdir().expect("a folder");
        let mut story = Self {
            node: Node::start(Clock::build(clock_dir.path())),
            disk: Disk::create(),
            _clock_dir: clock_dir,
            image: None,
            acknowledgements: 0,
            acknowledgements_in_image: 0,
            shelf: Shelf::default(),
            secrets: BTreeMap::new(),
            dice: Dice(seed),
            model: Model::default(),
            history: History::default(),
            fault,
            events: BTreeSet::new(),
            log: Log::default(),
            focus: 0,
            varies_moments: false,
            serial: 0,
            hour: 0,
            keep_hours: KEEP_HOURS,
            noted_time: None,
            is_clock_wrong: false,
            has_unconfirmed_loss: false,
            has_lost_object: false,
            may_be_rolled_back: false,
            unfinished_mandate: Mandate::None,
            damages: Vec::new(),
            needs_options: true,
            needs_repair: false,
            needs_adoption: false,
        };
        for focus in (0..BUCKETS).rev() {
            story.focus = focus;
            story.upload_objects();
            story.grant_access();
        }
        story
    }

    /// Each command is followed by the checks.
    pub fn play_step(&mut self, step: Step) -> Result<(), Violation> {
        self.log.add(format!("hour {}, bucket {}: {step:?}", self.hour, self.focus));
        match step {
            Step::Act(action) => {
                if self.perform_action(action) {
                    self.events.insert(Event::Between(action));
                }
                Ok(())
            }
            Step::BackUp => self.run_backup(&[], &Interference::default()),
            Step::BackUpDuring(actions) => self.run_backup_during(actions),
            Step::BackUpWith(twist) => self.run_backup_with(twist),
            Step::Export => self.run_export(),
            Step::Verify => self.run_verify(),
            Step::Restore(scope) => self.run_restore(scope),
            Step::KillRestore(scope) => self.run_killed_restore(scope),
            Step::RestoreAsPrinted => self.run_printed_restore(),
            Step::RecoverAsPrinted => self.run_printed_recovery(),
            Step::RestoreEachRun => self.run_restore_of_each_run(),
        }
    }

    /// Returns false if the action is impossible now.
    pub fn perform_action(&mut self, action: Action) -> bool {
        match action {
            Action::Upload => self.upload_objects(),
            Action::Overwrite => self.overwrite_object(),
            Action::Delete => self.delete_object(),
            Action::RenameObject => self.rename_object(),
            Action::RenameBucket => self.rename_bucket(),
            Action::Empty => self.empty_bucket(),
            Action::DeleteBucket => self.delete_bucket(),
            Action::Publish => self.publish_bucket(),
            Action::Unpublish => self.unpublish_bucket(),
            Action::Grant => self.grant_access(),
            Action::Withdraw => self.withdraw_access(),
            Action::Rotate => self.rotate_secret(),
            Action::KeepHistory => self.keep_history(),
            Action::NoteTime => self.note_time(),
            Action::SaveImage => self.save_image(),
            Action::CopyFolder => return self.copy_backup(),
            Action::SwapDisks => self.swap_disks(),
            Action::SeedShelf => return self.seed_shelf(),
            Action::Exclude => self.exclude_secret(),
            Action::TurnAway => self.focus += 1,
            Action::ForgetReport => return self.forget_report(),
            Action::EndDoubt => self.end_doubt(),
            Action::Encrypt => self.encrypt_bucket(),
            Action::Purge => self.purge_versions(),
            Action::AddRule => self.add_lifecycle_rule(),
            Action::RemoveRule => self.remove_lifecycle_rule(),
            Action::ReuseName => self.reuse_name(),
            Action::PassDay => self.pass_day(),
            Action::JumpClock(hours) => self.jump_clock(hours),
            Action::LoseObject => self.lose_object(),
            Action::LoseJournal => self.lose_journal(),
            Action::LoseStore => self.lose_store(),
            Action::RollBack => return self.roll_back(),
            Action::MissDisk => self.miss_disk(),
            Action::Damage(part) => return self.damage_file(part),
        }
        true
    }
}
