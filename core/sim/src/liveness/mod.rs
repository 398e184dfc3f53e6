//! The liveness checker: while a quorum is healthy and connected, one sick host blocks no request
//! and no key.
//!
//! Several writers compete for one key, and a writer at the victim has another key to itself. At a
//! random moment the victim falls sick, and it may recover later. Once the cluster has had the time
//! to notice that:
//!
//! * each request of the table of round trips succeeds at a healthy host, within the time of its
//!   [class](RequestClass),
//! * so does a conditional write of the victim's key, and
//! * some competing writer succeeds every five seconds.
//!
//! After a short cut, the victim's own retry must end within ten seconds of the reconnection.

mod classes;
mod sickness;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use classes::{ANSWER_TIME, RequestClass};
use mews_core::{s3::request::parse_unchecked, time::Instant};
use sickness::Sickness;
use writer::{Progress, Writer};

use crate::{
    host::{ADMIN_TOKEN, ClientEvent, Crash, HttpResponse, OPERATOR},
    rng::Rng,
    round_trips::{
        play,
        request::{self, Variables},
        table::{self, Step, StepKind, Table},
    },
    scripts::writes_object_row,
    sim::access_key,
    stress::Stress,
    swarm::RunPlan,
};

const SECOND: Duration = Duration::from_secs(1);

/// The number of keys, parts and versions in the requests of the table.
const TABLE_SIZE: usize = 10;

const CONTENDED_KEY: &str = "/bucket/contended";
const VICTIM_KEY: &str = "/bucket/of-the-victim";
const HEALTHY_WRITER_COUNT: usize = 4;

/// The index of the writer of [`VICTIM_KEY`].
const LONE_WRITER: usize = 0;

/// How long the writers compete once the fault must be noticed.
const CONTENTION_TIME: Duration = Duration::from_secs(25);

const SHORT_FAULT_TIME: Duration = Duration::from_secs(6);
const RETRY_TIME: Duration = Duration::from_secs(10);

/// The number of the wake-up for the checks. Those of writers are their indexes.
const CHECK_WAKE: u64 = 1000;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces the plan with one for this checker. `sickness` is `any`, or the name of one.
pub(crate) fn enable_liveness(plan: &mut RunPlan, seed: u64, sickness: &str) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let mut new_plan = play::build_plan([3, 5][rng.index(2)]);
    new_plan.options.fault = plan.options.fault;
    new_plan.options.keep_trace = plan.options.keep_trace;
    new_plan.network.far_us = 500 + rng.below(25_000);
    new_plan.spare_hosts = 0;
    new_plan.workload.versions = false;
    new_plan.workload.legal_holds = false;
    new_plan.workload.lifecycle = false;
    new_plan.workload.events = false;
    new_plan.script = Some(match sickness {
        "any" => |stress| {
            let sickness = Sickness::ALL[stress.rng.index(Sickness::ALL.len())];
            check_liveness(stress, sickness)
        },
        "killed" => |stress| check_liveness(stress, Sickness::Killed),
        "disconnected" => |stress| check_liveness(stress, Sickness::Disconnected),
        "metadata-hangs" => |stress| check_liveness(stress, Sickness::MetadataHangs),
        _ => return Err("write `any`, `killed`, `disconnected` or `metadata-hangs`".to_owned()),
    });
    *plan = new_plan;
    Ok(())
}

fn check_liveness(stress: &mut Stress, sickness: Sickness) -> Result<(), String> {
    let host_count = stress.cluster.hosts.len();
    let mut checker = Checker::new(stress, sickness);
    let played = checker.play();
    let Checker { victim, fault, .. } = checker;
    let span = fault.map(|fault| (fault.began, fault.ends_at));
    played
        .map_err(|error| format!("host {victim} of {host_count} is {sickness:?} {span:?}: {error}"))
}

#[derive(Clone, Copy)]
struct Fault {
    began: Instant,
    /// `None` if the fault stays, or has ended.
    ends_at: Option<Instant>,
    noticed_at: Instant,
}

