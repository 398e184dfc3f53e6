//! The rotation of the cluster's encryption key, while clients work.

use std::time::Duration;

use mews_core::{
    admin_api::{
        api::{Refusal, RepairRequest, RepairType},
        call::Call,
    },
    view::EncryptionKey,
};
use serde_json::json;

use super::{CONVERGE_TIMEOUT, RECOVERY_TIME, Stress};
use crate::{disaster::PHASE_OPS, host::Crash};

impl Stress {
    /// Re-encrypts all objects with a new key. Afterwards, each must be readable without the old
    /// one.
    pub(super) fn rotate_encryption_key(&mut self) -> Result<(), String> {
        // Skip a bucket with versioning: its older versions keep their key, and the clients' model
        // would not know the versions that the repair adds.
        if !self.plan.encrypts || self.plan.workload.versions {
            return Ok(());
        }
        self.waits_for_days = true;
        let new = vec![EncryptionKey::new([2; 32])];
        let old = self.plan.options.config.encryption_keys.clone();
        self.restart_with_keys(&[new.clone(), old].concat())?;
        self.in_disaster = true;
        self.bucket_clients.mark_diverged();
        self.clients.timeline.reads_may_flicker = self.plan.replication.is_multiple_of(2);
        self.clients.timeline.degraded = self.plan.is_degraded();
        self.launch_on_all_hosts(RepairType::Encryption)?;
        self.allow_requests(PHASE_OPS);
        self.serve_all()?;
        self.in_disaster = false;
        self.abort_uploads()?;
        self.wait_for_repair("encryption")?;
        self.converge_within_days()?;
        // As in `mews encryption rewrite`, so that the nodes forget that the old key was in use.
        self.launch_on_all_hosts(RepairType::Objects)?;
        self.wait_for_repair("objects")?;
        self.restart_with_keys(&new)?;
        self.read_all().map_err(|error| format!("without the old key, {error}"))
    }

    fn launch_on_all_hosts(&mut self, repair: RepairType) -> Result<(), String> {
        let request = json!(RepairRequest::start(repair));
        for host in 0..self.cluster.hosts.len() {
            // A node launches some repairs by itself, for example after a loss. The command
            // `mews encryption rewrite` then waits for that run, too.
            if let Err(refused) =
                self.try_admin(host, Call::LaunchRepairOperation, "node=self", &request)
                && refused.refusal != Some(Refusal::RepairRunning)
            {
                return Err(refused.message);
            }
        }
        Ok(())
    }

    fn wait_for_repair(&mut self, name: &str) -> Result<(), String> {
        let every = Duration::from_secs(2);
        self.wait_until("a repair does not end", CONVERGE_TIMEOUT, every, |stress| {
            let mut hosts = stress.cluster.hosts.iter();
            hosts.try_for_each(|host| stress.check_repairs_ended(host, &[name]))
        })
    }

    fn restart_with_keys(&mut self, keys: &[EncryptionKey]) -> Result<(), String> {
        self.add_trace_line(&format!("all hosts restart with {} encryption keys", keys.len()));
        for host in 0..self.cluster.hosts.len() {
            self.stop_host(host, Crash::Kill);
            self.cluster.hosts[host].set_keys(keys.to_vec());
            self.boot(host)?;
        }
        self.run_until(self.cluster.world.now.after(RECOVERY_TIME))
    }
}
