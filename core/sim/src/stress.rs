//! A run of a whole cluster. First, clients work while faults happen (safety). Then all faults are
//! healed, and the cluster has to converge within a bound (liveness). Finally, all data is checked
//! for consistency.

mod abandoned_uploads;
pub(crate) mod aimed;
mod bad_starts;
mod calls;
mod claims;
mod encryption;
mod ending;
mod events;
pub(crate) mod failing_disks;
mod healing;
mod health;
pub(crate) mod holds;
mod lifecycle;
mod listed;
mod reshard;
mod rotten_listings;
mod serving;
mod start;
mod trash;
mod unclaimed;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

pub(crate) use calls::Refused;
use failing_disks::FailingDisks;
use mews_core::time::Instant;

use crate::{
    bucket_clients::BucketClients,
    client::SigningClient,
    clients::Clients,
    cluster::Cluster,
    database::Engine,
    disaster::Disaster,
    host::{ClientEvent, FailedStart},
    operator, rebalance,
    rng::Rng,
    sim::access_key,
    swarm::RunPlan,
    workload::RunReport,
};

/// The maximum time until a healed cluster must have converged: two rounds of anti-entropy, which
/// runs every ten minutes, their remaining work, and the time for which its results are remembered.
const CONVERGE_TIMEOUT: Duration = Duration::from_hours(1);

/// After this time, all replicas have been synchronised at least once.
pub(crate) const SYNC_TIME: Duration = Duration::from_mins(15);

/// After this time, a cluster without a fault serves everything again. A hanging connection times
/// out after 15 s of silence and is dialled again within a second. After a long outage, the last
/// failing attempt takes at most 10 s, and the next one follows after at most 30 s, the longest
/// wait. Requests on a hanging connection time out after another 10 s.
const RECOVERY_TIME: Duration = Duration::from_mins(1);

/// How long all hosts are off in the end. After that, monthly jobs are due, and all remains of
/// crashes are old enough to be cleaned up.
pub(crate) const MONTH: Duration = Duration::from_hours(32 * 24);

/// Idle machines run for this long, and are then suspended for the time below. Otherwise gossip and
/// empty runs of jobs would be most of a run.
const AWAKE_TIME: Duration = Duration::from_secs(2);
const SUSPEND_TIME: Duration = Duration::from_secs(18);

/// With [`RunPlan::sleeps_long`], a suspension takes the rest of the wait divided by this number.
/// The machines still wake often before its end, so work of several runs of jobs gets done.
const LONG_SLEEP_DIVISOR: u32 = 3;

/// Wake-ups with numbers from here on are not for clients.
pub(crate) const NEMESIS_WAKE: u64 = 1 << 32;

/// The state of a cluster run: the hosts, the clients and the injected faults.
pub struct Stress {
    pub cluster: Cluster,
    /// The clients of objects.
    pub clients: Clients,
    /// The clients that create and delete buckets.
    pub bucket_clients: BucketClients,
    pub(crate) plan: RunPlan,
    pub(crate) rng: Rng,
    disks: FailingDisks,
    aimed: aimed::AimedClients,
    client: SigningClient,
    /// The host of each request in flight.
    pub(crate) request_hosts: BTreeMap<u64, usize>,
    /// Hosts with a role, which clients use.
    pub(crate) members: Vec<usize>,
    /// Clients without a request.
    idle_clients: Vec<u64>,
    pub(crate) sent: u64,
    next_request: u64,
    /// Whether no more faults may happen.
    pub(crate) faults_stopped: bool,
    /// Whether a disk was lost or damaged since all replicas were last complete.
    pub(crate) has_lost_copy: bool,
    /// Whether a disaster is in progress.
    pub(crate) in_disaster: bool,
    /// Hosts that clients do not use.
    pub(crate) avoided_hosts: Vec<usize>,
    /// Whether a claim of health has been checked since the last fault.
    is_health_checked: bool,
    /// Whether the run waits for holds, so that idle machines may be suspended.
    pub(crate) waits_for_days: bool,
    /// The next time at which idle machines are suspended.
    suspend_at: Instant,
}