/// The last write of the lone writer, after a short cut.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    None,
    AwaitsConnections,
    DueAt(Instant),
}

struct Checker<'a> {
    stress: &'a mut Stress,
    sickness: Sickness,
    victim: usize,
    fault: Option<Fault>,
    retry: Retry,
    variables: Variables,
    writers: Vec<Writer>,
    /// The longest pause of a competing writer between its writes.
    rest_max_ms: u64,
    /// The writer of each request in flight.
    writer_requests: BTreeMap<u64, usize>,
    /// The keys and entity tags that acknowledged writes have replaced.
    replaced: BTreeSet<(&'static str, String)>,
    last_contended_write: Instant,
    /// The responses to other requests than those of the writers.
    responses: BTreeMap<u64, Option<HttpResponse>>,
    sent_classes: BTreeSet<RequestClass>,
}

impl<'a> Checker<'a> {
    fn new(stress: &'a mut Stress, sickness: Sickness) -> Self {
        let mut variables = Variables::new(TABLE_SIZE);
        variables.set("token", vec![ADMIN_TOKEN.to_owned()]);
        variables.set("key", vec![access_key().id]);
        Self {
            victim: stress.rng.index(stress.cluster.hosts.len()),
            rest_max_ms: [30, 400][stress.rng.index(2)],
            stress,
            sickness,
            fault: None,
            retry: Retry::None,
            variables,
            writers: Vec::new(),
            writer_requests: BTreeMap::new(),
            replaced: BTreeSet::new(),
            last_contended_write: Instant(0),
            responses: BTreeMap::new(),
            sent_classes: BTreeSet::new(),
        }
    }

    fn play(&mut self) -> Result<(), String> {
        self.stress.cluster.wake_in(CHECK_INTERVAL, CHECK_WAKE);
        Table::load()?.fill.iter().flatten().try_for_each(|step| self.play_step(step))?;
        self.start_writers()?;
        let healthy_time = SECOND + Duration::from_micros(self.stress.rng.below(2_000_000));
        self.run_until(self.now().after(healthy_time))?;
        if self.stress.rng.one_in(2) {
            self.run_until_row_is_due()?;
        }
        let fault = self.begin_fault();
        self.run_until(fault.noticed_at)?;

        self.sent_classes.clear();
        self.expect_answer(&format!("PUT {VICTIM_KEY} last"), &[("if-match", "*")], 0, None)?;
        self.expect_answer("GET /bucket/blocks?torrent", &[], 0, Some(501))?;
        let mut blocks = table::load_s3_blocks()?;
        while !blocks.is_empty() {
            let block = blocks.swap_remove(self.stress.rng.index(blocks.len()));
            block.iter().try_for_each(|step| self.play_step(step))?;
        }
        self.run_until(fault.noticed_at.after(CONTENTION_TIME))?;
        match RequestClass::ALL.iter().find(|class| !self.sent_classes.contains(class)) {
            Some(class) => Err(format!("no request of the class {class:?} was sent")),
            None => Ok(()),
        }
    }

    fn now(&self) -> Instant {
        self.stress.cluster.world.now
    }

    fn choose_healthy_host(&mut self) -> usize {
        let count = self.stress.cluster.hosts.len();
        (self.victim + 1 + self.stress.rng.index(count - 1)) % count
    }

    fn start_writers(&mut self) -> Result<(), String> {
        let mut places = vec![(self.victim, VICTIM_KEY), (self.victim, CONTENDED_KEY)];
        for (_, key) in &places {
            self.expect_answer(&format!("PUT {key} first"), &[], 0, None)?;
        }
        for _ in 0..HEALTHY_WRITER_COUNT {
            places.push((self.choose_healthy_host(), CONTENDED_KEY));
        }
        for (index, (host, key)) in places.into_iter().enumerate() {
            self.writers.push(Writer::new(index, host, key, self.stress.rng.one_in(2)));
            self.stress.cluster.wake_in(Duration::ZERO, index as u64);
        }
        Ok(())
    }

