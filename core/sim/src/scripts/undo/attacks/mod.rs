//! The story of ransomware, which overwrites objects with ciphertext while the owner's programs go
//! on writing.
//!
//! **The property:** a plan counts each key that keeps ciphertext, unless it reports a gap. An
//! operator who knows ciphertext on sight, and uses only printed times, gets every object back.
//!
//! Gaps on two nodes, or a gap before the period, excuse both parts if a plan reports them. Only a
//! flood of overwrites may cause a gap, and all clocks are right.

mod attacker;
mod changes;
mod operator;
mod owner;
mod verdict;

use std::time::Duration;

use mews_core::time::{Instant, Timestamp};

use self::{
    attacker::{Attack, Deletions},
    changes::Change,
    owner::Programs,
};
use super::{
    HOUR, MINUTE,
    story::{BucketState, Moment, Story},
};
use crate::{client::SigningClient, host::Crash, scripts::SECOND, sim::access_key, stress::Stress};

/// All keys of the story begin with this prefix, and none begins with another key.
const FOLDER: &str = "files/";

/// The last undo begins within this time after the owner's preparations, so that each time that the
/// operator needs is less than four days old.
const STORY_TIME_MAX: Duration = Duration::from_hours(92);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repetition {
    Once,
    /// The second attack encrypts the ciphertext of the first.
    TwiceUnnoticed,
    /// The second attack follows the recovery from the first.
    TwiceWithRecovery,
}

struct AttackStory<'a> {
    story: Story<'a>,
    /// For each key of the story's ledger, oldest first.
    changes: Vec<Vec<Change>>,
    programs: Programs,
    /// Unlike the story's client, it can repeat an upload with equal metadata.
    sync_client: SigningClient,
    /// The beginning of the first attack since the last recovery.
    attacked_at: Option<Timestamp>,
}

pub(super) fn play(stress: &mut Stress) -> Result<(), String> {
    let programs = Programs::draw(&mut stress.rng);
    let sync_client = SigningClient::new(&access_key(), stress.rng.seed());
    let story = Story::new(stress);
    let mut attacks =
        AttackStory { story, changes: Vec::new(), programs, sync_client, attacked_at: None };
    attacks.fill_bucket()?;
    let deadline = attacks.story.now().after(STORY_TIME_MAX);
    attacks.suffer_attacks()?;
    attacks.wait_for_operator(deadline)?;
    attacks.recover_objects()
}

impl AttackStory<'_> {
    fn fill_bucket(&mut self) -> Result<(), String> {
        self.story.plan_move()?;
        self.story.begin_move_if(Moment::BeforeSnapshots)?;
        self.story.wait_for_first_snapshots()?;
        self.write_first_files()?;
        self.story.begin_move_if(Moment::BetweenSnapshots)?;
        if self.story.stress.rng.one_in(2) {
            // The trash then leaves the originals to the snapshots.
            self.story.pass_time(26 * HOUR)?;
        }
        Ok(())
    }

    fn suffer_attacks(&mut self) -> Result<(), String> {
        let rng = &mut self.story.stress.rng;
        let has_ordinary_deletion = rng.one_in(3);
        let repetition = rng.pick(&[
            Repetition::Once,
            Repetition::Once,
            Repetition::TwiceUnnoticed,
            Repetition::TwiceWithRecovery,
        ]);
        let programs = self.programs;
        self.story.stress.add_trace_line(&format!(
            "the story: {repetition:?}, {programs:?}, ordinary deletion: {has_ordinary_deletion}"
        ));
        if has_ordinary_deletion {
            self.delete_some_documents()?;
            self.pause_for_one_of(&[10 * SECOND, 4 * MINUTE, 3 * HOUR])?;
        }
        self.story.begin_move_if(Moment::BeforeAccident)?;
        let has_versions = self.story.stress.plan.workload.versions;
        if repetition != Repetition::Once {
            let mut attack = Attack::draw(&mut self.story.stress.rng, has_versions);
            if attack.deletions == Deletions::Bucket {
                // The second attack needs the bucket.
                attack.deletions = Deletions::None;
            }
            self.suffer_attack(attack)?;
            self.pause_for_one_of(&[10 * SECOND, 2 * HOUR, 26 * HOUR])?;
        }
        if repetition == Repetition::TwiceWithRecovery {
            self.recover_objects()?;
        }
        let attack = Attack::draw(&mut self.story.stress.rng, has_versions);
        self.suffer_attack(attack)?;
        self.story.begin_move_if(Moment::AfterAccident)
    }

    fn wait_for_operator(&mut self, deadline: Instant) -> Result<(), String> {
        let has_bucket = self.story.bucket != BucketState::Deleted;
        if has_bucket {
            self.run_programs()?;
        }
        let story = &mut self.story;
        match story.stress.rng.below(10) {
            0 if has_bucket => story.flood_trash()?,
            1 => {
                story.stress.add_trace_line("the power fails");
                story.restart_hosts(Crash::Power, MINUTE)?;
                story.settle()?;
            }
            2 => {
                let host = story.stress.rng.pick(&story.stress.members[1..]);
                story.stress.stop_host(host, Crash::Power);
                story.absent_host = Some(host);
                story.settle()?;
            }
            _ => {}
        }
        let hours: u32 = story.stress.rng.pick(&[0, 0, 2, 30, 92]);
        story.pass_until(story.now().after(hours * HOUR).min(deadline))?;
        story.begin_move_if(Moment::BeforeUndo)
    }

    fn pause_for_one_of(&mut self, times: &[Duration]) -> Result<(), String> {
        let time = self.story.stress.rng.pick(times);
        self.pause(time)
    }

    /// Skips a long time, which would cost more than the rest of the story.
    fn pause(&mut self, time: Duration) -> Result<(), String> {
        if time < 5 * MINUTE { self.story.wait(time) } else { self.story.pass_time(time) }
    }

    fn read_clock(&self) -> Timestamp {
        self.story.stress.cluster.world.true_time()
    }
}
