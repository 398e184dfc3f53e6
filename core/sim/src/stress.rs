//! A run of a whole cluster. First, clients work while faults happen (safety). Then all faults are healed, and the
//! cluster has to converge within a bound (liveness). Finally, all data is checked for consistency.

mod calls;
mod events;
mod health;
mod lifecycle;
mod listed;
mod reshard;
mod start;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

use mews_core::time::Instant;

use crate::{
    agree,
    client::{Client, ClientRequest, texts},
    clients::Clients,
    cluster::Cluster,
    founders::Founders,
    host::{Crash, Happened, Received},
    rebalance,
    rng::Rng,
    sim::key,
    swarm::Plan,
    workload::Report,
};

/// The maximum time until a healed cluster must have converged: two rounds of anti-entropy, which runs every ten
/// minutes, their remaining work, and the time for which its results are remembered.
const CONVERGED_MAX: Duration = Duration::from_secs(60 * 60);

/// After this time, all replicas have been synchronised at least once.
pub(crate) const SYNC: Duration = Duration::from_secs(15 * 60);

/// After this time, a cluster without a fault serves everything again. A hanging connection times out after 15 s of
/// silence and is dialled again within a second. After a long outage, the last failing attempt takes at most 10 s, and
/// the next one follows after at most 30 s, the longest wait. Requests on a hanging connection time out after another
/// 10 s.
const GRACE: Duration = Duration::from_secs(60);

/// How long all hosts are off in the end. After that, monthly jobs are due, and all remains of crashes are old enough
/// to be cleaned up.
const MONTH: Duration = Duration::from_secs(32 * 24 * 3600);

/// Idle machines run for this long, and are then suspended for the time below. Otherwise gossip and empty runs of jobs
/// would be most of a run.
const AWAKE: Duration = Duration::from_secs(2);
const NAP: Duration = Duration::from_secs(18);

/// The maximum time until all requests of clients are answered or given up.
const STUCK: Duration = Duration::from_secs(20 * 60);

/// The maximum number of events in that time. In [`STUCK`], a busy host has some hundred thousand.
const STUCK_STEPS: u64 = 1_000_000;

/// Wake-ups with numbers from here on are not for clients.
pub(crate) const NEMESIS: u64 = 1 << 32;

/// The state of a cluster run: the hosts, the clients and the injected faults.
pub struct Stress {
    pub cluster: Cluster,
    /// The clients of objects.
    pub clients: Clients,
    /// The clients that create and delete buckets.
    pub founders: Founders,
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    client: Client,
    /// The host of each request in flight.
    pub(crate) routes: BTreeMap<u64, usize>,
    /// Hosts with a role, which clients use.
    pub(crate) members: Vec<usize>,
    /// Clients without a request.
    idle: Vec<u64>,
    sent: u64,
    next: u64,
    /// Whether no more faults may happen.
    pub(crate) calm: bool,
    /// Whether a disk was lost or damaged since all replicas were last complete.
    pub(crate) damaged: bool,
    /// Whether a disaster is in progress.
    pub(crate) struck: bool,
    /// Hosts that clients do not use.
    pub(crate) avoided: Vec<usize>,
    /// Whether a claim of health has been checked since the last fault.
    is_health_checked: bool,
    /// The next time at which idle machines are suspended.
    nap_at: Instant,
}

pub fn run(seed: u64, plan: &Plan) -> Report {
    let mut stress = Stress::new(seed, plan.clone());
    let done = match plan.script {
        Some(play) => stress.found().and_then(|()| play(&mut stress)),
        None if plan.fill > 0 => rebalance::run(&mut stress),
        None => stress.all(),
    };
    if let Err(error) = done {
        stress.clients.wrong.push(error);
    }
    stress.clients.finish();
    let world = &mut stress.cluster.world;
    stress.clients.wrong.append(&mut world.wrong);
    world.met.unavailable = stress.clients.unavailable;
    Report {
        seed,
        ops: stress.sent,
        met: world.met,
        hash: world.trace.hash(),
        wrong: stress.clients.wrong,
        text: world.trace.text().to_vec(),
    }
}