    /// Stops at the worst moment, which is short: a proposal of the victim is accepted, and its row
    /// is not sent yet.
    fn run_until_row_is_due(&mut self) -> Result<(), String> {
        let victim = self.victim;
        self.stress.cluster.hosts[victim].hold_effects(Some(|effect, _| writes_object_row(effect)));
        let deadline = self.now().after(ANSWER_TIME);
        while self.stress.cluster.hosts[victim].held_count() == 0 {
            if self.now() > deadline {
                return Err("the victim writes nothing before its fault".to_owned());
            }
            self.step()?;
        }
        Ok(())
    }

    fn begin_fault(&mut self) -> Fault {
        let began = self.now();
        let long_time = Duration::from_millis(self.stress.rng.below(90_000));
        let time = [None, Some(SHORT_FAULT_TIME), Some(long_time)][self.stress.rng.index(3)];
        let is_cut = matches!(self.sickness, Sickness::CutOff | Sickness::Disconnected);
        if is_cut && time == Some(SHORT_FAULT_TIME) && self.writers[LONE_WRITER].is_writing() {
            self.retry = Retry::AwaitsConnections;
        }
        self.sickness.begin(self.stress, self.victim);
        let cluster = &mut self.stress.cluster;
        cluster.hosts[self.victim].hold_effects(None);
        if cluster.hosts[self.victim].is_up() {
            cluster.hosts[self.victim].release_effects(&mut cluster.world);
        }
        let noticed_at = began.after(self.sickness.time_to_notice());
        *self.fault.insert(Fault { began, ends_at: time.map(|time| began.after(time)), noticed_at })
    }

    fn play_step(&mut self, step: &Step) -> Result<(), String> {
        let count = if matches!(step.kind, StepKind::PrepareEach) { TABLE_SIZE } else { 1 };
        let mut responses = Vec::new();
        for turn in 0..count {
            responses.push(self.expect_answer(&step.text, &step.headers, turn, step.status)?);
        }
        for (name, selector) in &step.kept {
            let values = responses.iter().flat_map(|it| request::select_values(it, selector));
            self.variables.set(name, values.collect());
        }
        Ok(())
    }

    /// Sends a request to a healthy host, and demands this status, or else a success, within the
    /// time of its class.
    fn expect_answer(
        &mut self,
        text: &str,
        headers: &[(&str, &str)],
        turn: usize,
        status: Option<u16>,
    ) -> Result<HttpResponse, String> {
        let time = self.stress.cluster.world.true_time();
        let sent = self.variables.build_request(text, headers, turn, time)?;
        let class = if sent.head.peer == OPERATOR {
            RequestClass::BucketChange
        } else {
            let parsed = parse_unchecked(sent.head.clone(), &self.stress.plan.options.config);
            RequestClass::of(parsed.map_err(|error| error.to_string())?.op)
        };
        self.sent_classes.insert(class);
        let host = self.choose_healthy_host();
        let began = self.now();
        let name = format!("`{text:.60}` to host {host} at {began:?}");
        let request = self.stress.send_as_is(host, sent);
        self.stress.sent += 1;
        while self.now().since(began) <= class.time_limit() {
            if let Some(response) = self.responses.remove(&request) {
                let response = response.ok_or_else(|| format!("{name} was broken off"))?;
                request::check_response(&response, status)
                    .map_err(|it| format!("{name} was {it}"))?;
                return Ok(response);
            }
            self.step()?;
        }
        Err(format!("{name} has no answer after {} s", class.time_limit().as_secs()))
    }

