//! Clients that aim at the guards which stop a deletion. Beside the ordinary clients, they send
//! requests that race with each other, at random hosts and times. Each round has its own key in a
//! bucket of its own, so the verdict needs no timeline.
//!
//! Ordinary clients almost never make such a guard refuse. In the end, each acknowledged version
//! must be listed, and each listed one must have its bytes. A planted fault forges only the answer
//! on which its guard relies, and random seeds must then find the loss.
//!
//! | scenario | the guard refuses because | guard in `job` | planted fault |
//! |---|---|---|---|
//! | `twin-versions` | another version needs the data | `gc::drop_replaced` | twin-version |
//! | `raced-completions` | the object uses the part | `gc::upload_cleanup` | used-part |
//! | `raced-completions` | the upload was completed | `gc::drop_replicated` | hidden-completion |
//! | `restored-intents` | the interrupted write has succeeded | `gc::drop_replicated` | old-intents |
//! | `hasty-purges` | a node has the block | `block::purge` | denied-block |
//!
//! In `resent-parts-on-two-copies`, only a holder outside the read quorum names the part.
//!
//! Two guards of `gc::upload_cleanup` apply only if a job from a time of several holders runs on
//! the only holder that the remembered layouts name. No seed gets there, so the test
//! `sole_holder_keeps_referenced_data_despite_queued_drop` covers them.

pub(crate) mod backups;
mod purges;
mod round;

use std::{collections::BTreeMap, time::Duration};

use mews_core::{id::Hash, view::Config};
use round::{Action, Round};

use super::{NEMESIS_WAKE, RECOVERY_TIME, Stress};
use crate::{
    client::{ClientRequest, xml_texts},
    host::HttpResponse,
    rng::Rng,
    swarm::RunPlan,
};

/// The wake-up for the next round. Those of planned requests have their ticket added.
pub(crate) const WAKE_AIMED: u64 = 17 * NEMESIS_WAKE;

const BUCKET: &str = "aimed";

/// The versions and delete markers of this many rounds fit into one page of a listing.
const ROUNDS_MAX: usize = 200;

/// A request begins at a random time within this many messages between zones.
const SPREAD_MESSAGES: u64 = 4;

/// A kind of round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    /// Parts are sent again while their upload is completed.
    ResentParts,
    /// An upload is aborted while it is completed.
    Aborts,
    /// An upload is completed twice in a bucket with versioning, and one of its versions is
    /// deleted.
    TwinVersions,
    /// An object of several blocks is written and left alone, so its intent is open for a moment
    /// and its data stays in use.
    Writes,
    /// A database is copied while it has an open intent. The fault `put-back` restores the copy.
    Backups,
    /// The operator purges a block that is not lost.
    Purges,
}

impl Aim {
    /// The longest time until the next round begins. The queue cleans up one upload at a time. If
    /// it lagged, the replicas would agree before each guard runs.
    fn pause_max_ms(self) -> u64 {
        match self {
            Self::ResentParts | Self::Aborts | Self::TwinVersions => 4_000,
            Self::Writes | Self::Backups | Self::Purges => 1_000,
        }
    }
}

impl RunPlan {
    /// Adds aimed clients with the kinds of rounds in this list of a scenario.
    pub(crate) fn enable_aims(&mut self, names: &str) -> Result<(), String> {
        let parse = |name: &str| match name.trim() {
            "resent-parts" => Ok(Aim::ResentParts),
            "aborts" => Ok(Aim::Aborts),
            "twin-versions" => Ok(Aim::TwinVersions),
            "writes" => Ok(Aim::Writes),
            "backups" => Ok(Aim::Backups),
            "purges" => Ok(Aim::Purges),
            other => Err(format!("no aim `{other}`")),
        };
        self.aims = names.split(',').map(parse).collect::<Result<_, _>>()?;
        // Otherwise the last listing would end among the tombstones.
        self.options.config.list_skips_max = Config::default().list_skips_max;
        Ok(())
    }
}