pub fn run(seed: u64, plan: &RunPlan) -> RunReport {
    let mut stress = Stress::new(seed, plan.clone());
    let done = match (plan.script, plan.bad_day.clone()) {
        (Some(play), _) => stress.create_cluster().and_then(|()| play(&mut stress)),
        (None, Some(day)) => operator::careful::run(&mut stress, day),
        _ if plan.fill_blocks > 0 => rebalance::run(&mut stress),
        _ if !plan.moves.is_empty() => operator::run(&mut stress),
        _ => stress.run_all_phases(),
    };
    if let Err(error) = done {
        stress.clients.errors.append(&mut stress.cluster.world.errors);
        stress.clients.errors.push(error);
    }
    stress.clients.check_timeline();
    let world = &mut stress.cluster.world;
    stress.clients.errors.append(&mut world.errors);
    world.stats.unavailable = stress.clients.unavailable;
    RunReport {
        seed,
        ops: stress.sent,
        stats: world.stats,
        trace_hash: world.trace.hash(),
        errors: stress.clients.errors,
        trace_lines: world.trace.text().to_vec(),
    }
}

impl Stress {
    /// The machines of a plan, switched off.
    pub fn new(seed: u64, plan: RunPlan) -> Self {
        let mut rng = Rng::new(seed ^ 0x0073_746f_726d);
        let mut plan = plan;
        if plan.emits_events() {
            plan.options.config.webhooks = vec!["sim".to_owned()];
        }
        if plan.disasters.iter().any(|disaster| Disaster::AT_START.contains(disaster)) {
            plan.options.engine = Engine::Redb;
        }
        // A run with disasters has no NAT, because they may permanently remove the only relays.
        plan.network.has_nat &= plan.disasters.is_empty();
        let mut clients = Clients::new(plan.workload.clone(), rng.child());
        let block = plan.workload.block_size;
        let mut bucket_clients = BucketClients::new(Rng::new(seed ^ 0x666f_756e), 3 * block);
        bucket_clients.has_stale_reads = plan.is_degraded();
        // A read asks half of an even number of copies. The other half may lack what these agree
        // on.
        clients.timeline.reads_may_flicker = plan.replication.is_multiple_of(2);
        clients.timeline.degraded = plan.is_degraded();
        let mut zones = plan.zones.clone();
        zones.extend((0..plan.spare_hosts).map(|spare| spare % 3));
        let mut cluster = Cluster::new(seed, &zones, plan.network.clone(), &plan.options);
        let disks = FailingDisks::new(seed, &plan);
        disks.victims.iter().for_each(|host| cluster.hosts[*host].use_real_database());
        Self {
            cluster,
            disks,
            aimed: aimed::AimedClients::new(seed),
            clients,
            bucket_clients,
            client: SigningClient::new(&access_key(), rng.seed()),
            members: (0..plan.zones.len()).collect(),
            idle_clients: (0..plan.clients + plan.bucket_clients).collect(),
            plan,
            rng,
            request_hosts: BTreeMap::new(),
            sent: 0,
            next_request: 0,
            faults_stopped: true,
            has_lost_copy: false,
            in_disaster: false,
            avoided_hosts: Vec::new(),
            is_health_checked: false,
            waits_for_days: false,
            suspend_at: Instant(0),
        }
    }

    fn run_all_phases(&mut self) -> Result<(), String> {
        self.create_cluster()?;
        self.start_aimed_clients()?;
        self.run_with_faults()?;
        self.stop_aimed_clients()?;
        self.count_reshards();
        self.heal_faults()?;
        self.abort_aimed_uploads()?;
        self.check_offers();
        self.wait_for_health()?;
        self.wipe_unconfirmed_hosts(CONVERGE_TIMEOUT)?;
        if self.disks.may_have_postponed_work() {
            self.converge_within_days()?;
        } else if let Err(error) = self.converge() {
            // After a long outage, a removed host may begin its hand-over only now, and ask about
            // old rows.
            let has_wiped = self.wipe_unconfirmed_hosts(Duration::ZERO)?;
            // Such a host may also have got its role back while it held rows. It is a member then,
            // so discard those rows instead of wiping it.
            let has_discarded = self.discard_held_rows();
            if !has_wiped && !has_discarded {
                return Err(error);
            }
            self.converge()?;
        }
        self.wait_for_level()?;
        self.read_all()?;
        self.read_listed_versions()?;
        self.read_aimed_objects()?;
        self.check_events()?;
        self.wait_for_sound_jobs()?;
        self.run_disasters()?;
        self.end_holds_at_random()?;
        self.rotate_encryption_key()?;
        if self.plan.ends_with_downtime {
            self.check_after_downtime()?;
        }
        self.lower_copies_beside_rot()?;
        self.clients.errors.extend(self.bucket_clients.find_violations());
        Ok(())
    }

