//! A run of a whole cluster. First, clients work while faults happen (safety). Then all faults are healed, and the
//! cluster has to converge within a bound (liveness). Finally, all data is checked for consistency.

mod bad_starts;
mod calls;
mod claims;
mod events;
pub(crate) mod failing_disks;
mod healing;
mod health;
pub(crate) mod holds;
mod lifecycle;
mod listed;
mod reshard;
mod start;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

pub(crate) use calls::Refused;
use failing_disks::FailingDisks;
use mews_core::time::Instant;

use crate::{
    bucket_clients::BucketClients,
    client::{ClientRequest, SigningClient, xml_texts},
    clients::Clients,
    cluster::Cluster,
    convergence,
    database::Engine,
    disaster::Disaster,
    host::{ClientEvent, Crash, HttpResponse},
    operator, rebalance,
    rng::Rng,
    sim::access_key,
    swarm::RunPlan,
    workload::RunReport,
};

/// The maximum time until a healed cluster must have converged: two rounds of anti-entropy, which runs every ten
/// minutes, their remaining work, and the time for which its results are remembered.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// After this time, all replicas have been synchronised at least once.
pub(crate) const SYNC_TIME: Duration = Duration::from_secs(15 * 60);

/// After this time, a cluster without a fault serves everything again. A hanging connection times out after 15 s of
/// silence and is dialled again within a second. After a long outage, the last failing attempt takes at most 10 s, and
/// the next one follows after at most 30 s, the longest wait. Requests on a hanging connection time out after another
/// 10 s.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// How long all hosts are off in the end. After that, monthly jobs are due, and all remains of crashes are old enough
/// to be cleaned up.
const MONTH: Duration = Duration::from_secs(32 * 24 * 3600);

/// Idle machines run for this long, and are then suspended for the time below. Otherwise gossip and empty runs of jobs
/// would be most of a run.
const AWAKE_TIME: Duration = Duration::from_secs(2);
const SUSPEND_TIME: Duration = Duration::from_secs(18);

