//! The upgrade of a cluster from the previous release.

use std::time::Duration;

use mews_core::level::Level;

use super::{RECOVERY_TIME, Stress};
use crate::host::{Crash, Host};

impl Stress {
    /// Upgrades a random host. Sometimes downgrades one instead, as long as no node would refuse
    /// it.
    pub(crate) fn change_release(&mut self) {
        let hosts = &self.cluster.hosts;
        let required = hosts.iter().filter_map(Host::required_level);
        let lowest = required.fold(self.plan.options.level, Level::max);
        let goes_back = lowest < Level::CURRENT && self.rng.one_in(5);
        let level = if goes_back { lowest } else { Level::CURRENT };
        let others = hosts.iter().filter(|host| host.is_up() && host.level() != level);
        let others: Vec<usize> = others.map(|host| host.number).collect();
        if others.is_empty() || self.count_down_hosts() >= self.plan.down_hosts_max {
            return;
        }
        let host = self.rng.pick(&others);
        let how = self.rng.pick(&[Crash::Kill, Crash::Power]);
        self.crash_and_reboot(host, how);
        self.cluster.hosts[host].install_release(&mut self.cluster.world, level);
    }

    /// Stops the hosts that still run the previous release, and upgrades them.
    pub(super) fn upgrade_remaining_hosts(&mut self) {
        for host in 0..self.cluster.hosts.len() {
            if self.cluster.hosts[host].level() < Level::CURRENT {
                if self.cluster.hosts[host].is_up() {
                    self.stop_host(host, Crash::Kill);
                }
                self.cluster.hosts[host].install_release(&mut self.cluster.world, Level::CURRENT);
            }
        }
    }

    /// Waits until the level has risen on all hosts.
    pub(crate) fn wait_for_level(&mut self) -> Result<(), String> {
        self.wait_until("the level did not rise", RECOVERY_TIME, Duration::from_secs(1), |stress| {
            let is_behind = |host: &&Host| host.cluster_level() != Some(Level::CURRENT);
            let behind = stress.cluster.hosts.iter().find(is_behind);
            behind.map_or(Ok(()), |host| Err(format!("host {} lacks it", host.number)))
        })
    }
}