    fn run_until(&mut self, until: Instant) -> Result<(), String> {
        while self.now() < until {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        for event in self.stress.cluster.step().ok_or("nothing happens any more")? {
            match event {
                ClientEvent::Wake(CHECK_WAKE) => self.check_progress()?,
                ClientEvent::Wake(writer) => {
                    self.send_for_writer(usize::try_from(writer).expect("an index"))?;
                }
                ClientEvent::Response(request, response) => {
                    match self.writer_requests.remove(&request) {
                        Some(writer) => self.handle_writer_response(writer, response)?,
                        None => drop(self.responses.insert(request, response)),
                    }
                }
                ClientEvent::Exit(host) if host == self.victim => {
                    self.stress.cluster.crash(host, Crash::Kill);
                }
                ClientEvent::Exit(host) => return Err(format!("the healthy host {host} exits")),
            }
        }
        Ok(())
    }

    /// Ends the fault when that is due, and checks the writers.
    fn check_progress(&mut self) -> Result<(), String> {
        self.stress.cluster.wake_in(CHECK_INTERVAL, CHECK_WAKE);
        let now = self.now();
        let Some(fault) = &mut self.fault else { return Ok(()) };
        if fault.ends_at.take_if(|end| *end <= now).is_some() {
            self.sickness.end(self.stress, self.victim)?;
        }
        match self.retry {
            Retry::AwaitsConnections if fault.ends_at.is_none() => {
                if self.stress.check_mesh().is_ok() {
                    self.retry = Retry::DueAt(now.after(RETRY_TIME));
                }
            }
            Retry::DueAt(due) if now > due => {
                return Err("its retry has no result 10 s after the reconnection".to_owned());
            }
            Retry::None | Retry::AwaitsConnections | Retry::DueAt(_) => {}
        }
        let waits_since = self.last_contended_write.max(fault.noticed_at);
        if now < fault.noticed_at.after(CONTENTION_TIME) && now > waits_since.after(ANSWER_TIME) {
            return Err(format!("no writer of the contended key succeeds from {waits_since:?} on"));
        }
        Ok(())
    }

    fn send_for_writer(&mut self, index: usize) -> Result<(), String> {
        let has_ended = self.fault.is_some_and(|fault| match index {
            LONE_WRITER => self.retry == Retry::None,
            _ => self.now() > fault.noticed_at.after(CONTENTION_TIME),
        });
        if has_ended {
            return Ok(());
        }
        let writer = &self.writers[index];
        let (text, headers) = writer.describe_request();
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_str())));
        let time = self.stress.cluster.world.true_time();
        let sent = self.variables.build_request(&text, &headers, 0, time)?;
        self.writer_requests.insert(self.stress.send_as_is(writer.host, sent), index);
        self.stress.sent += 1;
        Ok(())
    }

    fn handle_writer_response(
        &mut self,
        index: usize,
        response: Option<HttpResponse>,
    ) -> Result<(), String> {
        let now = self.now();
        let writer = &mut self.writers[index];
        let has_failed = response.as_ref().is_none_or(|response| response.head.status >= 500);
        match writer.handle_response(response)? {
            Progress::Replaced(base) => {
                if !self.replaced.insert((writer.key, base)) {
                    return Err(format!("two writes of {} have replaced one object", writer.key));
                }
                match index {
                    LONE_WRITER => self.retry = Retry::None,
                    _ => self.last_contended_write = now,
                }
            }
            Progress::Lost if index == LONE_WRITER => {
                if self.fault.is_none_or(|fault| now < fault.noticed_at) {
                    return Err("a writer without a rival has lost a race".to_owned());
                }
                self.retry = Retry::None;
            }
            Progress::Lost | Progress::None => {}
        }
        // The lone writer never rests, so that the fault mostly meets one of its writes.
        let pause_max_ms = match (has_failed, writer.is_writing() || index == LONE_WRITER) {
            (true, _) => 1000,
            (false, true) => 2,
            (false, false) => self.rest_max_ms,
        };
        let pause = Duration::from_millis(1 + self.stress.rng.below(pause_max_ms));
        self.stress.cluster.wake_in(pause, index as u64);
        Ok(())
    }
}