/// The maximum time until all requests of clients are answered or given up.
const STUCK_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// The maximum number of events in that time. In [`STUCK_TIMEOUT`], a busy host has some hundred thousand.
const STUCK_STEPS: u64 = 1_000_000;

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
    stress.clients.check_history();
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
        // Disasters may permanently remove the only relays, and the oldest release has none.
        plan.network.has_nat &= plan.disasters.is_empty()
            && plan.options.level >= mews_core::level::Feature::Relays.level();
        let mut clients = Clients::new(plan.workload.clone(), rng.child());
        let block = plan.workload.block_size;
        let bucket_clients = BucketClients::new(Rng::new(seed ^ 0x666f_756e), 3 * block);
        // A read asks half of an even number of copies. The other half may lack what these agree on.
        clients.history.reads_may_flicker = plan.replication.is_multiple_of(2);
        clients.history.degraded = plan.is_degraded();
        let mut zones = plan.zones.clone();
        zones.extend((0..plan.spare_hosts).map(|spare| spare % 3));
        let mut cluster = Cluster::new(seed, &zones, plan.network.clone(), &plan.options);
        let disks = FailingDisks::new(seed, &plan);
        disks.victims.iter().for_each(|host| cluster.hosts[*host].use_real_database());
        Self {
            cluster,
            disks,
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
        self.run_with_faults()?;
        self.count_reshards();
        self.heal_faults()?;
        self.check_offers();
        self.wait_for_health()?;
        self.wipe_unconfirmed_hosts()?;
        if self.disks.may_have_postponed_work() {
            self.converge_within_days()?;
        } else if let Err(error) = self.converge() {
            // After a long outage, a removed host may begin its hand-over only now, and ask about old rows.
            if !self.wipe_unconfirmed_hosts()? {
                return Err(error);
            }
            self.converge()?;
        }
        self.wait_for_level()?;
        self.read_all()?;
        self.read_listed_versions()?;
        self.check_events()?;
        self.run_disasters()?;
        self.end_holds_at_random()?;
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

    /// Suspends the machines for a while if all are idle. Only in runs with disasters, failing disks or an operator, which
    /// wait for hours: faults that other runs find need the timing of running machines.
    fn suspend_if_idle(&mut self, until: Instant) {
        let now = self.cluster.world.now;
        let waits_for_remedies = !self.plan.disk_faults.is_empty() && self.faults_stopped;
        let has_operator = !self.plan.moves.is_empty() || self.plan.bad_day.is_some();
        let is_long = !self.plan.disasters.is_empty() || has_operator || waits_for_remedies;
        let waits = (is_long || self.waits_for_days) && self.pending_count() == 0;
        if waits && now >= self.suspend_at && self.cluster.is_idle() {
            self.cluster.skip_time(SUSPEND_TIME.min(until.since(now)));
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

    /// Lets clients send this many more requests.
    pub(crate) fn allow_requests(&mut self, more: u64) {
        self.plan.ops += more;
        for client in std::mem::take(&mut self.idle_clients) {
            self.schedule_client(client);
        }
    }

    /// Lets time pass until all requests are sent and answered.
    pub(crate) fn serve_all(&mut self) -> Result<(), String> {
        self.serve_until(|stress| stress.sent >= stress.plan.ops && stress.pending_count() == 0)
    }

    /// Lets time pass until this many more requests are sent.
    pub(crate) fn serve_some(&mut self, more: u64) -> Result<(), String> {
        let enough = self.plan.ops.min(self.sent + more);
        self.serve_until(|stress| stress.sent >= enough)
    }

    /// The number of requests sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    pub(crate) fn serve_until(&mut self, enough: impl Fn(&Self) -> bool) -> Result<(), String> {
        let mut last = (self.cluster.world.now, 0, 0);
        let mut steps = 0;
        while !enough(self) {
            self.step()?;
            steps += 1;
            let now = self.cluster.world.now;
            if (self.sent, self.pending_count()) != (last.1, last.2) {
                last = (now, self.sent, self.pending_count());
                steps = 0;
            } else if now.since(last.0) > STUCK_TIMEOUT || steps > STUCK_STEPS {
                return Err(self.describe_stall());
            }
        }
        Ok(())
    }

    fn pending_count(&self) -> usize {
        self.clients.pending_count() + self.bucket_clients.pending_count()
    }

    fn describe_stall(&self) -> String {
        let hosts = self.cluster.hosts.iter();
        let waiting: Vec<String> = hosts
            .map(|host| format!("host {}: {}", host.number, host.describe_tasks().join(", ")))
            .collect();
        let what = if self.pending_count() > 0 {
            "requests are never answered"
        } else {
            "clients find no host to send requests to"
        };
        format!("{what}; {}", waiting.join("; "))
    }

    fn schedule_client(&mut self, client: u64) {
        let most = u64::try_from(self.plan.pause_max.as_micros()).unwrap_or(0);
        let wait = Duration::from_micros(self.rng.below(most + 1));
        self.cluster.wake_in(wait, client);
    }

    fn send_next_request(&mut self, client: u64) {
        if self.sent >= self.plan.ops {
            return self.idle_clients.push(client);
        }
        let Some(host) = self.choose_host(client) else {
            // All hosts are down: the client retries.
            return self.cluster.wake_in(Duration::from_millis(100), client);
        };
        let is_bucket_client = client >= self.plan.clients;
        let s3_op = if is_bucket_client {
            self.bucket_clients.choose_request()
        } else {
            self.clients.choose_request(client)
        };
        if !is_bucket_client && self.clients.choose_duplicate(&s3_op) {
            let mut others = self.list_usable_hosts();
            others.retain(|other| *other != host);
            let other = if others.is_empty() { host } else { self.rng.pick(&others) };
            self.send_for_client(client, other, s3_op.clone());
        }
        self.send_for_client(client, host, s3_op);
    }

    fn send_for_client(&mut self, client: u64, host: usize, s3_op: ClientRequest) {
        let is_bucket_client = client >= self.plan.clients;
        let request = self.send(host, &s3_op);
        let may_get_503 =
            !self.faults_stopped || self.in_disaster || self.cluster.net.conditions.reset_every > 0;
        let may_get_503 = may_get_503 || self.may_meet_reshard(is_bucket_client);
        if is_bucket_client {
            self.bucket_clients.record_request(request, client, s3_op, may_get_503);
        } else {
            self.clients.record_request(request, client, s3_op, may_get_503);
        }
        self.sent += 1;
        if self.rng.one_in(self.plan.slow_every) {
            self.cluster.hosts[host].read_slowly(request);
        }
        if self.rng.one_in(self.plan.disconnect_every) {
            let wait = Duration::from_micros(self.rng.below(80_000));
            self.cluster.disconnect_in(host, request, wait);
            self.allow_to_break(request);
        }
    }

    /// Hosts that clients may send requests to.
    pub(crate) fn list_usable_hosts(&self) -> Vec<usize> {
        let serves =
            |host: &usize| self.cluster.hosts[*host].is_up() && !self.avoided_hosts.contains(host);
        self.members.iter().copied().filter(serves).collect()
    }

    /// Usually the same host for a client, sometimes another.
    fn choose_host(&mut self, client: u64) -> Option<usize> {
        let up = self.list_usable_hosts();
        if up.is_empty() {
            return None;
        }
        let own = self.members[usize::try_from(client).unwrap_or(0) % self.members.len()];
        let strays = self.rng.one_in(4) || !up.contains(&own);
        Some(if strays { self.rng.pick(&up) } else { own })
    }

    /// An aborted response to this request is no error.
    pub(crate) fn allow_to_break(&mut self, request: u64) {
        self.clients.allow_to_break(request);
        self.bucket_clients.allow_to_break(request);
    }

    pub(crate) fn send(&mut self, host: usize, s3_op: &ClientRequest) -> u64 {
        let request = self.next_request;
        let sent = self.client.sign_request(request, s3_op, self.cluster.world.true_time());
        self.next_request += 1;
        self.request_hosts.insert(request, host);
        self.cluster.send(host, request, sent);
        request
    }

    fn handle_response(&mut self, request: u64, response: Option<HttpResponse>) {
        self.request_hosts.remove(&request);
        let response = response.map(|response| self.excuse_damaged_quorum(response));
        if let Some((client, result)) = self.bucket_clients.handle_response(request, &response) {
            self.clients
                .errors
                .extend(result.err().map(|error| format!("request {request}: {error}")));
            self.schedule_client(client);
        } else if let Some(client) = self.clients.handle_response(request, response)
            && !self.clients.is_waiting(client)
        {
            self.schedule_client(client);
        }
    }

    pub(crate) fn heal_faults(&mut self) -> Result<(), String> {
        self.faults_stopped = true;
        self.cluster.net.heal(&mut self.cluster.world);
        self.cluster.net.conditions.reset_every = 0;
        self.upgrade_remaining_hosts();
        for host in 0..self.cluster.hosts.len() {
            self.cluster.hosts[host].set_slowdown(1);
            self.cluster.hosts[host].set_skew(0);
            self.cluster.hosts[host].disk().mem.kill();
            if !self.cluster.hosts[host].is_up() {
                self.boot(host)?;
            }
        }
        if !self.plan.disk_faults.is_empty() {
            self.wait_until_whole()?;
        }
        self.watch_health_until(self.cluster.world.now.after(RECOVERY_TIME))?;
        self.reload_members()?;
        self.wait_for_reshards()?;
        // Earlier writes are over by now, except for remains on which the replicas disagree.
        self.read_all()?;
        self.abort_uploads()
    }

    /// Reads the members from the current layout: of two layouts applied during a partition, only one has won.
    pub(crate) fn reload_members(&mut self) -> Result<(), String> {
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
            let listing = self.call(self.members[0], &ClientRequest::ListUploads)?;
            let listing = String::from_utf8_lossy(&listing.body).into_owned();
            let mut missed = Vec::new();
            for (key, id) in
                xml_texts(&listing, "Key").into_iter().zip(xml_texts(&listing, "UploadId"))
            {
                let host = self.rng.pick(&self.members);
                let response =
                    self.call(host, &ClientRequest::Abort(key.to_owned(), id.to_owned()))?;
                if response.head.status != 204 {
                    missed.push(format!("{id} of {key} ({})", response.head.status));
                }
            }
            if missed.is_empty() {
                self.clients.forget_uploads();
                return Ok(());
            }
            left = missed;
            let now = self.cluster.world.now;
            self.run_until(now.after(SYNC_TIME))?;
        }
        Err(format!("uploads are listed and cannot be aborted: {}", left.join(", ")))
    }

    /// Starts a host. If a planned fault of its disk prevents that, tries again: during an outage, later.
    pub(crate) fn boot(&mut self, host: usize) -> Result<(), String> {
        let booted = self.cluster.boot(host).or_else(|error| {
            if !error.contains("injected failure") {
                return Err(error);
            }
            self.cluster.hosts[host].disk().mem.kill();
            self.cluster.boot(host)
        });
        if let Err(refusal) = &booted
            && self.cluster.hosts[host].find_outage().is_some()
        {
            self.add_trace_line(&format!("host {host} does not start: {refusal}"));
            self.schedule_restart(host);
            return Ok(());
        }
        booted.map_err(|error| format!("host {host} does not start again: {error}"))
    }

    pub(crate) fn converge(&mut self) -> Result<(), String> {
        let every = Duration::from_secs(10);
        let converged = self.wait_until(
            "a healed cluster did not converge",
            CONVERGE_TIMEOUT,
            every,
            |stress| {
                if convergence::has_queued_work(&stress.cluster) {
                    return Err("there is work left".to_owned());
                }
                let differences = convergence::check_convergence(&stress.cluster);
                if differences.is_empty() { Ok(()) } else { Err("replicas differ".to_owned()) }
            },
        );
        if let Err(error) = converged {
            return Err(format!(
                "{error}: {}",
                convergence::check_convergence(&self.cluster).join("; ")
            ));
        }
        // All replicas are equal, so unanswered writes have either left nothing, or have permanently taken effect.
        self.clients.history.mark_converged();
        self.bucket_clients.mark_converged();
        Ok(())
    }

    /// All hosts are off for a month. After that, everything on them must be consistent.
    pub(crate) fn check_after_downtime(&mut self) -> Result<(), String> {
        self.discard_held_rows();
        self.wait_for_table_repairs()?;
        let set_back = self.list_set_back_clocks();
        for host in 0..self.cluster.hosts.len() {
            let how = if self.rng.one_in(2) { Crash::Kill } else { Crash::Power };
            self.cluster.crash(host, how);
        }
        self.cluster.stay_down(MONTH);
        for host in 0..self.cluster.hosts.len() {
            self.boot(host)?;
        }
        self.confirm_clock()?;
        self.confirm_clocks_of(set_back)?;
        // The search for orphaned files begins five minutes after a start, and that for references without data
        // earlier.
        let now = self.cluster.world.now;
        self.run_until(now.after(Duration::from_secs(400)))?;
        if self.plan.options.has_failing_disks && self.plan.options.data_dirs > Some(1) {
            // A file that has just moved to another directory is too young for that search, but not for the next day's.
            self.cluster.skip_time(Duration::from_secs(24 * 3600));
            self.run_until(self.cluster.world.now.after(Duration::from_secs(400)))?;
        }
        self.wait_for_expiry()?;
        self.converge()?;
        self.clients.errors.extend(convergence::check_idle_cluster(&self.cluster));
        self.read_listed_versions()?;
        self.read_all()
    }

    /// Reads every key and a listing from every host with a role.
    pub(crate) fn read_all(&mut self) -> Result<(), String> {
        for s3_op in self.clients.list_final_reads() {
            let host = self.rng.pick(&self.members);
            let began = self.clients.history.tick();
            let response = self.call(host, &s3_op)?;
            self.clients.check_final_read(s3_op, began, &response);
        }
        for s3_op in self.bucket_clients.list_final_reads() {
            let host = self.rng.pick(&self.members);
            let request = self.send(host, &s3_op);
            self.bucket_clients.record_request(request, 0, s3_op.clone(), false);
            let response = self.wait_for_response(host, request, &s3_op)?;
            let result = self.bucket_clients.handle_response(request, &Some(response));
            self.clients.errors.extend(result.and_then(|(_, result)| result.err()));
        }
        Ok(())
    }
}
