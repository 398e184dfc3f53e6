//! The story of a seed, from the first write to the accident, and the order of all later steps.

use std::{collections::BTreeSet, time::Duration};

use mews_core::{
    admin_api::{api::KeptOverwrites, call::Call},
    date,
    time::{Instant, Timestamp},
};
use serde_json::json;

use super::{
    HOUR, MINUTE,
    gaps::GapCause,
    ledger::{Age, Encryption, Harm, KeyRecord},
    requests::Shape,
};
use crate::{
    client::ClientRequest,
    clients::COPY_SOURCES,
    scripts::SECOND,
    stress::{Stress, holds::DAY},
};

/// Each shape occurs twice with each encryption.
const OLD_KEYS: usize = 24;
const NEW_KEYS: usize = 2;

/// The accident always deletes this old key, and no client writes it later. So each undo must bring
/// something back.
pub(super) const WITNESS: usize = 0;

/// The operator's `since` and `until` are this far from the accident: more than the error of any
/// clock at that time.
pub(super) const MARGIN: Duration = Duration::from_mins(20);

const ENABLE_ACLS: ClientRequest = ClientRequest::Configure(
    "ownershipControls",
    "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>\
     </OwnershipControls>",
);

const PUBLISH_BUCKET: ClientRequest = ClientRequest::Configure(
    "policy",
    "{\"Version\":\"2012-10-17\",\"Statement\":[{\"Effect\":\"Allow\",\"Principal\":\"*\",\
     \"Action\":\"s3:GetObject\",\"Resource\":\"arn:aws:s3:::bucket/*\"}]}",
);

/// The moments at which the bucket may begin its move to more shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    BeforeSnapshots,
    BetweenSnapshots,
    BeforeAccident,
    AfterAccident,
    BeforeUndo,
}

/// The state of the bucket after the accident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BucketState {
    Private,
    Public,
    Deleted,
}

pub(super) struct Story<'a> {
    pub stress: &'a mut Stress,
    pub ledger: Vec<KeyRecord>,
    pub bucket: BucketState,
    pub content_count: u64,
    /// The beginning of the accident.
    pub accident_at: Instant,
    /// The operator's `since`.
    pub since: Timestamp,
    /// The operator's `until`.
    pub until: Option<Timestamp>,
    /// The keys that any attempt has named as undated, together with gaps that excuse that.
    pub undated_keys: BTreeSet<String>,
    /// Whether an answer to the work of an undo has failed to reach the operator.
    pub has_lost_answer: bool,
    /// The `time` of each undo that may have overwritten objects.
    pub reversal_times: Vec<String>,
    /// The lines that the last undo has printed after its work.
    pub kept_by_work: KeptOverwrites,
    /// The member whose clock is always wrong, and its lead in milliseconds.
    pub skewed_clock: Option<(usize, i64)>,
    /// The member that is off during the undo.
    pub absent_host: Option<usize>,
    pub gap_causes: BTreeSet<GapCause>,
    /// Whether a crash or a failed request may have left an unfinished write.
    pub has_interrupted_write: bool,
    /// Whether rows have moved between hosts or shards.
    pub has_moved_rows: bool,
    /// By then, the next daily snapshot of each host is due.
    day_ends_at: Instant,
    move_begins_at: Option<Moment>,
}

/// The times that the operator gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Times {
    Since,
    SinceAndUntil,
}

pub(super) fn play(stress: &mut Stress) -> Result<(), String> {
    play_story(stress, Times::Since)
}

pub(super) fn play_with_until(stress: &mut Stress) -> Result<(), String> {
    play_story(stress, Times::SinceAndUntil)
}

fn play_story(stress: &mut Stress, times: Times) -> Result<(), String> {
    let mut story = Story::new(stress);
    story.skew_clock_at_random();
    story.plan_move()?;
    story.write_old_objects()?;
    story.begin_move_if(Moment::BeforeSnapshots)?;
    story.wait_for_first_snapshots()?;
    story.change_old_objects()?;
    story.begin_move_if(Moment::BetweenSnapshots)?;
    story.end_day()?;
    let quiet_hours: u32 = story.stress.rng.pick(&[0, 11, 22]);
    story.pass_time(quiet_hours * HOUR)?;
    story.write_young_objects()?;
    story.pass_time(HOUR)?;
    story.begin_move_if(Moment::BeforeAccident)?;
    story.cause_accident(times)?;
    story.begin_move_if(Moment::AfterAccident)?;
    if times == Times::SinceAndUntil {
        story.make_later_changes()?;
    }
    let half_hours: u32 = story.stress.rng.pick(&[1, 10, 36, 60, 94, 128, 186]);
    story.suffer_mishaps(half_hours * 30 * MINUTE)?;
    story.begin_move_if(Moment::BeforeUndo)?;
    story.undo_accident()?;
    story.check_leftovers()
}