/// The rounds of a run, and their unanswered requests.
pub(super) struct AimedClients {
    rng: Rng,
    is_running: bool,
    rounds: Vec<Round>,
    last_ticket: u64,
    /// The actions that wait for their time, by ticket, each with the index of its round.
    planned: BTreeMap<u64, (usize, Action)>,
    /// The same for the actions in flight, by request.
    pending: BTreeMap<u64, (usize, Action)>,
    /// The blocks of the purges in flight, by request.
    purges: BTreeMap<u64, Hash>,
}

impl AimedClients {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed ^ 0x0061_696d_6564),
            is_running: false,
            rounds: Vec::new(),
            last_ticket: 0,
            planned: BTreeMap::new(),
            pending: BTreeMap::new(),
            purges: BTreeMap::new(),
        }
    }

    fn list_open_rounds(&self) -> impl Iterator<Item = usize> {
        self.planned.values().chain(self.pending.values()).map(|(round, _)| *round)
    }
}

impl Stress {
    /// Prepares the bucket, and begins the rounds.
    pub(super) fn start_aimed_clients(&mut self) -> Result<(), String> {
        if self.plan.aims.is_empty() {
            return Ok(());
        }
        self.prepare_aimed_bucket(&ClientRequest::CreateBucket(BUCKET.to_owned()))?;
        if self.is_aimed_bucket_versioned() {
            self.prepare_aimed_bucket(&wrap_in_bucket(ClientRequest::EnableVersioning))?;
        }
        self.aimed.is_running = true;
        self.cluster.wake_in(Duration::ZERO, WAKE_AIMED);
        Ok(())
    }

    fn is_aimed_bucket_versioned(&self) -> bool {
        self.plan.aims.contains(&Aim::TwinVersions)
    }

    /// Sends a request until it succeeds, because connections may break even before the faults
    /// begin. A repeated creation may find its bucket, so that 409 counts as a success.
    fn prepare_aimed_bucket(&mut self, s3_op: &ClientRequest) -> Result<(), String> {
        let end = self.cluster.world.now.after(RECOVERY_TIME);
        loop {
            let response = self.call(0, s3_op)?;
            let body = String::from_utf8_lossy(&response.body);
            if response.head.status == 200 || body.contains("BucketAlreadyOwnedByYou") {
                return Ok(());
            }
            if response.head.status != 503 || self.cluster.world.now >= end {
                return Err(format!("{s3_op:?} was answered {}: {body}", response.head.status));
            }
        }
    }

    /// Begins no further round, and lets the others end.
    pub(super) fn stop_aimed_clients(&mut self) -> Result<(), String> {
        self.aimed.is_running = false;
        self.serve_until(|stress| {
            stress.aimed.list_open_rounds().next().is_none() && stress.aimed.purges.is_empty()
        })
    }

    pub(crate) fn handle_aimed_wake(&mut self, ticket: u64) {
        match self.aimed.planned.remove(&ticket) {
            Some((round, action)) => self.send_action(round, action),
            None => self.begin_round(),
        }
    }

    fn begin_round(&mut self) {
        let index = self.aimed.rounds.len();
        if !self.aimed.is_running || index == ROUNDS_MAX {
            return;
        }
        let rng = &mut self.aimed.rng;
        let aim = rng.pick(&self.plan.aims);
        self.cluster.wake_in(Duration::from_millis(rng.below(aim.pause_max_ms())), WAKE_AIMED);
        match Round::draw(aim, index, self.plan.workload.block_size, rng) {
            Some(round) => {
                self.aimed.rounds.push(round);
                self.plan_next_stage(index);
            }
            None if aim == Aim::Backups => self.back_up_open_intent(),
            None => self.send_purge(),
        }
    }

