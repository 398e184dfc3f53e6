//! A story: the steps of an owner, a world and the commands, and the state that they share.

use std::{collections::BTreeSet, fs, path::PathBuf};

use tempfile::TempDir;

use super::{
    Dice, checks::Violation, clock::Clock, model::Model, node::Node, planted::Fault, world::Damage,
};

/// The store has at least so many buckets whenever somebody acts.
pub const BUCKETS: usize = 2;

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
    /// Corrects the clock, deletes the lost objects, and confirms a reported loss.
    EndDoubt,
    // The world's.
    PassDay,
    /// Ahead, by so many hours.
    JumpClock(u64),
    LoseObject,
    LoseJournal,
    LoseStore,
    Damage(Part),
}

/// A file of the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Content,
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
    /// One prefix of one bucket.
    Prefix,
    /// The run before the last one.
    EarlierRun,
    /// One bucket, but with the path of the disk instead of the backup.
    WrongPath,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Act(Action),
    BackUp,
    /// A run with a new object to copy. The actions occur between two of its requests.
    BackUpDuring(&'static [Action]),
    /// A run in which the owner agrees to what has vanished from one bucket.
    BackUpAndAgree,
    Verify,
    Restore(Scope),
}

/// Something that has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Between(Action),
    During(Action),
    Agreement,
    /// A last copy has left the backup.
    Expiry,
    /// A backup or a restore has ended with this exit code.
    BackupExit(i32),
    RestoreExit(i32),
}

pub struct Story {
    pub node: Node,
    /// It has the backup, and a private file beside that.
    pub disk: TempDir,
    _clock_dir: TempDir,
    pub dice: Dice,
    pub model: Model,
    pub fault: Option<Fault>,
    pub events: BTreeSet<Event>,
    /// Selects a bucket.
    pub focus: usize,
    /// Whether actions during a run may precede any request, and not only the transfer of the new
    /// object.
    pub varies_moments: bool,
    /// The number in the last new name.
    pub serial: usize,
    /// The true time, in hours since the beginning.
    pub hour: u64,
    pub is_clock_wrong: bool,
    pub has_unconfirmed_loss: bool,
    pub damages: Vec<Damage>,
    /// Whether the next run needs `--repair` and `--adopt`, as the manual advises.
    pub needs_repair: bool,
    pub needs_adoption: bool,
}

impl Story {
    /// Begins with filled buckets that a guest may read, and without a backup.
    pub fn begin(seed: u64, fault: Option<Fault>) -> Self {
        let clock_dir = tempfile::tempdir().expect("a folder");
        let disk = tempfile::tempdir().expect("a folder");
        fs::write(disk.path().join("taxes.pdf"), "private").expect("a file");
        let mut story = Self {
            node: Node::start(Clock::build(clock_dir.path())),
            disk,
            _clock_dir: clock_dir,
            dice: Dice(seed),
            model: Model::default(),
            fault,
            events: BTreeSet::new(),
            focus: 0,
            varies_moments: false,
            serial: 0,
            hour: 0,
            is_clock_wrong: false,
            has_unconfirmed_loss: false,
            damages: Vec::new(),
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

    pub fn locate_backup(&self) -> PathBuf {
        self.disk.path().join("mews")
    }

    /// Each command is followed by the checks.
    pub fn play_step(&mut self, step: Step) -> Result<(), Violation> {
        println!("hour {}, bucket {}: {step:?}", self.hour, self.focus);
        match step {
            Step::Act(action) => {
                if self.perform_action(action) {
                    self.events.insert(Event::Between(action));
                }
                Ok(())
            }
            Step::BackUp => self.run_backup(&[], None),
            Step::BackUpDuring(actions) => self.run_backup(actions, None),
            Step::BackUpAndAgree => self.run_backup(&[], self.model.held.values().next().cloned()),
            Step::Verify => self.run_verify(),
            Step::Restore(scope) => self.run_restore(scope),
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
            Action::EndDoubt => self.end_doubt(),
            Action::PassDay => self.pass_day(),
            Action::JumpClock(hours) => self.jump_clock(hours),
            Action::LoseObject => self.lose_object(),
            Action::LoseJournal => self.lose_journal(),
            Action::LoseStore => self.lose_store(),
            Action::Damage(part) => return self.damage_file(part),
        }
        true
    }
}
