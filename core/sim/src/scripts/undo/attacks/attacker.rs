//! The ransomware: a client that overwrites each object, and may delete objects, versions or the
//! bucket.

use std::time::Duration;

use super::{
    AttackStory, FOLDER,
    changes::{Author, Change},
};
use crate::{
    client::{ClientRequest, xml_texts},
    rng::Rng,
    scripts::{
        SECOND,
        undo::{HOUR, MINUTE, story::BucketState},
    },
};

/// How long the encryption of all objects takes.
#[derive(Clone, Copy, Debug)]
enum Pace {
    Seconds,
    Minutes,
    Hours,
}

impl Pace {
    fn draw_pause(self, rng: &mut Rng) -> Duration {
        match self {
            Self::Seconds => Duration::from_millis(rng.below(100)),
            Self::Minutes => Duration::from_millis(rng.range(2_000, 30_000)),
            Self::Hours => Duration::from_secs(rng.range(5 * 60, 30 * 60)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletions {
    None,
    /// Each object, just before its key gets the ciphertext.
    BeforeEachWrite,
    /// The ciphertext of some keys, before the attack goes on to the next key.
    AfterWrites,
    /// All objects, after the last overwrite.
    AtTheEnd,
    /// All versions but the current ones, by their IDs.
    OldVersions,
    Bucket,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attack {
    pace: Pace,
    pub deletions: Deletions,
    /// The owner creates a file just before the attack, and after an edit.
    has_recent_file: bool,
    /// The owner creates a file during the attack.
    has_new_file: bool,
}

impl Attack {
    pub(super) fn draw(rng: &mut Rng, has_versions: bool) -> Self {
        let deletions = if has_versions && rng.one_in(3) {
            Deletions::OldVersions
        } else {
            rng.pick(&[
                Deletions::None,
                Deletions::None,
                Deletions::BeforeEachWrite,
                Deletions::AfterWrites,
                Deletions::AtTheEnd,
                Deletions::Bucket,
            ])
        };
        Self {
            pace: rng.pick(&[Pace::Seconds, Pace::Minutes, Pace::Hours]),
            deletions,
            has_recent_file: rng.one_in(2),
            has_new_file: rng.one_in(2),
        }
    }
}

impl AttackStory<'_> {
    pub(super) fn suffer_attack(&mut self, attack: Attack) -> Result<(), String> {
        self.work_until_attack(attack)?;
        self.story.stress.add_trace_line(&format!("the attack begins: {attack:?}"));
        self.attacked_at = self.attacked_at.or(Some(self.read_clock()));
        self.encrypt_objects(attack)?;
        self.pause_for_one_of(&[SECOND, 2 * MINUTE, 90 * MINUTE])?;
        match attack.deletions {
            Deletions::None | Deletions::BeforeEachWrite | Deletions::AfterWrites => Ok(()),
            Deletions::AtTheEnd => {
                let keys = self.list_live_keys();
                keys.into_iter().try_for_each(|key| self.delete_key(key, Author::Attacker))
            }
            Deletions::OldVersions => self.purge_old_versions(),
            Deletions::Bucket => self.delete_bucket(),
        }
    }

    /// A third of the attacks begin just before a full hour, which splits even the shortest one.
    fn work_until_attack(&mut self, attack: Attack) -> Result<(), String> {
        let minutes = self.story.stress.rng.below(60);
        self.pause(Duration::from_secs(60 * minutes))?;
        let is_before_full_hour = self.story.stress.rng.one_in(3);
        if is_before_full_hour {
            self.pause(self.measure_rest_of_hour().saturating_sub(4 * MINUTE))?;
        }
        self.run_programs()?;
        if attack.has_recent_file {
            self.edit_document()?;
            self.pause_for_one_of(&[Duration::ZERO, MINUTE])?;
            self.create_file("recent")?;
        }
        if is_before_full_hour && self.measure_rest_of_hour() < 5 * MINUTE {
            self.pause(self.measure_rest_of_hour().saturating_sub(SECOND))?;
        }
        Ok(())
    }

    fn measure_rest_of_hour(&self) -> Duration {
        HOUR - Duration::from_millis(self.read_clock().0 % (1000 * HOUR.as_secs()))
    }

    fn encrypt_objects(&mut self, attack: Attack) -> Result<(), String> {
        let mut victims = self.list_live_keys();
        let mut awaits_new_file = attack.has_new_file;
        while !victims.is_empty() {
            let key = victims.swap_remove(self.story.stress.rng.index(victims.len()));
            if attack.deletions == Deletions::BeforeEachWrite {
                self.delete_key(key, Author::Attacker)?;
            }
            self.overwrite_file(key, Author::Attacker)?;
            let pause = attack.pace.draw_pause(&mut self.story.stress.rng);
            self.pause(pause)?;
            if attack.deletions == Deletions::AfterWrites && !self.story.stress.rng.one_in(4) {
                self.delete_key(key, Author::Attacker)?;
            }
            self.write_log()?;
            if self.story.stress.rng.one_in(8) {
                self.run_sync()?;
            }
            if awaits_new_file && (victims.is_empty() || self.story.stress.rng.one_in(6)) {
                awaits_new_file = false;
                victims.push(self.create_file("new")?);
            }
        }
        Ok(())
    }

    fn list_live_keys(&self) -> Vec<usize> {
        let mut keys = self.list_keys(FOLDER);
        keys.retain(|key| self.find_present_bytes(*key).is_some());
        keys
    }

    fn purge_old_versions(&mut self) -> Result<(), String> {
        let listing = self.story.expect_success(&ClientRequest::ListVersions)?;
        let listing = String::from_utf8_lossy(&listing.body);
        let versions = xml_texts(&listing, "Key").into_iter().zip(xml_texts(&listing, "VersionId"));
        for ((key, id), is_latest) in versions.zip(xml_texts(&listing, "IsLatest")) {
            if is_latest == "false" {
                let purge = ClientRequest::DeleteVersion(key.to_owned(), id.to_owned());
                self.story.expect_success(&purge)?;
            }
        }
        Ok(())
    }

    fn delete_bucket(&mut self) -> Result<(), String> {
        let sent = self.read_clock();
        self.story.delete_bucket()?;
        self.story.bucket = BucketState::Deleted;
        let deletion = Change::new(Author::Attacker, sent, self.read_clock());
        for key in self.list_live_keys() {
            self.changes[key].push(deletion.clone());
        }
        Ok(())
    }
}