impl<'a> Story<'a> {
    pub(super) fn new(stress: &'a mut Stress) -> Self {
        stress.waits_for_days = true;
        let now = stress.cluster.world.now;
        let since = stress.cluster.world.true_time();
        Self {
            stress,
            ledger: Vec::new(),
            bucket: BucketState::Private,
            content_count: 0,
            accident_at: now,
            since,
            until: None,
            undated_keys: BTreeSet::new(),
            has_lost_answer: false,
            reversal_times: Vec::new(),
            kept_by_work: KeptOverwrites::default(),
            skewed_clock: None,
            absent_host: None,
            gap_causes: BTreeSet::new(),
            has_interrupted_write: false,
            has_moved_rows: false,
            day_ends_at: now.after(DAY),
            move_begins_at: None,
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.stress.cluster.world.now
    }

    /// Idle hosts are suspended for most of this time.
    pub(super) fn wait(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now().after(time);
        self.stress.run_until(end)
    }

    /// No host is suspended, so that all of them are connected afterwards.
    pub(super) fn wait_awake(&mut self, time: Duration) -> Result<(), String> {
        self.stress.waits_for_days = false;
        let waited = self.wait(time);
        self.stress.waits_for_days = true;
        waited
    }

    /// Lets the hosts do the work that is due, including that of the jobs which run once a minute.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        self.wait(80 * SECOND)
    }

    pub(super) fn pass_time(&mut self, time: Duration) -> Result<(), String> {
        self.pass_until(self.now().after(time))
    }

    /// Skips time, but wakes the hosts for each daily snapshot. A late snapshot would miss
    /// tombstones that a real one has.
    pub(super) fn pass_until(&mut self, end: Instant) -> Result<(), String> {
        while self.day_ends_at <= end {
            self.end_day()?;
        }
        self.skip_to(end)
    }

    pub(super) fn end_day(&mut self) -> Result<(), String> {
        self.skip_to(self.day_ends_at)?;
        self.day_ends_at = self.now().after(DAY);
        Ok(())
    }

    fn skip_to(&mut self, end: Instant) -> Result<(), String> {
        let now = self.now();
        if end <= now {
            return Ok(());
        }
        self.stress.cluster.skip_time(end.since(now));
        self.settle()
    }

    pub(super) fn wait_for_first_snapshots(&mut self) -> Result<(), String> {
        let what = "a member has made no snapshot";
        self.stress.wait_until(what, 10 * MINUTE, 20 * SECOND, |stress| {
            let mut members = stress.members.iter().map(|host| &stress.cluster.hosts[*host]);
            let lacking = members.find(|host| host.list_snapshots().is_empty());
            lacking.map_or(Ok(()), |host| Err(format!("host {}", host.number)))
        })?;
        self.day_ends_at = self.now().after(DAY);
        Ok(())
    }

    /// A bucket with a quota does not move. So the move begins when the story lifts this quota.
    pub(super) fn plan_move(&mut self) -> Result<(), String> {
        if self.stress.plan.options.config.resharding.is_none() {
            return Ok(());
        }
        self.has_moved_rows = true;
        self.move_begins_at = Some(self.stress.rng.pick(&[
            Moment::BeforeSnapshots,
            Moment::BetweenSnapshots,
            Moment::BeforeAccident,
            Moment::AfterAccident,
            Moment::BeforeUndo,
        ]));
        self.set_object_quota(Some(1_000_000))
    }

    pub(super) fn begin_move_if(&mut self, moment: Moment) -> Result<(), String> {
        if self.move_begins_at != Some(moment) || self.bucket == BucketState::Deleted {
            return Ok(());
        }
        self.stress.add_trace_line(&format!("the bucket may move: {moment:?}"));
        self.set_object_quota(None)?;
        // The first slice moves after six seconds.
        let head_start = Duration::from_millis(self.stress.rng.below(10_000));
        self.wait_awake(head_start)
    }

    fn set_object_quota(&mut self, objects: Option<u64>) -> Result<(), String> {
        let info = self.read_bucket_info()?;
        let query = format!("id={}", info["id"].as_str().ok_or("the bucket has no ID")?);
        let body = json!({ "quotas": { "maxSize": null, "maxObjects": objects } });
        self.call_admin(Call::UpdateBucket, &query, &body).map(drop)
    }

    pub(super) fn write_old_objects(&mut self) -> Result<(), String> {
        self.expect_success(&ENABLE_ACLS)?;
        for index in 0..OLD_KEYS {
            let encryption = Encryption::ALL[index % Encryption::ALL.len()];
            let mut record = KeyRecord::new(format!("photos/{index}"), encryption, Age::Old);
            record.is_public = self.stress.rng.one_in(5);
            self.ledger.push(record);
            self.write_own_object(index, Shape::ALL[index % Shape::ALL.len()])?;
        }
        Ok(())
    }

