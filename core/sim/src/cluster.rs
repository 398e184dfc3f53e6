//! Several hosts that run concurrently in virtual time.

use std::time::Duration;

use mews_core::{
    id::NodeId,
    node::control::{Command, CommandError},
    placement::lineage::Lineage,
    task::Task,
    time::Instant,
};

use crate::{
    drop_check::Removal,
    host::{ClientEvent, Crash, FailedStart, Host, HostOptions, SentRequest},
    net::{Net, NetConditions},
    rng::Rng,
    world::{World, WorldEvent},
};

/// The hosts, and their shared state.
pub struct Cluster {
    pub hosts: Vec<Host>,
    /// Time, randomness and pending events.
    pub world: World,
    /// The network between the hosts.
    pub net: Net,
}

/// The id of the node on a host.
fn derive_node_id(host: usize) -> NodeId {
    let hash = blake3::hash(&(host as u64).to_le_bytes());
    NodeId(*hash.as_bytes())
}

impl Cluster {
    /// Hosts with empty disks, switched off, and a network between them. `zones` contains the zone
    /// of each.
    pub fn new(
        seed: u64,
        zones: &[usize],
        conditions: NetConditions,
        options: &HostOptions,
    ) -> Self {
        let mut rng = Rng::new(seed);
        let hosts = (0..zones.len())
            .map(|number| Host::new(number, derive_node_id(number), rng.child(), options.clone()));
        let hosts: Vec<Host> = hosts.collect();
        let names = hosts.iter().map(|host| host.node).collect();
        let net = Net::new(rng.child(), conditions, zones.to_vec(), names);
        Self { hosts, world: World::new(rng, options.keep_trace), net }
    }

    /// A single-node cluster.
    pub fn single(seed: u64, options: &HostOptions) -> Self {
        Self::new(seed, &[0], NetConditions::default(), options)
    }

    /// Adds a host with empty disks, switched off. Returns its number.
    pub fn add_host(&mut self, zone: usize, options: &HostOptions) -> usize {
        let number = self.hosts.len();
        let node = derive_node_id(number);
        self.hosts.push(Host::new(number, node, self.world.rng.child(), options.clone()));
        self.net.add_host(zone, node);
        number
    }

    /// Passes the hosts' output to the network, and handles the consequences.
    pub fn flush(&mut self) {
        while let Some(out) = self.world.net_output.pop_front() {
            self.net.handle_output(&mut self.world, &mut self.hosts, out);
        }
    }

