//! A run of a single machine: concurrent clients use a few keys, and the machine crashes now and
//! then. Every answer is checked against the model. In the end, the data on the disks is checked
//! for consistency.

mod failing_disks;

use std::time::Duration;

use failing_disks::{FailingDisks, WAKE_END_OUTAGE};

use crate::{
    client::ClientRequest,
    clients::{COPY_SOURCES, Clients, Workload},
    disk_faults::DiskFaultChoice,
    host::{ClientEvent, Crash, HostOptions, HttpResponse},
    rng::Rng,
    sim::{LONG_DOWNTIME, SingleNodeSim},
    world::RunStats,
};

/// The setup of a run; see `testdata/scenarios`.
#[derive(Clone, Debug)]
pub struct SingleNodeScenario {
    /// The configuration of the machine.
    pub options: HostOptions,
    /// The total number of requests.
    pub ops: u64,
    /// The number of clients.
    pub clients: u64,
    /// The number of shared keys.
    pub keys: u64,
    /// The average number of events between crashes; 0 for none.
    pub crash_every: u64,
    /// One client in this many disconnects before its answer; 0 for none.
    pub disconnect_every: u64,
    /// One client in this many reads its answer slowly; 0 for none.
    pub slow_every: u64,
    /// One object in this many shares its blocks with others; 0 for none.
    pub repeat_every: u64,
    /// The number of distinct contents among the objects that share blocks.
    pub pool_size: u64,
    /// The length of the longest object, in blocks.
    pub blocks_max: u64,
    /// Whether clients use all operations.
    pub all_operations: bool,
    /// The maximum lead of the wall clock after a start, in milliseconds.
    pub skew_ms: u64,
    pub disk_faults: DiskFaultChoice,
}

impl Default for SingleNodeScenario {
    fn default() -> Self {
        Self {
            options: HostOptions::default(),
            ops: 150,
            clients: 5,
            keys: 5,
            crash_every: 400,
            disconnect_every: 12,
            slow_every: 8,
            repeat_every: 6,
            pool_size: 1,
            blocks_max: 8,
            all_operations: true,
            skew_ms: 5_000,
            disk_faults: DiskFaultChoice::None,
        }
    }
}