impl Stress {
    /// The machines of a plan, switched off.
    pub fn new(seed: u64, plan: Plan) -> Self {
        let mut rng = Rng::new(seed ^ 0x0073_746f_726d);
        let mut plan = plan;
        if plan.reports() {
            plan.options.config.webhooks = vec!["sim".to_owned()];
        }
        // Disasters may permanently remove the only relays, and the previous release has none.
        plan.weather.has_nat &=
            plan.disasters.is_empty() && plan.options.level == mews_core::level::Level::CURRENT;
        let mut clients = Clients::new(plan.habits.clone(), rng.child());
        let block = plan.habits.block;
        let founders = Founders::new(Rng::new(seed ^ 0x666f_756e), 3 * block);
        // A read asks half of an even number of copies. The other half may lack what these agree on.
        clients.history.flickers = plan.replication.is_multiple_of(2);
        clients.history.degraded = plan.is_degraded();
        let mut zones = plan.zones.clone();
        zones.extend((0..plan.spare).map(|spare| spare % 3));
        Self {
            cluster: Cluster::new(seed, &zones, plan.weather.clone(), &plan.options),
            clients,
            founders,
            client: Client::new(&key(), rng.seed()),
            members: (0..plan.zones.len()).collect(),
            idle: (0..plan.clients + plan.founders).collect(),
            plan,
            rng,
            routes: BTreeMap::new(),
            sent: 0,
            next: 0,
            calm: true,
            damaged: false,
            struck: false,
            avoided: Vec::new(),
            is_health_checked: false,
            nap_at: Instant(0),
        }
    }

    fn all(&mut self) -> Result<(), String> {
        self.found()?;
        self.work()?;
        self.count_moves();
        self.heal()?;
        self.await_health()?;
        self.empty_doubtful_hosts()?;
        self.converge()?;
        self.await_level()?;
        self.read_all()?;
        self.read_listed_versions()?;
        self.events()?;
        self.disasters()?;
        if self.plan.night {
            self.night()?;
        }
        self.clients.wrong.extend(self.founders.wrong());
        Ok(())
    }

    /// Lets time pass until a condition holds.
    pub(crate) fn until(
        &mut self,
        what: &str,
        wait: Duration,
        every: Duration,
        so: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let end = self.cluster.world.now.after(wait);
        loop {
            let Err(why) = so(self) else { return Ok(()) };
            let now = self.cluster.world.now;
            if now >= end {
                return Err(format!("{what} within {} s: {why}", wait.as_secs()));
            }
            self.pass(now.after(every))?;
        }
    }

    /// Handles all events up to this time.
    pub(crate) fn pass(&mut self, until: Instant) -> Result<(), String> {
        while self.cluster.next_at().is_some_and(|at| at <= until) {
            self.step()?;
            self.nap(until);
        }
        self.cluster.world.now = self.cluster.world.now.max(until);
        Ok(())
    }

    /// Suspends the machines for a while if all are idle. Only in runs with disasters, which wait for hours: faults
    /// that other runs find need the timing of running machines.
    fn nap(&mut self, until: Instant) {
        let now = self.cluster.world.now;
        let waits = !self.plan.disasters.is_empty() && self.waiting() == 0;
        if waits && now >= self.nap_at && self.cluster.is_idle() {
            self.cluster.skip(NAP.min(until.since(now)));
            self.nap_at = self.cluster.world.now.after(AWAKE);
        }
    }

    pub(crate) fn step(&mut self) -> Result<(), String> {
        let happened = self.cluster.step().ok_or("nothing happens any more")?;
        for happened in happened {
            match happened {
                Happened::Wake(number) if number >= NEMESIS => self.trouble(number)?,
                Happened::Wake(client) => self.ask(client),
                Happened::Answered(request, received) => self.answered(request, received),
            }
        }
        self.clients.wrong.append(&mut self.cluster.world.wrong);
        if self.clients.wrong.len() > 20 {
            return Err("too much is wrong to go on".to_owned());
        }
        Ok(())
    }

    /// Clients work while faults happen.
    fn work(&mut self) -> Result<(), String> {
        let rest = self.fill_until_move()?;
        self.calm = self.plan.fault_every.is_zero();
        self.request(rest);
        self.next_trouble();
        self.serve_all()
    }

    /// Lets clients send this many more requests.
    pub(crate) fn request(&mut self, more: u64) {
        self.plan.ops += more;
        for client in std::mem::take(&mut self.idle) {
            self.pause(client);
        }
    }

    /// Lets time pass until all requests are sent and answered.
    pub(crate) fn serve_all(&mut self) -> Result<(), String> {
        self.serve(|stress| stress.sent >= stress.plan.ops && stress.waiting() == 0)
    }

    /// Lets time pass until this many more requests are sent.
    pub(crate) fn serve_some(&mut self, more: u64) -> Result<(), String> {
        let enough = self.plan.ops.min(self.sent + more);
        self.serve(|stress| stress.sent >= enough)
    }