    /// Starts the process of a host.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self, host: usize) -> Result<(), FailedStart> {
        self.net.set_node_id(host, self.hosts[host].node);
        let booted = self.hosts[host].boot(&mut self.world);
        self.check_removals(host);
        self.flush();
        booted
    }

    /// Ends the process of a host.
    pub fn crash(&mut self, host: usize, how: Crash) {
        self.hosts[host].crash(&mut self.world, how);
        self.world.net_output.clear();
        self.net.handle_crash(&mut self.world, host);
    }

    /// Advances the time while all hosts are switched off.
    pub fn stay_down(&mut self, time: Duration) {
        assert!(self.hosts.iter().all(|host| !host.is_up()), "one is running");
        self.world.now = self.world.now.after(time);
    }

    /// Advances the time while all hosts are suspended. Events that were due meanwhile happen
    /// afterwards.
    pub fn skip_time(&mut self, time: Duration) {
        self.world.now = self.world.now.after(time);
    }

    /// Whether no task runs on any host, and no call between them is in flight.
    pub fn is_idle(&self) -> bool {
        self.hosts.iter().all(|host| host.task_count() == 0) && self.net.is_idle()
    }

    /// Sends a request to a host. [`ClientEvent::Response`] with this number answers it.
    pub fn send(&mut self, host: usize, request: u64, sent: SentRequest) {
        self.hosts[host].send(&mut self.world, request, sent);
        self.flush();
    }

    /// Runs a task on a host without a client.
    pub fn start_task(&mut self, host: usize, task: Task) {
        self.hosts[host].start_task(&mut self.world, task);
        self.flush();
    }

    /// Changes the layouts on a host, as an operator would.
    ///
    /// # Errors
    /// Errors of `change`, or that the host is down.
    pub fn change_layout<T>(
        &mut self,
        host: usize,
        change: impl FnOnce(&mut Lineage) -> Result<T, String>,
    ) -> Result<T, String> {
        let changed = self.hosts[host].change_layout(&mut self.world, change);
        self.flush();
        changed
    }

    /// Executes an operator's command on a host.
    ///
    /// # Errors
    /// The node's refusal, or that the host is down.
    pub fn control<T>(
        &mut self,
        host: usize,
        command: impl Command<Answer = Result<T, CommandError>>,
    ) -> Result<T, String> {
        self.ask(host, command)?.map_err(|refusal| refusal.to_string())
    }

    /// Executes any command on a host.
    ///
    /// # Errors
    /// The host is down.
    pub fn ask<C: Command>(&mut self, host: usize, command: C) -> Result<C::Answer, String> {
        let answer = self.hosts[host].control(&mut self.world, command);
        self.flush();
        answer
    }

    /// The client of a request disconnects after this time, if there is no answer by then.
    pub fn disconnect_in(&mut self, host: usize, request: u64, wait: Duration) {
        self.hosts[host].disconnect_in(&mut self.world, request, wait);
    }

    /// Requests [`ClientEvent::Wake`] after this time.
    pub fn wake_in(&mut self, wait: Duration, number: u64) {
        self.world.schedule(wait, WorldEvent::Wake(number));
    }

    /// Handles the next event. Returns the resulting client events; `None` if no events are left.
    pub fn step(&mut self) -> Option<Vec<ClientEvent>> {
        if self.world.client_events.is_empty() {
            match self.world.pop_event()? {
                WorldEvent::Host(host, event) => {
                    self.hosts[host].handle_event(&mut self.world, event);
                    self.check_removals(host);
                    self.make_due_wrong_drop(host);
                }
                WorldEvent::Net(event) => {
                    self.net.handle_event(&mut self.world, &mut self.hosts, event)
                }
                WorldEvent::Wake(number) => {
                    self.world.client_events.push_back(ClientEvent::Wake(number))
                }
            }
            self.flush();
        }
        Some(self.world.client_events.drain(..).collect())
    }

    /// Checks the deletions of a host's last event.
    fn check_removals(&mut self, host: usize) {
        let World { removals, drop_check, last_copies, errors, is_split_brain, .. } =
            &mut self.world;
        let unlinked = self.hosts[host].disk().take_unlinked_blocks();
        errors.extend(last_copies.check_event(&self.hosts, host, !unlinked.is_empty()).err());
        removals.extend(unlinked.into_iter().map(|block| (host, Removal::File(block))));
        for (at, removal) in removals.drain(..) {
            if *is_split_brain {
                drop_check.note_loss();
            }
            errors.extend(drop_check.check_removal(&self.hosts, at, removal).err());
        }
    }

    /// Drops live data if a job of a recovery has just ended on this host.
    fn make_due_wrong_drop(&mut self, host: usize) {
        let Some(occasion) = self.hosts[host].take_due_drop() else { return };
        let world = &mut self.world;
        let time = world.true_time();
        let dropped = world.drop_check.drop_live_data(&self.hosts, host, &mut world.rng, time);
        for key in dropped.map_err(|error| world.errors.push(error)).unwrap_or_default() {
            world.trace.record(world.now, format_args!("host {host} wrongly drops {key}"));
            world.stats.wrong_drops += 1;
            world.last_copies.exempt_key(key);
            self.hosts[host].note_wrong_drop(occasion);
        }
    }

    pub fn next_event_at(&self) -> Option<Instant> {
        if self.world.client_events.is_empty() {
            self.world.next_event_at()
        } else {
            Some(self.world.now)
        }
    }
}
