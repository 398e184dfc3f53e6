//! The operator's repairs, which free unclaimed data, and the checks against leaks before and after
//! them.
//!
//! After the repairs, no row may be left over, and a week later no quarantined file. A run without
//! faults must leave nothing even before the repairs, except for the rows that resharding has
//! copied twice.

use std::time::Duration;

use mews_core::{
    admin_api::{
        api::{RepairRequest, RepairType},
        call::Call,
    },
    job::variables::Variable,
    store::{Snapshot, Table},
    table::names::MetaPrefix,
};
use serde_json::json;

use super::{CONVERGE_TIMEOUT, RECOVERY_TIME, Stress, holds::DAY};
use crate::{convergence, host::Host};

impl Stress {
    /// `mews repair` for the three kinds of unclaimed data. `free_unclaimed` is the field of the
    /// request.
    pub(crate) fn launch_repairs(
        &mut self,
        host: usize,
        free_unclaimed: Option<bool>,
    ) -> Result<(), String> {
        self.add_trace_line(&format!("the operator repairs at host {host}: {free_unclaimed:?}"));
        for repair in RepairType::FREEING {
            let request = RepairRequest { free_unclaimed, ..RepairRequest::start(repair) };
            self.call_admin(host, Call::LaunchRepairOperation, "node=self", &json!(request))?;
        }
        Ok(())
    }

    /// Runs these repairs on all running hosts to their end, with `--yes` and without a limit for
    /// orphans.
    pub(crate) fn free_unclaimed_data(&mut self) -> Result<(), String> {
        self.accept_losses();
        self.confirm_clocks_of_former_members()?;
        let no_limit = json!({ "variable": Variable::OrphansMax.name(), "value": "100" });
        for host in 0..self.cluster.hosts.len() {
            if self.cluster.hosts[host].is_up() {
                self.call_admin(host, Call::SetWorkerVariable, "node=self", &no_limit)?;
                self.launch_repairs(host, Some(true))?;
            }
        }
        let every = Duration::from_secs(2);
        self.wait_until("the operator's repairs do not end", CONVERGE_TIMEOUT, every, |stress| {
            let mut running = stress.cluster.hosts.iter().filter(|host| host.is_up());
            let names = ["uploads", "versions", "block-refs"];
            running.try_for_each(|host| stress.check_repairs_ended(host, &names))
        })
    }

    /// Beside a single storage host, a host without a role also stalls its repairs after a jump of
    /// its clock, and asks the operator for a confirmation.
    fn confirm_clocks_of_former_members(&mut self) -> Result<(), String> {
        if self.members.len() > self.plan.gateways + 1 {
            return Ok(());
        }
        let running = self.cluster.hosts.iter().filter(|host| host.is_up()).map(|host| host.number);
        let former = running.filter(|host| !self.members.contains(host)).collect();
        self.confirm_clocks_of(former)
    }

    pub(super) fn check_repairs_ended(&self, host: &Host, names: &[&str]) -> Result<(), String> {
        for name in names {
            let row_key = [MetaPrefix::Repair.bytes(), name.as_bytes()].concat();
            if host.inspect(|rows: &dyn Snapshot| rows.get(Table::Meta, &row_key))?.is_some() {
                let jobs = host.status(&self.cluster.world).into_iter().flat_map(|it| it.jobs);
                let stuck: Vec<_> =
                    jobs.filter(|it| it.stall.is_some() || it.failures > 0).collect();
                return Err(format!("host {} still runs {name}: {stuck:?}", host.number));
            }
        }
        Ok(())
    }

    /// Counts what a converged cluster has left to its operator. A run without faults must leave
    /// nothing.
    pub(super) fn count_unclaimed_data(&mut self, had_faults: bool) -> Result<(), String> {
        let rows = convergence::check_idle_cluster(&self.cluster);
        let files = self.count_quarantined_files();
        let stats = &mut self.cluster.world.stats;
        stats.leak_checks += 1;
        stats.unclaimed_rows += rows.len() as u64;
        stats.quarantined_files += files as u64;
        // Simulated deputies take over a slice within seconds, so two nodes may copy its block
        // lists without a fault.
        let may_leave_rows = self.plan.options.config.resharding.is_some();
        if had_faults || ((rows.is_empty() || may_leave_rows) && files == 0) {
            return Ok(());
        }
        Err(format!("a run without faults leaves {files} files in quarantine, and {rows:?}"))
    }

    /// A week later, the repairs must delete all quarantined files.
    pub(super) fn empty_quarantine(&mut self) -> Result<(), String> {
        // The last reads may have brought a file back, whose quarantine then begins again.
        for _ in 0..2 {
            if self.count_quarantined_files() == 0 {
                break;
            }
            self.cluster.skip_time(8 * DAY);
            self.run_until(self.cluster.world.now.after(RECOVERY_TIME))?;
            self.free_unclaimed_data()?;
        }
        match self.count_quarantined_files() {
            0 => Ok(()),
            files => Err(format!("the repairs leave {files} files in quarantine")),
        }
    }

    fn count_quarantined_files(&self) -> usize {
        self.cluster.hosts.iter().map(|host| host.list_quarantined_blocks().len()).sum()
    }
}