    /// The number of requests sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    pub(crate) fn serve(&mut self, enough: impl Fn(&Self) -> bool) -> Result<(), String> {
        let mut last = (self.cluster.world.now, 0, 0);
        let mut steps = 0;
        while !enough(self) {
            self.step()?;
            steps += 1;
            let now = self.cluster.world.now;
            if (self.sent, self.waiting()) != (last.1, last.2) {
                last = (now, self.sent, self.waiting());
                steps = 0;
            } else if now.since(last.0) > STUCK || steps > STUCK_STEPS {
                return Err(self.stuck());
            }
        }
        Ok(())
    }

    fn waiting(&self) -> usize {
        self.clients.waiting() + self.founders.waiting()
    }

    fn stuck(&self) -> String {
        let hosts = self.cluster.hosts.iter();
        let waiting: Vec<String> = hosts
            .map(|host| format!("host {}: {}", host.number, host.waiting().join(", ")))
            .collect();
        let what = if self.waiting() > 0 {
            "requests are never answered"
        } else {
            "clients find no host to send requests to"
        };
        format!("{what}; {}", waiting.join("; "))
    }

    fn pause(&mut self, client: u64) {
        let most = u64::try_from(self.plan.pause.as_micros()).unwrap_or(0);
        let wait = Duration::from_micros(self.rng.below(most + 1));
        self.cluster.wake_in(wait, client);
    }

    fn ask(&mut self, client: u64) {
        if self.sent >= self.plan.ops {
            return self.idle.push(client);
        }
        let Some(host) = self.route(client) else {
            // All hosts are down: the client retries.
            return self.cluster.wake_in(Duration::from_millis(100), client);
        };
        let founds = client >= self.plan.clients;
        let ask = if founds { self.founders.ask() } else { self.clients.next(client) };
        if !founds && self.clients.choose_twin(&ask) {
            let mut others = self.open_to_clients();
            others.retain(|other| *other != host);
            let other = if others.is_empty() { host } else { self.rng.pick(&others) };
            self.send_for_client(client, other, ask.clone());
        }
        self.send_for_client(client, host, ask);
    }

    fn send_for_client(&mut self, client: u64, host: usize, ask: ClientRequest) {
        let founds = client >= self.plan.clients;
        let request = self.send(host, &ask);
        let hindered = !self.calm || self.struck || self.cluster.net.weather.reset_every > 0;
        let hindered = hindered || self.may_move(founds);
        if founds {
            self.founders.sent(request, client, ask, hindered);
        } else {
            self.clients.sent(request, client, ask, hindered);
        }
        self.sent += 1;
        if self.rng.one_in(self.plan.slow_every) {
            self.cluster.hosts[host].read_slowly(request);
        }
        if self.rng.one_in(self.plan.leave_every) {
            let wait = Duration::from_micros(self.rng.below(80_000));
            self.cluster.leave_in(host, request, wait);
            self.may_leave(request);
        }
    }

    /// Hosts that clients may send requests to.
    pub(crate) fn open_to_clients(&self) -> Vec<usize> {
        let serves =
            |host: &usize| self.cluster.hosts[*host].is_up() && !self.avoided.contains(host);
        self.members.iter().copied().filter(serves).collect()
    }

    /// Usually the same host for a client, sometimes another.
    fn route(&mut self, client: u64) -> Option<usize> {
        let up = self.open_to_clients();
        if up.is_empty() {
            return None;
        }
        let own = self.members[usize::try_from(client).unwrap_or(0) % self.members.len()];
        let strays = self.rng.one_in(4) || !up.contains(&own);
        Some(if strays { self.rng.pick(&up) } else { own })
    }

    /// An aborted response to this request is no error.
    pub(crate) fn may_leave(&mut self, request: u64) {
        self.clients.may_leave(request);
        self.founders.may_leave(request);
    }

    pub(crate) fn send(&mut self, host: usize, ask: &ClientRequest) -> u64 {
        let request = self.next;
        let sent = self.client.request(request, ask, self.cluster.world.true_time());
        self.next += 1;
        self.routes.insert(request, host);
        self.cluster.send(host, request, sent);
        request
    }

    fn answered(&mut self, request: u64, received: Option<Received>) {
        self.routes.remove(&request);
        if let Some((client, told)) = self.founders.answered(request, &received) {
            self.clients
                .wrong
                .extend(told.err().map(|wrong| format!("request {request}: {wrong}")));
            self.pause(client);
        } else if let Some(client) = self.clients.answered(request, received)
            && !self.clients.is_waiting(client)
        {
            self.pause(client);
        }
    }

    pub(crate) fn heal(&mut self) -> Result<(), String> {
        self.calm = true;
        self.cluster.net.heal(&mut self.cluster.world);
        self.cluster.net.weather.reset_every = 0;
        self.upgrade_remaining_hosts();
        for host in 0..self.cluster.hosts.len() {
            self.cluster.hosts[host].set_slow(1);
            self.cluster.hosts[host].set_skew(0);
            self.cluster.hosts[host].disk().mem.kill();
            if !self.cluster.hosts[host].is_up() {
                self.boot(host)?;
            }
        }
        self.watch_health_until(self.cluster.world.now.after(GRACE))?;
        self.settle_members()?;
        self.finish_moves()?;
        // Earlier writes are over by now, except for remains on which the replicas disagree.
        self.read_all()?;
        self.abort_uploads()
    }

    /// Reads the members from the current layout: of two layouts applied during a partition, only one has won.
    pub(crate) fn settle_members(&mut self) -> Result<(), String> {
        let newest = self.cluster.change_layout(0, |history| {
            history.current().cloned().ok_or_else(|| "there is no layout".to_owned())
        })?;
        let hosts = self.cluster.hosts.iter();
        let hosts = hosts.filter(|host| newest.roles.contains_key(&host.node));
        self.members = hosts.map(|host| host.number).collect();
        Ok(())
    }

    /// Aborts uploads that clients have left open, as a lifecycle rule would, because replaced parts are only dropped
    /// then. An upload that was never acknowledged may be on one replica only. Until it has spread, readers of the
    /// others do not find it.
    pub(crate) fn abort_uploads(&mut self) -> Result<(), String> {
        let mut left = Vec::new();
        for _ in 0..3 {
            let listing = self.call(self.members[0], &ClientRequest::Uploads)?;
            let listing = String::from_utf8_lossy(&listing.body).into_owned();
            let mut missed = Vec::new();
            for (key, id) in texts(&listing, "Key").into_iter().zip(texts(&listing, "UploadId")) {
                let host = self.rng.pick(&self.members);
                let answer =
                    self.call(host, &ClientRequest::Abort(key.to_owned(), id.to_owned()))?;
                if answer.head.status != 204 {
                    missed.push(format!("{id} of {key} ({})", answer.head.status));
                }
            }
            if missed.is_empty() {
                self.clients.forget_uploads();
                return Ok(());
            }
            left = missed;
            let now = self.cluster.world.now;
            self.pass(now.after(SYNC))?;
        }
        Err(format!("uploads are listed and cannot be aborted: {}", left.join(", ")))
    }

    /// Starts a host. If a planned fault of its disk prevents that, tries again.
    pub(crate) fn boot(&mut self, host: usize) -> Result<(), String> {
        let booted = self.cluster.boot(host).or_else(|error| {
            if !error.contains("injected failure") {
                return Err(error);
            }
            self.cluster.hosts[host].disk().mem.kill();
            self.cluster.boot(host)
        });
        booted.map_err(|error| format!("host {host} does not start again: {error}"))
    }

    pub(crate) fn converge(&mut self) -> Result<(), String> {
        let every = Duration::from_secs(10);
        let converged =
            self.until("a healed cluster did not converge", CONVERGED_MAX, every, |stress| {
                if agree::is_at_work(&stress.cluster) {
                    return Err("there is work left".to_owned());
                }
                let differences = agree::differences(&stress.cluster);
                if differences.is_empty() { Ok(()) } else { Err("replicas differ".to_owned()) }
            });
        if let Err(why) = converged {
            return Err(format!("{why}: {}", agree::differences(&self.cluster).join("; ")));
        }
        // All replicas are equal, so unanswered writes have either left nothing, or have permanently taken effect.
        self.clients.history.converged();
        self.founders.settled();
        Ok(())
    }

    /// All hosts are off for a month. After that, everything on them must be consistent.
    fn night(&mut self) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            let how = if self.rng.one_in(2) { Crash::Kill } else { Crash::Power };
            self.cluster.crash(host, how);
        }
        self.cluster.stay_down(MONTH);
        for host in 0..self.cluster.hosts.len() {
            self.boot(host)?;
        }
        self.confirm_clock()?;
        // The search for orphaned files begins five minutes after a start, and that for references without data
        // earlier.
        let now = self.cluster.world.now;
        self.pass(now.after(Duration::from_secs(400)))?;
        self.await_expiry()?;
        self.converge()?;
        self.clients.wrong.extend(agree::at_rest(&self.cluster));
        self.read_listed_versions()?;
        self.read_all()
    }

    /// Reads every key and a listing from every host with a role.
    pub(crate) fn read_all(&mut self) -> Result<(), String> {
        for ask in self.clients.looks() {
            let host = self.rng.pick(&self.members);
            let began = self.clients.history.tick();
            let received = self.call(host, &ask)?;
            self.clients.look(ask, began, &received);
        }
        for ask in self.founders.looks() {
            let host = self.rng.pick(&self.members);
            let request = self.send(host, &ask);
            self.founders.sent(request, 0, ask.clone(), false);
            let received = self.answer(host, request, &ask)?;
            let told = self.founders.answered(request, &Some(received));
            self.clients.wrong.extend(told.and_then(|(_, told)| told.err()));
        }
        Ok(())
    }
}