    /// Gives some keys another object or other tags, so that the first snapshots have wrong
    /// versions.
    fn change_old_objects(&mut self) -> Result<(), String> {
        for index in 0..OLD_KEYS {
            match self.stress.rng.below(6) {
                0 | 1 => {
                    let shape = self.stress.rng.pick(&Shape::ALL);
                    self.write_own_object(index, shape)?;
                }
                2 => {
                    let key = self.ledger[index].name.clone();
                    self.expect_success(&ClientRequest::PutTags(key, index as u64))?;
                    self.record_object(index)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes some keys on purpose, writes some anew, and adds new ones.
    fn write_young_objects(&mut self) -> Result<(), String> {
        for index in WITNESS + 1..OLD_KEYS {
            match self.stress.rng.below(10) {
                0 => {
                    self.ledger[index].age = Age::Purged;
                    self.delete_object(index)?;
                }
                1 => {
                    self.ledger[index].age = Age::Young;
                    let shape = self.stress.rng.pick(&Shape::ALL);
                    self.write_own_object(index, shape)?;
                }
                _ => {}
            }
        }
        (0..NEW_KEYS).try_for_each(|_| self.write_new_key())
    }

    pub(super) fn write_new_key(&mut self) -> Result<(), String> {
        let index = self.ledger.len();
        let encryption = self.stress.rng.pick(&Encryption::ALL);
        self.ledger.push(KeyRecord::new(format!("photos/{index}"), encryption, Age::Young));
        let shape = self.stress.rng.pick(&Shape::ALL);
        self.write_own_object(index, shape)
    }

    /// A write of the owner, before the accident.
    pub(super) fn write_own_object(&mut self, index: usize, shape: Shape) -> Result<(), String> {
        let mut headers = Vec::new();
        if self.ledger[index].is_public {
            headers.push(("x-amz-acl", "public-read"));
        }
        if self.stress.rng.one_in(3) {
            headers.push(("x-amz-tagging", "kind=photo"));
        }
        let bytes = self.write_object(index, shape, headers)?;
        self.record_object(index)?;
        let record = &self.ledger[index];
        if record.objects.last().is_some_and(|object| object.bytes == bytes) {
            return Ok(());
        }
        Err(format!("{} has other bytes than were written", record.name))
    }

    fn record_object(&mut self, index: usize) -> Result<(), String> {
        let object = self.read_object(index)?;
        let record = &mut self.ledger[index];
        let object = object.ok_or_else(|| format!("{} is missing after its write", record.name))?;
        record.objects.push(object);
        Ok(())
    }

    pub(super) fn delete_object(&mut self, index: usize) -> Result<(), String> {
        let key = self.ledger[index].name.clone();
        self.expect_success(&ClientRequest::Delete(key)).map(drop)
    }

    pub(super) fn begin_accident(&mut self) {
        self.accident_at = self.now();
        self.since = self.stress.cluster.world.true_time().before(MARGIN);
        let since = date::to_iso8601(self.since);
        self.stress.add_trace_line(&format!("the accident begins; the undo is since {since}"));
    }

    fn cause_accident(&mut self, times: Times) -> Result<(), String> {
        self.begin_accident();
        self.bucket = match self.stress.rng.below(6) {
            0 => BucketState::Deleted,
            1 | 2 => BucketState::Public,
            _ => BucketState::Private,
        };
        let keeps_versions =
            self.stress.plan.workload.versions && self.bucket != BucketState::Deleted;
        for index in 0..self.ledger.len() {
            if keeps_versions && self.ledger[index].age == Age::Young {
                // Its version needs no snapshot, so its age excuses nothing.
                self.ledger[index].age = Age::Old;
            }
            let harm = self.harm_key(index, times)?;
            self.ledger[index].harm = harm;
        }
        self.reorder_writes()?;
        match self.bucket {
            BucketState::Private => {}
            BucketState::Public => self.publish_bucket()?,
            BucketState::Deleted => self.delete_bucket()?,
        }
        self.settle()
    }

    fn harm_key(&mut self, index: usize, times: Times) -> Result<Harm, String> {
        if self.ledger[index].age == Age::Purged {
            return Ok(Harm::Spared);
        }
        if self.bucket == BucketState::Deleted {
            // The key goes with its bucket.
            return Ok(Harm::Deleted);
        }
        let choices = match times {
            Times::Since => 8,
            // More keys are spared, for the later changes.
            Times::SinceAndUntil => 11,
        };
        let choice = if index == WITNESS { 0 } else { self.stress.rng.below(choices) };
        match choice {
            0..4 => self.delete_object(index).map(|()| Harm::Deleted),
            4..7 => {
                let shape = self.stress.rng.pick(&Shape::ALL);
                self.write_object(index, shape, Vec::new()).map(Harm::Overwritten)
            }
            _ => Ok(Harm::Spared),
        }
    }

    pub(super) fn publish_bucket(&mut self) -> Result<(), String> {
        self.expect_success(&PUBLISH_BUCKET)?;
        self.wait_awake(SECOND)?;
        if self.is_readable_by_all(COPY_SOURCES[0].0, Vec::new())? {
            return Ok(());
        }
        Err("the policy has not made the bucket public, so the run proves nothing".to_owned())
    }
}
