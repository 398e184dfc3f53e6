//! Lifecycle rules: one that must remove its objects, and one that only a wrong clock makes due.

use std::time::Duration;

use mews_core::{domain::clock, task::Task, view::CLOCK_JUMP_MAX};

use super::Stress;
use crate::{
    client::{ClientRequest, xml_texts},
    clients::EXPIRING_PREFIX,
};

/// A clock that is this many days ahead makes the 900-day rule due. No run lasts that long.
const DAYS_BEYOND_RULES: i64 = 1000;

const LIFECYCLE_RULES: &str = "<LifecycleConfiguration><Rule><ID>all</ID><Status>Enabled</Status>\
     <Filter/><Expiration><Days>900</Days></Expiration><NoncurrentVersionExpiration>\
     <NoncurrentDays>900</NoncurrentDays></NoncurrentVersionExpiration>\
     <AbortIncompleteMultipartUpload><DaysAfterInitiation>900</DaysAfterInitiation></\
     AbortIncompleteMultipartUpload></Rule><Rule><ID>expiring</ID><Status>Enabled</Status><Filter>\
     <Prefix>expiring/</Prefix></Filter><Expiration><Days>1</Days></Expiration>\
     <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
     </Rule></LifecycleConfiguration>";

/// The time in which due objects are removed: the job begins ten minutes after a start.
const EXPIRY_TIMEOUT: Duration = Duration::from_hours(1);

impl Stress {
    /// Sets the rules, and writes the objects that will expire.
    pub(super) fn set_lifecycle(&mut self) -> Result<(), String> {
        self.retry_until_ok(&ClientRequest::Configure("lifecycle", LIFECYCLE_RULES))?;
        for name in ["a", "a", "b", "c", "d"] {
            self.retry_until_ok(&ClientRequest::PutWithChecksum(format!(
                "{EXPIRING_PREFIX}{name}"
            )))?;
        }
        Ok(())
    }

    /// The days by which a clock must be ahead, so that the rules would remove everything. The only
    /// storage host has nobody to ask, and believes its clock after a day.
    pub(crate) fn days_beyond_rules(&self) -> i64 {
        let has_witness = self.members.len() - self.plan.gateways > 1;
        if self.plan.workload.lifecycle && has_witness { DAYS_BEYOND_RULES } else { 0 }
    }

    /// Tells the only storage host that its clock is right, as its operator would after a long
    /// absence.
    pub(crate) fn confirm_clock(&mut self) -> Result<(), String> {
        if self.members.len() - self.plan.gateways > 1 {
            return Ok(());
        }
        self.confirm_clocks_of(self.members.clone())
    }

    /// The hosts whose clock was ahead for so long that they doubt its correction. They leave
    /// orphans alone for a day.
    pub(crate) fn list_set_back_clocks(&self) -> Vec<usize> {
        let hosts = self.cluster.hosts.iter().filter(|host| {
            let now = host.now(&self.cluster.world);
            host.view().is_some_and(|view| {
                view.corrected_time(now).date() > now.wall.after(CLOCK_JUMP_MAX)
            })
        });
        hosts.map(|host| host.number).collect()
    }

    pub(crate) fn confirm_clocks_of(&mut self, hosts: Vec<usize>) -> Result<(), String> {
        for host in hosts {
            let view = self.cluster.hosts[host].view().ok_or("it is down")?;
            let confirm =
                |cx| async move { clock::confirm_clock(&cx).await.expect("its database works") };
            self.cluster.start_task(host, Task::new("confirm", self.rng.seed(), view, confirm));
        }
        Ok(())
    }

    /// Waits until the objects that are days old are removed.
    pub(crate) fn wait_for_expiry(&mut self) -> Result<(), String> {
        if !self.plan.workload.lifecycle {
            return Ok(());
        }
        let end = self.cluster.world.now.after(EXPIRY_TIMEOUT);
        loop {
            let page = ClientRequest::ListPage(EXPIRING_PREFIX.to_owned(), 1, String::new());
            let page = self.expect_status(self.members[0], &page, 200)?.body;
            let first = xml_texts(&String::from_utf8_lossy(&page), "Key").concat();
            if !first.starts_with(EXPIRING_PREFIX) {
                return Ok(());
            }
            if self.cluster.world.now >= end {
                return Err(format!("{first} has not expired"));
            }
            self.run_until(self.cluster.world.now.after(Duration::from_mins(2)))?;
        }
    }
}
