//! The start of a run: the machines, the first layout, the bucket and the access key.

use std::{sync::Arc, time::Duration};

use mews_core::{
    daemon::quickstart::{self, QuickstartError, QuickstartOptions},
    effect::PeerError,
    id::ClusterId,
    placement::layout::{CAPACITY_MIN, Parameters, Redundancy, Role},
    store::Table,
};

use super::{GRACE, SYNC, Stress};
use crate::{
    client::{BUCKET, ClientRequest},
    clients::SOURCES,
    host::Host,
    rng::Rng,
    sim::key,
};

impl Stress {
    /// Creates the cluster with random capacities, and prepares the bucket for the clients.
    pub(crate) fn found(&mut self) -> Result<(), String> {
        self.found_empty(random_capacity)?;
        if self.plan.fill > 0 {
            return Ok(());
        }
        if self.plan.habits.versions && !self.plan.habits.null_versions {
            self.insist(&ClientRequest::Enable)?;
        }
        if self.plan.habits.holds {
            self.insist(&ClientRequest::EnableLock)?;
        }
        if self.plan.reports() {
            self.insist(&ClientRequest::Report)?;
        }
        if self.plan.habits.lifecycle {
            self.set_lifecycle()?;
        }
        for (key, content) in SOURCES {
            self.insist(&ClientRequest::Put(key.to_owned(), content))?;
        }
        Ok(())
    }

    /// Starts the machines, waits until they are connected, and creates the first layout, the bucket and the key.
    pub(crate) fn found_empty(&mut self, capacity: fn(&mut Rng) -> u64) -> Result<(), String> {
        for host in 0..self.cluster.hosts.len() {
            self.cluster.boot(host)?;
        }
        let second = Duration::from_secs(1);
        self.until("the mesh was not complete", 2 * GRACE, second, Self::is_mesh)?;
        self.first_layout(capacity)?;
        self.until("the first layout was not in force", 2 * GRACE, second, |stress| {
            let lacks = stress.cluster.hosts.iter().find(|host| {
                host.view().is_none_or(|view| {
                    view.ring.version() != 1 || view.ring.oldest() != 1 || !view.vouches_for(1)
                })
            });
            lacks.map_or(Ok(()), |host| Err(format!("host {} lacks it", host.number)))
        })?;
        let end = self.cluster.world.now.after(GRACE);
        let mut has_failed = false;
        loop {
            let view = self.cluster.hosts[0].view().ok_or("host 0 is down")?;
            let wanted =
                QuickstartOptions { buckets: vec![BUCKET.into()], key: Some(key()), fresh: key() };
            let (task, slot) = quickstart::task(view, self.rng.seed(), wanted);
            self.cluster.start(0, task);
            while slot.get().is_none() && self.cluster.world.now < end {
                self.step()?;
            }
            let slot = Arc::into_inner(slot).and_then(|slot| slot.into_inner());
            match slot.ok_or("the bucket was never made")? {
                Ok(_) => break,
                // Of two connections between the same nodes, one is closed, together with its calls in flight. Others break.
                Err(QuickstartError::Peer(PeerError::Unreachable | PeerError::TimedOut)) => {
                    has_failed = true;
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        if has_failed {
            self.replicate_key()?;
        }
        Ok(())
    }

    /// Waits until all hosts use this version of the layout, and no other.
    pub(crate) fn until_in_force(
        &mut self,
        version: u64,
        wait: Duration,
        every: Duration,
    ) -> Result<(), String> {
        self.until("the layout is not in force", wait, every, |stress| {
            let versions = stress.cluster.hosts.iter().filter_map(|host| host.view());
            let behind = versions.filter(|view| view.ring.oldest() != version).count();
            if behind == 0 { Ok(()) } else { Err(format!("{behind} hosts do not go by it alone")) }
        })
    }

    pub(crate) fn is_mesh(&self) -> Result<(), String> {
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
    pub(crate) fn role(&mut self, host: usize, gateway: bool) -> Role {
        let capacity = random_capacity(&mut self.rng);
        self.role_of(host, (!gateway).then_some(capacity))
    }

    /// The role of a host with this capacity.
    pub(crate) fn role_of(&self, host: usize, capacity: Option<u64>) -> Role {
        Role { zone: format!("zone-{}", self.cluster.net.zone(host)), capacity, tags: Vec::new() }
    }

    /// Waits until all hosts have the access key. The rows of an attempt that failed may be on host 0 alone, where the next
    /// attempt finds them.
    fn replicate_key(&mut self) -> Result<(), String> {
        let lacks = |host: &&Host| {
            host.peek(|rows| rows.get(Table::AccessKey, key().id.as_bytes())) == Some(None)
        };
        self.until("the key was not replicated", SYNC, Duration::from_secs(1), |stress| {
            let lacking = stress.cluster.hosts.iter().find(lacks);
            lacking.map_or(Ok(()), |host| Err(format!("host {} lacks it", host.number)))
        })
    }

    fn first_layout(&mut self, capacity: fn(&mut Rng) -> u64) -> Result<(), String> {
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
                let capacity = Some(capacity(&mut self.rng)).filter(|_| host < storage);
                (self.cluster.hosts[host].node, self.role_of(host, capacity))
            })
            .collect();
        let now = self.cluster.world.true_time();
        self.cluster.change_layout(0, |history| {
            for (node, role) in roles {
                history.stage(node, Some(role), now).map_err(|error| error.to_string())?;
            }
            history.stage_parameters(parameters, now).map_err(|error| error.to_string())?;
            let applied =
                history.draft().and_then(|draft| history.apply(draft, ClusterId([7; 16]), now));
            applied.map(drop).map_err(|error| error.to_string())
        })
    }
}

fn random_capacity(rng: &mut Rng) -> u64 {
    CAPACITY_MIN * rng.range(1, 3)
}
