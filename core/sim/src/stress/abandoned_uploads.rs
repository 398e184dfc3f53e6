//! Uploads that their clients abandon before the month of downtime. The nodes must abort them.

use std::time::Duration;

use super::Stress;
use crate::client::{ClientRequest, TestContent, xml_texts};

/// More than a page of two rows.
const UPLOADS: u64 = 5;

/// Time for two runs of the hourly job, because the first one may precede the agreement on the
/// time.
const ABORT_TIMEOUT: Duration = Duration::from_hours(2);

const POLL_INTERVAL: Duration = Duration::from_mins(5);

impl Stress {
    fn aborts_idle_uploads(&self) -> bool {
        self.plan.options.config.upload_idle_max.is_some()
    }

    pub(super) fn abandon_uploads(&mut self) -> Result<(), String> {
        if !self.aborts_idle_uploads() {
            return Ok(());
        }
        let len = usize::try_from(self.plan.workload.block_size).unwrap_or(0);
        for number in 0..UPLOADS {
            let host = self.rng.pick(&self.members);
            let key = format!("abandoned/{number}");
            let created =
                self.expect_status(host, &ClientRequest::CreateUpload(key.clone()), 200)?;
            let id = xml_texts(&String::from_utf8_lossy(&created.body), "UploadId").concat();
            // The clients' pool has these contents too, so an abort must spare shared blocks.
            let content = TestContent { number: 10 + number, len };
            self.expect_status(host, &ClientRequest::UploadPart(key, id, 1, content), 200)?;
        }
        Ok(())
    }

    pub(super) fn wait_for_abandoned_uploads(&mut self) -> Result<(), String> {
        if !self.aborts_idle_uploads() {
            return Ok(());
        }
        self.waits_for_days = true;
        let end = self.cluster.world.now.after(ABORT_TIMEOUT);
        loop {
            let listing = self.expect_status(self.members[0], &ClientRequest::ListUploads, 200)?;
            let listing = String::from_utf8_lossy(&listing.body);
            let keys = xml_texts(&listing, "Key");
            if keys.is_empty() {
                return Ok(());
            }
            if self.cluster.world.now >= end {
                return Err(format!("uploads that are a month old are not aborted: {keys:?}"));
            }
            self.run_until(self.cluster.world.now.after(POLL_INTERVAL))?;
        }
    }
}