    /// Lets time pass until a condition holds.
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        wait: Duration,
        every: Duration,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let end = self.cluster.world.now.after(wait);
        loop {
            let Err(error) = condition(self) else { return Ok(()) };
            let now = self.cluster.world.now;
            if now >= end {
                return Err(format!("{what} within {} s: {error}", wait.as_secs()));
            }
            self.run_until(now.after(every))?;
        }
    }

    /// Handles all events up to this time.
    pub(crate) fn run_until(&mut self, until: Instant) -> Result<(), String> {
        while self.cluster.next_event_at().is_some_and(|at| at <= until) {
            self.step()?;
            self.suspend_if_idle(until);
        }
        self.cluster.world.now = self.cluster.world.now.max(until);
        Ok(())
    }

    /// Suspends the machines for a while if all are idle. Only in runs with disasters, failing
    /// disks or an operator, which wait for hours: faults that other runs find need the timing of
    /// running machines.
    fn suspend_if_idle(&mut self, until: Instant) {
        let now = self.cluster.world.now;
        let waits_for_remedies = !self.plan.disk_faults.is_empty() && self.faults_stopped;
        let has_operator = !self.plan.moves.is_empty() || self.plan.bad_day.is_some();
        let is_long = !self.plan.disasters.is_empty() || has_operator || waits_for_remedies;
        let waits = (is_long || self.waits_for_days) && self.pending_count() == 0;
        let is_due = waits && now >= self.suspend_at;
        // A ping in flight would time out, and break a connection after all faults have ended.
        if is_due && self.cluster.is_idle() && !self.cluster.net.has_bytes_in_flight() {
            let rest = until.since(now);
            let share =
                if self.plan.sleeps_long { rest / LONG_SLEEP_DIVISOR } else { Duration::ZERO };
            self.cluster.skip_time(share.max(SUSPEND_TIME).min(rest));
            self.suspend_at = self.cluster.world.now.after(AWAKE_TIME);
        }
    }

    pub(crate) fn step(&mut self) -> Result<(), String> {
        let happened = self.cluster.step().ok_or("nothing happens any more")?;
        for happened in happened {
            match happened {
                ClientEvent::Wake(number) if number >= NEMESIS_WAKE => {
                    self.handle_nemesis_wake(number)?
                }
                ClientEvent::Wake(client) => {
                    self.fail_disks_at_random()?;
                    self.end_day_at_random();
                    self.send_next_request(client);
                }
                ClientEvent::Exit(host) => self.handle_exit(host),
                ClientEvent::Response(request, response) => self.handle_response(request, response),
            }
        }
        self.clients.errors.append(&mut self.cluster.world.errors);
        if self.clients.errors.len() > 20 {
            return Err("too much is wrong to go on".to_owned());
        }
        Ok(())
    }

    /// Clients work while faults happen.
    fn run_with_faults(&mut self) -> Result<(), String> {
        let rest = self.fill_until_reshard()?;
        self.faults_stopped = self.plan.fault_every.is_zero();
        self.allow_requests(rest);
        self.schedule_fault();
        self.serve_all()
    }

    /// Starts a host. If a planned fault of its disk prevents that, tries again: during an outage,
    /// later.
    pub(crate) fn boot(&mut self, host: usize) -> Result<(), String> {
        self.try_boot(host).map_err(|error| format!("host {host} does not start again: {error}"))
    }

    /// The same, for a caller that reacts to a refusal.
    pub(crate) fn try_boot(&mut self, host: usize) -> Result<(), FailedStart> {
        let disk = self.cluster.hosts[host].disk();
        let first_step = disk.mem.steps();
        let booted = self.cluster.boot(host).or_else(|error| {
            if !disk.mem.has_failed_since(first_step) {
                return Err(error);
            }
            disk.mem.kill();
            self.cluster.boot(host)
        });
        if let Err(refusal) = &booted
            && self.cluster.hosts[host].find_outage().is_some()
        {
            self.add_trace_line(&format!("host {host} does not start: {refusal}"));
            self.schedule_restart(host);
            return Ok(());
        }
        booted
    }
}