impl SingleNodeScenario {
    /// The parameters of the workload.
    pub fn workload(&self) -> Workload {
        Workload {
            keys: self.keys,
            repeat_every: self.repeat_every,
            pool_size: self.pool_size,
            blocks_max: self.blocks_max,
            small_only: false,
            all_operations: self.all_operations,
            conditional: false,
            tags: false,
            versions: false,
            null_versions: false,
            deletes_current_versions: false,
            legal_holds: false,
            lifecycle: false,
            duplicate_every: 0,
            uses_counter: false,
            events: false,
            block_size: u64::from(self.options.config.block_size),
            inline_max: u64::from(self.options.config.inline_max),
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct RunReport {
    pub seed: u64,
    /// The number of requests sent.
    pub ops: u64,
    /// Statistics of events and faults.
    pub stats: RunStats,
    pub trace_hash: String,
    /// All errors; empty if the run has passed.
    pub errors: Vec<String>,
    /// The trace, if it was kept.
    pub trace_lines: Vec<String>,
}

impl RunReport {
    /// The report of a run that could not start.
    pub fn failed(seed: u64, error: String) -> Self {
        let stats = RunStats::default();
        let errors = vec![error];
        Self { seed, ops: 0, stats, trace_hash: String::new(), errors, trace_lines: Vec::new() }
    }
}

struct SingleNodeRun {
    sim: SingleNodeSim,
    scenario: SingleNodeScenario,
    rng: Rng,
    clients: Clients,
    disks: FailingDisks,
    sent: u64,
    crash_at: u64,
}

pub fn run(seed: u64, scenario: &SingleNodeScenario) -> RunReport {
    let mut rng = Rng::new(seed ^ 0x5e5e);
    let disks = FailingDisks::new(seed, scenario.disk_faults.list_faults(seed));
    let mut options = scenario.options.clone();
    if !disks.faults.is_empty() {
        options.has_failing_disks = true;
        options.data_dirs = Some(if seed.is_multiple_of(2) { 1 } else { 2 });
        options.enable_snapshots();
        // Its checks need a node without queued work.
        options.config.tuning.snapshot_hold = Duration::ZERO;
    }
    match SingleNodeSim::new(seed, options) {
        Ok(sim) => {
            let mut run = SingleNodeRun {
                sim,
                scenario: scenario.clone(),
                clients: Clients::new(scenario.workload(), rng.child()),
                rng,
                disks,
                sent: 0,
                crash_at: u64::MAX,
            };
            let done = run.run_all_phases();
            run.clients.errors.append(&mut run.sim.cluster.world.errors);
            run.clients.errors.extend(done.err());
            run.clients.check_timeline();
            RunReport {
                seed,
                ops: run.sent,
                stats: run.sim.cluster.world.stats,
                trace_hash: run.sim.cluster.world.trace.hash(),
                errors: run.clients.errors,
                trace_lines: run.sim.cluster.world.trace.text().to_vec(),
            }
        }
        Err(error) => RunReport::failed(seed, error),
    }
}

impl SingleNodeRun {
    fn run_all_phases(&mut self) -> Result<(), String> {
        for (key, content) in COPY_SOURCES {
            let s3_op = ClientRequest::Put(key.to_owned(), content);
            let request = self.sim.send(&s3_op);
            self.clients.record_request(request, 0, s3_op, false);
            let response = self.sim.wait_for_response(request);
            self.clients.handle_response(request, response);
        }
        for client in 0..self.scenario.clients {
            self.schedule_client(client);
        }
        self.schedule_crash();
        while self.sent < self.scenario.ops || self.clients.pending_count() > 0 {
            if self.sim.event_count() >= self.crash_at && self.sent < self.scenario.ops {
                self.crash()?;
            }
            let Some(happened) = self.sim.cluster.step() else {
                return Err("nothing happens any more".to_owned());
            };
            for happened in happened {
                match happened {
                    ClientEvent::Wake(WAKE_END_OUTAGE) => self.end_outage(),
                    ClientEvent::Wake(client) => self.send_next_request(client),
                    ClientEvent::Exit(_) => self.handle_exit()?,
                    ClientEvent::Response(request, response) => {
                        self.handle_response(request, response)
                    }
                }
            }
            if self.clients.errors.len() > 20 {
                return Err("too much is wrong to go on".to_owned());
            }
        }
        self.end_outage();
        self.run_final_checks()?;
        self.damage_and_heal()
    }

    fn schedule_client(&mut self, client: u64) {
        let wait = Duration::from_micros(self.rng.below(30_000));
        self.sim.cluster.wake_in(wait, client);
    }

    fn schedule_crash(&mut self) {
        let every = self.scenario.crash_every;
        self.crash_at = match every {
            0 => u64::MAX,
            every => self.sim.event_count() + 1 + self.rng.below(2 * every),
        };
    }

    /// Crashes before or during the next event, and restarts.
    fn crash(&mut self) -> Result<(), String> {
        let how = if self.rng.below(3) == 0 { Crash::Kill } else { Crash::Power };
        self.clients.allow_all_to_break();
        if self.rng.below(2) == 0 {
            let disk_image = self.sim.host().disk_image();
            let disk = self.sim.host().disk();
            disk_image.stop_at(disk_image.steps() + self.rng.below(30));
            disk.mem.fail_at_step(disk.mem.steps() + self.rng.below(8), true);
            // No client receives answers after the power failure.
            if let Some(happened) = self.sim.cluster.step() {
                for happened in happened {
                    match happened {
                        ClientEvent::Wake(WAKE_END_OUTAGE) => self.end_outage(),
                        ClientEvent::Wake(client) => self.schedule_client(client),
                        ClientEvent::Exit(_) => {}
                        ClientEvent::Response(request, _) => self.handle_response(request, None),
                    }
                }
            }
        }
        self.sim.cluster.crash(0, how);
        self.clients.timeline.record_crash();
        let ahead = self.rng.below(self.scenario.skew_ms + 1);
        self.sim.cluster.hosts[0].set_skew(i64::try_from(ahead).unwrap_or(0));
        let down = Duration::from_millis(self.rng.below(3_000));
        self.sim.cluster.stay_down(if self.rng.below(8) == 0 { LONG_DOWNTIME } else { down });
        self.schedule_crash();
        self.boot()
    }

    fn send_next_request(&mut self, client: u64) {
        if self.sent >= self.scenario.ops {
            return;
        }
        let may_get_503 = self.fail_disks_at_random();
        let s3_op = self.clients.choose_request(client);
        let request = self.sim.send(&s3_op);
        self.clients.record_request(request, client, s3_op, may_get_503);
        self.sent += 1;
        if self.rng.one_in(self.scenario.slow_every) {
            self.sim.cluster.hosts[0].read_slowly(request);
        }
        if self.rng.one_in(self.scenario.disconnect_every) {
            let wait = Duration::from_micros(self.rng.below(40_000));
            self.sim.cluster.disconnect_in(0, request, wait);
            self.clients.allow_to_break(request);
        }
    }

    fn handle_response(&mut self, request: u64, response: Option<HttpResponse>) {
        if let Some(client) = self.clients.handle_response(request, response) {
            self.schedule_client(client);
        }
    }

    /// A last crash, an idle time, and a check of everything.
    fn run_final_checks(&mut self) -> Result<(), String> {
        let how = if self.rng.below(2) == 0 { Crash::Kill } else { Crash::Power };
        self.clients.timeline.record_crash();
        let started = self.sim.crash_and_boot(how);
        started.map_err(|error| format!("it does not start again: {error}"))?;
        self.read_all()?;
        self.sim.run_until_idle()?;
        self.clients.errors.extend(self.sim.check_consistency());
        self.read_all()
    }

    fn read_all(&mut self) -> Result<(), String> {
        for s3_op in self.clients.list_final_reads() {
            let began = self.clients.timeline.tick();
            let response = self.sim.call(&s3_op).ok_or("the node does not answer")?;
            self.clients.check_final_read(s3_op, began, &response);
        }
        Ok(())
    }
}
