//! Boots and crashes the process of a host.

use std::{collections::BTreeMap, sync::Arc};

use mews_core::{
    admin::auth::Tokens,
    daemon::{start::check_lost_ban, startup::StartupError},
    node::{self, Contact, Node, SavedState, Setup},
    service::Service,
};

use super::{
    ADMIN_TOKEN, ClientEvent, FailedStart, Host, Installation, Process, TaskKind, data_dirs,
    isolation::IsolationHider, start, trusting_service::TrustingService,
};
use crate::{
    fault::PlantedFault,
    fault_injection,
    net::{Net, PORT},
    world::World,
};

/// The ways in which a process can crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. The operating system keeps all written data.
    Kill,
    /// The power fails. Any part of the unsynced data may be lost.
    Power,
}

impl Host {
    /// Starts the process: as `mewsd quickstart` on a single node, and as `mewsd serve` in a
    /// cluster.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self, world: &mut World) -> Result<(), FailedStart> {
        assert!(self.process.is_none(), "it is running");
        if self.options.fault == Some(PlantedFault::WrongCounters) && self.boots > 0 {
            fault_injection::corrupt_counter(&self.database_disk.disk_image)
                .map_err(StartupError::explained)?;
        }
        let unlinks_orphans = self.options.fault == Some(PlantedFault::BlindOrphanGc);
        let adopt_data = std::mem::take(&mut self.adopts_data) || unlinks_orphans;
        let start::Started { mut db, files, mut saved, left_out } =
            self.start_node(world, adopt_data)?;
        db.set_block_store(&files);
        if unlinks_orphans {
            db.read(|rows| self.disk.unlink_uncounted(rows)).map_err(StartupError::explained)?;
        }
        let boot = db.boot();
        world.trace.record(world.now, format_args!("host {} boot {boot}", self.number));
        self.boots += 1;
        if self.options.fault == Some(PlantedFault::HiddenRecovery) {
            let highest = &mut self.state_files.synced_version;
            *highest = saved.synced_version.max(*highest);
            saved.synced_version = *highest;
            saved.has_lost_rows = false;
        }
        if self.options.fault == Some(PlantedFault::ForgottenBan) {
            saved.ban_marks.clear();
        }
        let setup = self.build_setup(boot, saved);
        if let Err(refusal) = check_lost_ban(self.node, &setup.saved, setup.rpc_secret) {
            db.close();
            return Err(refusal.into());
        }
        let service = Service::new(Tokens::new(Some(ADMIN_TOKEN), None));
        let service: Arc<dyn node::Service> =
            if self.options.fault == Some(PlantedFault::HiddenIsolation) {
                Arc::new(IsolationHider(service))
            } else if self.options.fault == Some(PlantedFault::TrustedCutOffRows) {
                Arc::new(TrustingService(service))
            } else {
                Arc::new(service)
            };
        let node = Node::new(setup, service, self.now(world)).map_err(StartupError::explained)?;
        self.process = Some(Process {
            db,
            files,
            node,
            node_timeout_at: None,
            tasks: BTreeMap::new(),
            pending_effects: BTreeMap::new(),
            held_effects: Vec::new(),
            commit_queue: Default::default(),
            is_committing: false,
            block_queue: Vec::new(),
            is_storing: false,
            dirs: data_dirs::DirMonitor::default(),
            left_out,
            stale_snapshot: None,
        });
        self.drain_node(world);
        Ok(())
    }

    fn build_setup(&mut self, boot: u64, saved: SavedState) -> Setup {
        let saved = SavedState { keyring: self.state_files.keyring.clone(), ..saved };
        let seed = self.rng.seed();
        let config = self.options.config.clone();
        if self.options.is_single_node {
            return Setup { saved, ..Setup::single_node(self.node, boot, config, seed) };
        }
        // Every node knows one other. Establishing the full mesh is up to the nodes.
        let known = self.contact.unwrap_or(if self.number == 0 { 1 } else { 0 });
        let contact = Contact { id: None, address: Net::address(known) };
        let is_configured = self.installation == Installation::Configured;
        let bootstrap = is_configured.then_some(contact).into_iter().collect();
        Setup {
            id: self.node,
            boot,
            level: self.level(),
            config,
            rpc_secret: self.rpc_secret,
            seed,
            hostname: format!("host-{}", self.number),
            listen_port: Some(PORT),
            public_address: self.has_public_address.then(|| Net::address(self.number)),
            disk: None,
            bootstrap,
            saved,
        }
    }

    /// Ends the process. Requests in flight end with a broken connection.
    pub fn crash(&mut self, world: &mut World, how: Crash) {
        let process = self.process.take();
        world.trace.record(world.now, format_args!("host {} {how:?}", self.number));
        world.drop_host_events(self.number);
        for running in process.iter().flat_map(|process| process.tasks.values()) {
            if let TaskKind::Request(request) = running.kind {
                world.client_events.push_back(ClientEvent::Response(request, None));
            }
        }
        match how {
            Crash::Kill => {
                world.stats.kills += 1;
                self.database_disk.kill();
                self.disk.mem.kill();
            }
            Crash::Power => {
                world.stats.power_failures += 1;
                self.database_disk.crash(&mut self.rng.child());
                self.disk.mem.crash(&mut self.rng.seed());
            }
        }
        // The destructors no longer have access to the disks.
        if let Some(process) = process {
            process.db.close();
        }
    }
}
