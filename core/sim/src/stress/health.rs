//! Checks a claim of health as soon as a host makes it: every acknowledged object has all its
//! copies, and can be read at every host.

use std::time::Duration;

use mews_core::{admin, node::gossip::DoubtState, time::Instant};

use super::{CONVERGE_TIMEOUT, Stress};
use crate::{
    client::ClientRequest,
    copies,
    fault::PlantedFault,
    host::{COMMIT_DELAY_MAX, Crash, Host},
};

/// A status can be this old: a hanging connection times out after 15 s, and the calls on it after
/// another 10 s.
pub(super) const STATUS_AGE_MAX: Duration = Duration::from_secs(26);

const POLL_INTERVAL: Duration = Duration::from_secs(2);

const WRITE_DELAY_MAX: Duration = Duration::from_millis(500);

impl Stress {
    /// Lets time pass after the last fault.
    pub(super) fn watch_health_until(&mut self, end: Instant) -> Result<(), String> {
        self.is_health_checked = false;
        self.run_until(self.cluster.world.now.after(STATUS_AGE_MAX))?;
        let mut suspicion = None;
        while !self.is_health_checked && self.cluster.world.now < end {
            // Gossip may be on its way, so a false claim must last.
            match self.check_copy_claims(self.members[0]).err() {
                Some(claim) if suspicion.as_ref() == Some(&claim) => return Err(claim),
                claim => suspicion = claim,
            }
            self.check_health_claim()?;
            self.run_until(self.cluster.world.now.after(POLL_INTERVAL))?;
        }
        self.run_until(end)
    }

    /// Wipes the removed hosts that keep unconfirmed rows, as their operator would. That must lose
    /// no acknowledged object. A wipe would hide a stalled hand-over, so each of them must first
    /// have judged all its rows, within `wait`. Returns whether there were any.
    pub(super) fn wipe_unconfirmed_hosts(&mut self, wait: Duration) -> Result<bool, String> {
        self.wait_until("a hand-over does not end", wait, POLL_INTERVAL, |stress| {
            let holding = stress.list_unconfirmed_hosts()?;
            match holding.iter().find(|(_, doubt)| *doubt == DoubtState::Growing) {
                Some((host, _)) => Err(format!("host {host} still searches for rows to hold")),
                None => Ok(()),
            }
        })?;
        let holding = self.list_unconfirmed_hosts()?;
        for (host, _) in &holding {
            self.stop_host(*host, Crash::Kill);
            self.cluster.hosts[*host].wipe(&mut self.cluster.world);
            self.boot(*host)?;
        }
        Ok(!holding.is_empty())
    }

    /// The removed hosts that hold rows back, by the status of a member.
    fn list_unconfirmed_hosts(&self) -> Result<Vec<(usize, DoubtState)>, String> {
        let status = self.cluster.hosts[self.members[0]]
            .status(&self.cluster.world)
            .ok_or("a host is down")?;
        let removed = self.cluster.hosts.iter().filter(|it| !self.members.contains(&it.number));
        let nodes = removed.filter_map(|host| Some((host.number, status.find_node(host.node)?)));
        let holding = nodes.filter(|(_, node)| node.unconfirmed_rows > 0);
        Ok(holding.map(|(host, node)| (host, node.notices.doubt)).collect())
    }

    /// Waits for a claim of health, unless a host needs its operator. Then reads every object at
    /// every host.
    pub(super) fn wait_for_health(&mut self) -> Result<(), String> {
        let end = self.cluster.world.now.after(CONVERGE_TIMEOUT);
        while !self.is_health_checked {
            let status = self.cluster.hosts[self.members[0]]
                .status(&self.cluster.world)
                .ok_or("a host is down")?;
            if status.nodes.iter().any(|node| node.needs_operator()) {
                return Ok(());
            }
            // The only file of an unacknowledged write may be lost with a disk. Its data is dropped
            // after a day.
            if status.copy_progress().failed > 0 {
                return Ok(());
            }
            if self.cluster.world.now >= end {
                return Err(format!(
                    "a healed cluster does not become healthy: {:?}",
                    status.nodes
                ));
            }
            self.run_until(self.cluster.world.now.after(POLL_INTERVAL))?;
            self.check_health_claim()?;
        }
        for key in self.clients.timeline.keys() {
            for host in self.members.clone() {
                let s3_op = ClientRequest::Get(key.clone());
                let began = self.clients.timeline.tick();
                let response = self.call(host, &s3_op)?;
                self.clients.check_final_read(s3_op, began, &response);
            }
        }
        Ok(())
    }

    fn check_health_claim(&mut self) -> Result<(), String> {
        let options = &self.plan.options;
        let world = &self.cluster.world;
        let claims_health = |host: &&Host| {
            let status = host.status(world);
            options.fault == Some(PlantedFault::AlwaysHealthy)
                || status
                    .is_some_and(|status| admin::is_healthy(&status, options.config.consistency))
        };
        let Some(host) = self.cluster.hosts.iter().find(claims_health) else { return Ok(()) };
        let number = host.number;
        if let Err(lack) = copies::check_copies(&self.cluster, host) {
            // A job's write may be on its way to the last holder, which may also put it off.
            let commit_delay =
                if self.plan.options.delays_commits { COMMIT_DELAY_MAX } else { Duration::ZERO };
            self.run_until(self.cluster.world.now.after(WRITE_DELAY_MAX + commit_delay))?;
            let again = copies::check_copies(&self.cluster, &self.cluster.hosts[number]);
            if again.is_err_and(|again| again == lack) {
                return Err(format!("host {number} says that the cluster is healthy, but {lack}"));
            }
            return Ok(());
        }
        self.is_health_checked = true;
        Ok(())
    }
}
