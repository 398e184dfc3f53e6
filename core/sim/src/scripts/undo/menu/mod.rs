//! The story of a slow wipe, whose undo takes its times from the menu.
//!
//! **The property:** each object that was deleted within the period is back with the contents that
//! the plan has announced, unless the plan says why not. No other object returns unnamed. The
//! period begins with its burst, unless the menu reports that start as unknown.

mod operator;
mod verdict;

use std::time::Duration;

use mews_core::{
    admin_api::call::Call,
    daemon::identity::KeyPair,
    time::{Instant, Timestamp},
};
use serde_json::json;

use super::{
    HOUR, MINUTE,
    ledger::{Age, Encryption, KeyRecord},
    requests::{Shape, describe_response},
    story::Story,
};
use crate::{
    client::{ClientRequest, SigningClient},
    scripts::SECOND,
    stress::Stress,
};

const DOCUMENTS: usize = 20;

/// The access key of an application that deletes its temporary files.
const ROUTINE_KEY_ID: &str = "MKroutinedeletions";

/// Under a minute, so that all routine deletions form one burst.
const ROUTINE_INTERVAL: Duration = Duration::from_secs(45);

/// An acknowledged write or deletion. Its date lies between its two times.
#[derive(Clone, Debug)]
struct Change {
    sent: Timestamp,
    answered: Timestamp,
    /// `None` for a deletion.
    bytes: Option<Vec<u8>>,
    is_routine: bool,
}

struct Routine {
    client: SigningClient,
    due_at: Instant,
    /// The application uses this many names in turn.
    names: u64,
    count: u64,
}

struct MenuStory<'a> {
    story: Story<'a>,
    /// For each key of the story's ledger, oldest first.
    changes: Vec<Vec<Change>>,
    routine: Option<Routine>,
}

pub(super) fn play(stress: &mut Stress) -> Result<(), String> {
    let mut menu = MenuStory { story: Story::new(stress), changes: Vec::new(), routine: None };
    menu.fill_bucket()?;
    menu.withdraw_files_around_wipe()?;
    menu.routine = None;
    let hours: u32 = menu.story.stress.rng.pick(&[0, 0, 2, 30]);
    menu.story.pass_time(hours * HOUR)?;
    menu.story.wait_awake(10 * SECOND)?;
    menu.undo_from_menu()
}

