//! The start of a run: the machines, the first layout, the bucket and the access key.

use std::{sync::Arc, time::Duration};

use mews_core::{
    daemon::quickstart::{self, QuickstartError, QuickstartOptions},
    effect::PeerError,
    id::ClusterId,
    placement::layout::{CAPACITY_MIN, Parameters, Redundancy, Role},
    store::Table,
};

use super::{RECOVERY_TIME, SYNC_TIME, Stress};
use crate::{
    client::{BUCKET, ClientRequest},
    clients::COPY_SOURCES,
    host::Host,
    rng::Rng,
    sim::access_key,
};

impl Stress {
    /// Creates the cluster with random capacities, and prepares the bucket for the clients.
    pub(crate) fn create_cluster(&mut self) -> Result<(), String> {
        self.create_empty_cluster(random_capacity)?;
        if self.plan.fill_blocks > 0 {
            return Ok(());
        }
        if self.plan.workload.versions && !self.plan.workload.null_versions {
            self.retry_until_ok(&ClientRequest::EnableVersioning)?;
        }
        if self.plan.workload.legal_holds {
            self.retry_until_ok(&ClientRequest::EnableLock)?;
        }
        if self.plan.emits_events() {
            self.retry_until_ok(&ClientRequest::EnableEvents)?;
        }
        if self.plan.encrypts {
            self.retry_until_ok(&ClientRequest::ENABLE_ENCRYPTION)?;
        }
        if self.plan.workload.lifecycle {
            self.set_lifecycle()?;
        }
        for (key, content) in COPY_SOURCES {
            self.retry_until_ok(&ClientRequest::Put(key.to_owned(), content))?;
        }
        Ok(())
    }

