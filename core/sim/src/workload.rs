//! A run of a single machine: concurrent clients use a few keys, and the machine crashes now and then. Every answer is
//! checked against the model. In the end, the data on the disks is checked for consistency.

use std::time::Duration;

use crate::{
    client::ClientRequest,
    clients::{Clients, Habits, SOURCES},
    host::{Crash, Happened, Options, Received},
    rng::Rng,
    sim::{NIGHT, Sim},
    world::Met,
};

/// The setup of a run; see `testdata/scenarios`.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The configuration of the machine.
    pub options: Options,
    /// The total number of requests.
    pub ops: u64,
    /// The number of clients.
    pub clients: u64,
    /// The number of shared keys.
    pub keys: u64,
    /// The average number of events between crashes; 0 for none.
    pub crash_every: u64,
    /// One client in this many disconnects before its answer; 0 for none.
    pub leave_every: u64,
    /// One client in this many reads its answer slowly; 0 for none.
    pub slow_every: u64,
    /// One object in this many shares its blocks with others; 0 for none.
    pub repeat_every: u64,
    /// The number of distinct contents among the objects that share blocks.
    pub pool: u64,
    /// The length of the longest object, in blocks.
    pub blocks_max: u64,
    /// Whether clients use all operations.
    pub all: bool,
    /// The maximum lead of the wall clock after a start, in milliseconds.
    pub skew: u64,
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            options: Options::default(),
            ops: 150,
            clients: 5,
            keys: 5,
            crash_every: 400,
            leave_every: 12,
            slow_every: 8,
            repeat_every: 6,
            pool: 1,
            blocks_max: 8,
            all: true,
            skew: 5_000,
        }
    }
}