impl MenuStory<'_> {
    fn fill_bucket(&mut self) -> Result<(), String> {
        if self.story.stress.rng.one_in(2) {
            self.story.publish_bucket()?;
        }
        self.story.wait_for_first_snapshots()?;
        for number in 0..DOCUMENTS {
            self.write_key(&format!("doc/{number}"))?;
        }
        if self.story.stress.rng.one_in(2) {
            // The trash then leaves the first versions to the snapshots.
            self.story.pass_time(26 * HOUR)?;
        }
        let lead = match self.story.stress.rng.below(16) {
            // Days cost as much as a hundred other seeds, and more with each host.
            0 if self.story.stress.members.len() == 3 => 48 * HOUR,
            0..8 => 10 * MINUTE,
            _ => return Ok(()),
        };
        self.story.stress.add_trace_line(&format!("the routine begins {lead:?} before the wipe"));
        self.begin_routine()?;
        self.pause(lead)
    }

    fn withdraw_files_around_wipe(&mut self) -> Result<(), String> {
        self.write_key("www/edited.env")?;
        self.write_key("www/early.env")?;
        self.delete_key("www/early.env")?;
        self.pause(3 * MINUTE)?;
        self.wipe_documents()?;
        let withdrawn = ["www/edited.env", "www/late.env", "doc/18"];
        withdrawn.into_iter().try_for_each(|key| self.write_key(key))?;
        self.write_key("doc/17")?;
        self.pause(150 * SECOND)?;
        withdrawn.into_iter().try_for_each(|key| self.delete_key(key))?;
        // This DELETE finds no object, but replaces the tombstone of the wipe.
        self.delete_key("doc/19")
    }

    /// Ransomware overwrites each document first. Otherwise, the owner happens to save a few.
    fn wipe_documents(&mut self) -> Result<(), String> {
        let rng = &mut self.story.stress.rng;
        let overwrites_every = rng.pick(&[1, 4, 4]);
        let pause_max_ms = rng.pick(&[10, 8_000, 20_000]);
        let second_burst = rng.index(3 * DOCUMENTS);
        for number in 0..DOCUMENTS {
            let key = format!("doc/{number}");
            if number == second_burst {
                self.pause(150 * SECOND)?;
            }
            if self.story.stress.rng.one_in(8) {
                self.delete_key(&key)?;
                self.write_key(&key)?;
            }
            if self.story.stress.rng.one_in(overwrites_every) {
                self.write_key(&key)?;
            }
            let pause = Duration::from_millis(self.story.stress.rng.below(pause_max_ms));
            self.pause(pause)?;
            self.delete_key(&key)?;
        }
        Ok(())
    }

    fn begin_routine(&mut self) -> Result<(), String> {
        let story = &mut self.story;
        let key = KeyPair { id: ROUTINE_KEY_ID.to_owned(), secret: "routine".repeat(6) };
        let import = json!({ "accessKeyId": key.id, "secretAccessKey": key.secret });
        story.call_admin(Call::ImportKey, "", &import)?;
        let grant = json!({
            "bucketId": story.read_bucket_info()?["id"],
            "accessKeyId": key.id,
            "permissions": { "write": true },
        });
        story.call_admin(Call::AllowBucketKey, "", &grant)?;
        self.routine = Some(Routine {
            client: SigningClient::new(&key, story.stress.rng.seed()),
            due_at: story.now().after(SECOND),
            names: story.stress.rng.pick(&[1, 5, u64::MAX]),
            count: 0,
        });
        Ok(())
    }

    /// The routine goes on meanwhile.
    fn pause(&mut self, time: Duration) -> Result<(), String> {
        let end = self.story.now().after(time);
        while let Some(mut routine) = self.routine.take_if(|routine| routine.due_at <= end) {
            self.story.stress.run_until(routine.due_at)?;
            routine.due_at = self.story.now().after(ROUTINE_INTERVAL);
            routine.count += 1;
            self.delete_temporary_file(&mut routine)?;
            self.routine = Some(routine);
        }
        self.story.stress.run_until(end)
    }

    fn delete_temporary_file(&mut self, routine: &mut Routine) -> Result<(), String> {
        let key = format!("tmp/{}", routine.count % routine.names);
        self.record_change(&key, true, |story, index| {
            story.write_object(index, Shape::Inline, Vec::new()).map(Some)
        })?;
        let delete = ClientRequest::Delete(key.clone());
        self.record_change(&key, true, |story, _| {
            story.repeat(|stress, host| {
                let now = stress.cluster.world.true_time();
                let sent = routine.client.sign_request(routine.count, &delete, now);
                let response = stress.exchange(host, sent, &delete)?;
                match response.head.status {
                    204 => Ok(None),
                    _ => Err(describe_response(&response, &delete)),
                }
            })
        })
    }

    fn write_key(&mut self, key: &str) -> Result<(), String> {
        let shape = self.story.stress.rng.pick(&Shape::ALL);
        self.record_change(key, false, |story, index| {
            story.write_object(index, shape, Vec::new()).map(Some)
        })
    }

    fn delete_key(&mut self, key: &str) -> Result<(), String> {
        self.record_change(key, false, |story, index| story.delete_object(index).map(|()| None))
    }

    /// `change` gets the index of the key in the ledger, and returns its new bytes.
    fn record_change(
        &mut self,
        key: &str,
        is_routine: bool,
        change: impl FnOnce(&mut Story<'_>, usize) -> Result<Option<Vec<u8>>, String>,
    ) -> Result<(), String> {
        let story = &mut self.story;
        let index = story.ledger.iter().position(|it| it.name == key).unwrap_or(story.ledger.len());
        if index == story.ledger.len() {
            let encryption = story.stress.rng.pick(&Encryption::ALL);
            story.ledger.push(KeyRecord::new(key.to_owned(), encryption, Age::Young));
            self.changes.push(Vec::new());
        }
        let sent = story.stress.cluster.world.true_time();
        let bytes = change(story, index)?;
        let answered = story.stress.cluster.world.true_time();
        self.changes[index].push(Change { sent, answered, bytes, is_routine });
        Ok(())
    }
}