    /// Starts the machines, waits until they are connected, and creates the first layout, the
    /// bucket and the key.
    pub(crate) fn create_empty_cluster(
        &mut self,
        capacity: fn(&mut Rng) -> u64,
    ) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            self.cluster.boot(host)?;
        }
        let second = Duration::from_secs(1);
        self.wait_until("the mesh was not complete", 2 * RECOVERY_TIME, second, Self::check_mesh)?;
        self.apply_first_layout(capacity)?;
        self.wait_until(
            "the first layout was not in force",
            2 * RECOVERY_TIME,
            second,
            |stress| {
                let lacks = stress.cluster.hosts.iter().find(|host| {
                    host.view().is_none_or(|view| {
                        view.ring.version() != 1 || view.ring.oldest() != 1 || !view.vouches_for(1)
                    })
                });
                lacks.map_or(Ok(()), |host| Err(format!("host {} lacks it", host.number)))
            },
        )?;
        self.create_bucket()
    }

    /// Creates the bucket and the access key at the first host.
    pub(crate) fn create_bucket(&mut self) -> Result<(), String> {
        let end = self.cluster.world.now.after(RECOVERY_TIME);
        let mut has_failed = false;
        loop {
            let view = self.cluster.hosts[0].view().ok_or("host 0 is down")?;
            let wanted = QuickstartOptions {
                is_restart: false,
                buckets: vec![BUCKET.into()],
                key: Some(access_key()),
                minio_key: None,
                random_key: access_key(),
            };
            let (task, slot) = quickstart::create_task(view, self.rng.seed(), wanted);
            self.cluster.start_task(0, task);
            while slot.get().is_none() && self.cluster.world.now < end {
                self.step()?;
            }
            let slot = Arc::into_inner(slot).and_then(|slot| slot.into_inner());
            match slot.ok_or("the bucket was never made")? {
                Ok(_) => break,
                // Of two connections between the same nodes, one is closed, together with its calls
                // in flight. Others break. A new one is busy until its peer is admitted.
                Err(QuickstartError::Peer(
                    PeerError::Unreachable | PeerError::TimedOut | PeerError::Busy,
                )) => has_failed = true,
                Err(error) => return Err(error.to_string()),
            }
        }
        if has_failed {
            self.wait_for_access_key()?;
        }
        if self.plan.is_degraded() {
            self.wait_for_stale_hosts()?;
        }
        Ok(())
    }

    /// Waits until each member accepts the key for the bucket. In the mode `degraded`, a host asks
    /// no majority before it refuses a client.
    fn wait_for_stale_hosts(&mut self) -> Result<(), String> {
        let end = self.cluster.world.now.after(SYNC_TIME);
        for host in self.members.clone() {
            while self.call(host, &ClientRequest::List(1, None))?.head.status != 200 {
                if self.cluster.world.now >= end {
                    return Err(format!("host {host} does not get the key and the bucket"));
                }
                self.run_until(self.cluster.world.now.after(Duration::from_secs(5)))?;
            }
        }
        Ok(())
    }

    /// Waits until all hosts use this version of the layout, and no other.
    pub(crate) fn wait_for_layout(
        &mut self,
        version: u64,
        wait: Duration,
        every: Duration,
    ) -> Result<(), String> {
        self.wait_until("the layout is not in force", wait, every, |stress| {
            let versions = stress.cluster.hosts.iter().filter_map(|host| host.view());
            let behind = versions.filter(|view| view.ring.oldest() != version).count();
            if behind == 0 { Ok(()) } else { Err(format!("{behind} hosts do not go by it alone")) }
        })
    }

    pub(crate) fn check_mesh(&self) -> Result<(), String> {
        let others = self.cluster.hosts.len() - 1;
        for host in &self.cluster.hosts {
            let view = host.view().ok_or_else(|| format!("host {} is down", host.number))?;
            let up = view.peers.values().filter(|peer| peer.up).count();
            if up != others {
                return Err(format!("host {} has {up} of {others} peers", host.number));
            }
        }
        Ok(())
    }

    /// A random role for a host.
    pub(crate) fn random_role(&mut self, host: usize, gateway: bool) -> Role {
        let capacity = random_capacity(&mut self.rng);
        self.build_role(host, (!gateway).then_some(capacity))
    }

    /// The role of a host with this capacity.
    pub(crate) fn build_role(&self, host: usize, capacity: Option<u64>) -> Role {
        Role { zone: format!("zone-{}", self.cluster.net.zone(host)), capacity, tags: Vec::new() }
    }

    /// Waits until all hosts have the access key. The rows of an attempt that failed may be on host
    /// 0 alone, where the next attempt finds them.
    pub(crate) fn wait_for_access_key(&mut self) -> Result<(), String> {
        let lacks = |host: &&Host| {
            host.peek(|rows| rows.get(Table::AccessKey, access_key().id.as_bytes())) == Some(None)
        };
        self.wait_until("the key was not replicated", SYNC_TIME, Duration::from_secs(1), |stress| {
            let lacking = stress.cluster.hosts.iter().find(lacks);
            lacking.map_or(Ok(()), |host| Err(format!("host {} lacks it", host.number)))
        })
    }

    fn apply_first_layout(&mut self, capacity: fn(&mut Rng) -> u64) -> Result<(), String> {
        let replication = self.plan.replication;
        let gateways = self.plan.gateways;
        let parameters =
            Parameters { replication, redundancy: Redundancy::Maximum, ..Parameters::default() };
        let storage = self.members.len() - gateways;
        let roles: Vec<_> = self
            .members
            .clone()
            .into_iter()
            .map(|host| {
                let capacity = (host < storage).then_some(capacity(&mut self.rng));
                (self.cluster.hosts[host].node, self.build_role(host, capacity))
            })
            .collect();
        let now = self.cluster.world.true_time();
        self.cluster.change_layout(0, |lineage| {
            for (node, role) in roles {
                lineage.stage_role(node, Some(role), now).map_err(|error| error.to_string())?;
            }
            lineage.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
            let applied =
                lineage.draft().and_then(|draft| lineage.apply(draft, ClusterId([7; 16]), now));
            applied.map(drop).map_err(|error| error.to_string())
        })
    }
}

fn random_capacity(rng: &mut Rng) -> u64 {
    CAPACITY_MIN * rng.range(1, 3)
}