    /// Does nothing until the round's last stage has ended.
    fn plan_next_stage(&mut self, round: usize) {
        let aimed = &mut self.aimed;
        if aimed.list_open_rounds().any(|open| open == round) {
            return;
        }
        for action in aimed.rounds[round].take_next_stage() {
            aimed.last_ticket += 1;
            aimed.planned.insert(aimed.last_ticket, (round, action));
            let message_us = self.plan.network.far_us;
            let spread_us = aimed.rng.range(0, SPREAD_MESSAGES * message_us);
            let wait = Duration::from_micros(action.count_lead_messages() * message_us + spread_us);
            self.cluster.wake_in(wait, WAKE_AIMED + aimed.last_ticket);
        }
    }

    /// If all hosts are down, the request gets no answer.
    fn choose_aimed_host(&mut self) -> usize {
        let usable = self.list_usable_hosts();
        self.aimed.rng.pick(if usable.is_empty() { &self.members } else { &usable })
    }

    fn send_action(&mut self, round: usize, action: Action) {
        let Some(s3_op) = self.aimed.rounds[round].begin_action(action) else {
            return self.plan_next_stage(round);
        };
        let host = self.choose_aimed_host();
        let request = self.send(host, &wrap_in_bucket(s3_op));
        self.aimed.pending.insert(request, (round, action));
    }

    /// Ignores the answers to other clients.
    pub(super) fn handle_aimed_response(&mut self, request: u64, response: Option<&HttpResponse>) {
        let verdict = if let Some((round, action)) = self.aimed.pending.remove(&request) {
            let is_versioned = self.is_aimed_bucket_versioned();
            let verdict = self.aimed.rounds[round].record_response(action, response, is_versioned);
            self.plan_next_stage(round);
            verdict
        } else if let Some(block) = self.aimed.purges.remove(&request) {
            purges::check_purge(block, response)
        } else {
            Ok(())
        };
        self.clients
            .errors
            .extend(verdict.err().map(|error| format!("request {request}: {error}")));
    }

    /// Aborts the uploads that are still open, because their replaced parts are dropped only then.
    pub(super) fn abort_aimed_uploads(&mut self) -> Result<(), String> {
        let aborts: Vec<_> = self.aimed.rounds.iter().filter_map(Round::find_final_abort).collect();
        for abort in aborts {
            let host = self.choose_aimed_host();
            let status = self.call(host, &wrap_in_bucket(abort.clone()))?.head.status;
            if ![204, 404].contains(&status) {
                return Err(format!("in the end, {abort:?} was answered {status}"));
            }
        }
        Ok(())
    }

    /// Each acknowledged version must be listed, and each listed one must have its bytes, also if
    /// no client knows of it.
    pub(super) fn read_aimed_objects(&mut self) -> Result<(), String> {
        if self.plan.aims.is_empty() {
            return Ok(());
        }
        let list = wrap_in_bucket(ClientRequest::ListVersions);
        let listing = self.expect_status(self.members[0], &list, 200)?;
        let listing = String::from_utf8_lossy(&listing.body);
        let mut listed: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for version in xml_texts(&listing, "Version") {
            let [key, id] = ["Key", "VersionId"].map(|tag| xml_texts(version, tag).concat());
            listed.entry(key).or_default().push(id);
        }
        for round in std::mem::take(&mut self.aimed.rounds) {
            let ids = listed.remove(&round.key).unwrap_or_default();
            round.check_listed(&ids)?;
            for id in ids {
                let get = wrap_in_bucket(ClientRequest::GetVersion(round.key.clone(), id));
                let host = self.choose_aimed_host();
                if self.expect_status(host, &get, 200)?.body != round.concat_parts() {
                    return Err(format!("{get:?} gave bytes that nobody wrote there"));
                }
            }
        }
        Ok(())
    }
}

fn wrap_in_bucket(s3_op: ClientRequest) -> ClientRequest {
    ClientRequest::InBucket(BUCKET.to_owned(), Box::new(s3_op))
}