impl Scenario {
    /// The parameters of the workload.
    pub fn habits(&self) -> Habits {
        Habits {
            keys: self.keys,
            repeat_every: self.repeat_every,
            pool: self.pool,
            blocks_max: self.blocks_max,
            small_only: false,
            all: self.all,
            conditional: false,
            tags: false,
            versions: false,
            null_versions: false,
            holds: false,
            lifecycle: false,
            twice_every: 0,
            counts: false,
            events: false,
            block: u64::from(self.options.config.block_size),
            inline: u64::from(self.options.config.inline_max),
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub seed: u64,
    /// The number of requests sent.
    pub ops: u64,
    /// Statistics of events and faults.
    pub met: Met,
    pub hash: String,
    /// All errors; empty if the run has passed.
    pub wrong: Vec<String>,
    /// The trace, if it was kept.
    pub text: Vec<String>,
}

impl Report {
    /// The report of a run that could not start.
    pub fn failed(seed: u64, error: String) -> Self {
        let (met, wrong) = (Met::default(), vec![error]);
        Self { seed, ops: 0, met, hash: String::new(), wrong, text: Vec::new() }
    }
}

struct Run {
    sim: Sim,
    scenario: Scenario,
    rng: Rng,
    clients: Clients,
    sent: u64,
    crash_at: u64,
}

pub fn run(seed: u64, scenario: &Scenario) -> Report {
    let mut rng = Rng::new(seed ^ 0x5e5e);
    match Sim::new(seed, scenario.options.clone()) {
        Ok(sim) => {
            let mut run = Run {
                sim,
                scenario: scenario.clone(),
                clients: Clients::new(scenario.habits(), rng.child()),
                rng,
                sent: 0,
                crash_at: u64::MAX,
            };
            if let Err(error) = run.all() {
                run.clients.wrong.push(error);
            }
            run.clients.finish();
            Report {
                seed,
                ops: run.sent,
                met: run.sim.cluster.world.met,
                hash: run.sim.cluster.world.trace.hash(),
                wrong: run.clients.wrong,
                text: run.sim.cluster.world.trace.text().to_vec(),
            }
        }
        Err(error) => Report::failed(seed, error),
    }
}

impl Run {
    fn all(&mut self) -> Result<(), String> {
        for (key, content) in SOURCES {
            let ask = ClientRequest::Put(key.to_owned(), content);
            let request = self.sim.send(&ask);
            self.clients.sent(request, 0, ask, false);
            let received = self.sim.answer(request);
            self.clients.answered(request, received);
        }
        for client in 0..self.scenario.clients {
            self.pause(client);
        }
        self.next_crash();
        while self.sent < self.scenario.ops || self.clients.waiting() > 0 {
            if self.sim.handled() >= self.crash_at && self.sent < self.scenario.ops {
                self.crash()?;
            }
            let Some(happened) = self.sim.cluster.step() else {
                return Err("nothing happens any more".to_owned());
            };
            for happened in happened {
                match happened {
                    Happened::Wake(client) => self.ask(client),
                    Happened::Answered(request, received) => self.answered(request, received),
                }
            }
            if self.clients.wrong.len() > 20 {
                return Err("too much is wrong to go on".to_owned());
            }
        }
        self.end()
    }

    fn pause(&mut self, client: u64) {
        let wait = Duration::from_micros(self.rng.below(30_000));
        self.sim.cluster.wake_in(wait, client);
    }

    fn next_crash(&mut self) {
        let every = self.scenario.crash_every;
        self.crash_at = match every {
            0 => u64::MAX,
            every => self.sim.handled() + 1 + self.rng.below(2 * every),
        };
    }

    /// Crashes before or during the next event, and restarts.
    fn crash(&mut self) -> Result<(), String> {
        let how = if self.rng.below(3) == 0 { Crash::Kill } else { Crash::Power };
        self.clients.disturb();
        if self.rng.below(2) == 0 {
            let (disk_image, disk) = (self.sim.host().disk_image(), self.sim.host().disk());
            disk_image.stop_at(disk_image.steps() + self.rng.below(30));
            disk.mem.fail_at(disk.mem.steps() + self.rng.below(8), true);
            // No client receives answers after the power failure.
            if let Some(happened) = self.sim.cluster.step() {
                for happened in happened {
                    match happened {
                        Happened::Wake(client) => self.pause(client),
                        Happened::Answered(request, _) => self.answered(request, None),
                    }
                }
            }
        }
        self.sim.cluster.crash(0, how);
        self.clients.history.crashed();
        let ahead = self.rng.below(self.scenario.skew + 1);
        self.sim.cluster.hosts[0].set_skew(i64::try_from(ahead).unwrap_or(0));
        let down = Duration::from_millis(self.rng.below(3_000));
        self.sim.cluster.stay_down(if self.rng.below(8) == 0 { NIGHT } else { down });
        self.next_crash();
        let started = self.sim.boot();
        started.map_err(|error| format!("it does not start again: {error}"))
    }

    fn ask(&mut self, client: u64) {
        if self.sent >= self.scenario.ops {
            return;
        }
        let ask = self.clients.next(client);
        let request = self.sim.send(&ask);
        self.clients.sent(request, client, ask, false);
        self.sent += 1;
        if self.rng.one_in(self.scenario.slow_every) {
            self.sim.cluster.hosts[0].read_slowly(request);
        }
        if self.rng.one_in(self.scenario.leave_every) {
            let wait = Duration::from_micros(self.rng.below(40_000));
            self.sim.cluster.leave_in(0, request, wait);
            self.clients.may_leave(request);
        }
    }

    fn answered(&mut self, request: u64, received: Option<Received>) {
        if let Some(client) = self.clients.answered(request, received) {
            self.pause(client);
        }
    }

    /// A last crash, an idle time, and a check of everything.
    fn end(&mut self) -> Result<(), String> {
        let how = if self.rng.below(2) == 0 { Crash::Kill } else { Crash::Power };
        self.clients.history.crashed();
        let started = self.sim.crash_and_boot(how);
        started.map_err(|error| format!("it does not start again: {error}"))?;
        self.read_all()?;
        self.sim.rest()?;
        self.clients.wrong.extend(self.sim.check());
        self.read_all()
    }

    fn read_all(&mut self) -> Result<(), String> {
        for ask in self.clients.looks() {
            let began = self.clients.history.tick();
            let received = self.sim.call(&ask).ok_or("the node does not answer")?;
            self.clients.look(ask, began, &received);
        }
        Ok(())
    }
}
