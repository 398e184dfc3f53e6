//! The reports of tasks about the node's health, and their questions about it.

use std::collections::BTreeMap;

use mews_base::time::Now;
use mews_store::block::status::{DiskState, ErrorRecord};

pub use super::shortage::{MeasuredShortage, Shortage};
use super::{
    WatchReport,
    metrics_series::MetricsSample,
    quota_watch::{ActiveQuotas, QuotaSample},
};
use crate::{
    node::{
        Node, control::Command, gossip::CertificateInfo, status::Status, turnover::QuotaHolder,
    },
    problem::{Code, Problem},
};

/// Asks for the state of the node and of the cluster.
#[derive(Debug)]
pub struct ReadStatus;

impl Command for ReadStatus {
    type Answer = Status;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        let status = node.status(now);
        node.health.problems.track(&status);
        status
    }
}

/// Asks for the metrics of the last day.
#[derive(Debug)]
pub struct ReadMetricsSeries;

impl Command for ReadMetricsSeries {
    type Answer = Vec<MetricsSample>;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.health.metrics_series.samples()
    }
}

/// Shows these findings in the status.
#[derive(Debug)]
pub struct ReportWatch(pub WatchReport);

impl Command for ReportWatch {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.trust.restored_from = self.0.restored_from;
        node.health.record_watch_report(now, self.0, &mut node.cluster);
    }
}

/// Replaces this node's problems of this code.
#[derive(Debug)]
pub struct ReportProblems(pub Code, pub Vec<Problem>);

impl Command for ReportProblems {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.problems.set(now, self.0, self.1, &mut node.cluster);
    }
}

/// Asks for the names for whose TLS certificates clients wait.
#[derive(Debug)]
pub struct ListWantedCertificates;

impl Command for ListWantedCertificates {
    type Answer = Vec<String>;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.health.certificates.list_wanted()
    }
}

/// Asks for the first certificate of this name, as a client would. The answer is false if too many
/// are wanted.
#[derive(Debug)]
pub struct WantCertificate(pub String);

impl Command for WantCertificate {
    type Answer = bool;

    fn execute(self, node: &mut Node, now: Now) -> bool {
        node.request_certificate(now, &self.0)
    }
}

/// Reports that no client needs to wait for the certificate of this name any more.
#[derive(Debug)]
pub struct SettleCertificate(pub String);

impl Command for SettleCertificate {
    type Answer = ();

    fn execute(self, node: &mut Node, _: Now) {
        node.health.certificates.end_wait(&self.0);
    }
}

/// Shows the certificate that expires first, or whose order has failed, in the status.
#[derive(Debug)]
pub struct ReportCertificate(pub Option<CertificateInfo>);

impl Command for ReportCertificate {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.certificates.report(now, self.0, &mut node.cluster.membership.info);
    }
}

/// Asks for the disk errors to store, given the stored ones.
#[derive(Debug)]
pub struct MergeDiskErrors(pub ErrorRecord);

impl Command for MergeDiskErrors {
    type Answer = ErrorRecord;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.health.disks.merge_errors(now, self.0, &mut node.cluster, &mut node.jobs.schedule)
    }
}

/// Forgets the errors of these directories. The node must know the stored ones by then.
#[derive(Debug)]
pub struct ClearDiskErrors(pub Vec<String>);

impl Command for ClearDiskErrors {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.disks.clear_errors(now, &self.0, &mut node.cluster, &mut node.jobs.schedule);
    }
}

/// Asks for the state of each disk of this node.
#[derive(Debug)]
pub struct ListDiskStates;

impl Command for ListDiskStates {
    type Answer = Vec<DiskState>;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.cluster.membership.info.disks.iter().map(|disk| disk.state).collect()
    }
}

/// Asks how many bytes of held blocks the node should delete.
#[derive(Debug)]
pub struct MeasureShortage;

impl Command for MeasureShortage {
    type Answer = Shortage;

    fn execute(self, node: &mut Node, now: Now) -> Shortage {
        let deleted_bytes = node.cluster.membership.info.notices.holds.bytes;
        node.health.shortage.measure(now.mono, deleted_bytes)
    }
}

/// Asks for the free bytes of the metadata disk that the trash may count on. `None` without a
/// measurement.
#[derive(Debug)]
pub struct MeasureMetadataRoom;

impl Command for MeasureMetadataRoom {
    type Answer = Option<u64>;

    fn execute(self, node: &mut Node, _: Now) -> Self::Answer {
        node.health.disks.measure_metadata_room()
    }
}

/// Reports the bytes of deleted blocks. They lower the shortage until the disks show them as free.
#[derive(Debug)]
pub struct ReportFreed(pub u64);

impl Command for ReportFreed {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.shortage.record_freed(now.mono, self.0);
    }
}

/// Reports a page of an undo. See [`Shortage::is_undo_running`].
#[derive(Debug)]
pub struct ReportUndo;

impl Command for ReportUndo {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.shortage.undo_seen_at = Some(now.mono);
    }
}

/// Reports that the daily snapshot has found no room.
#[derive(Debug)]
pub struct ReportRefusedSnapshot;

impl Command for ReportRefusedSnapshot {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.shortage.snapshot_refused_at = Some(now.mono);
    }
}

/// Reports a write under a quota, or a change of the quota.
#[derive(Debug)]
pub struct NoteQuota {
    pub holder: QuotaHolder,
    /// Set if the quota has refused the write: its size, with that of all incomplete uploads.
    pub refused_bytes: Option<u64>,
}

impl Command for NoteQuota {
    type Answer = ();

    fn execute(self, node: &mut Node, now: Now) {
        node.health.quotas.note(now.mono, self.holder, self.refused_bytes);
    }
}

/// Asks for the quotas to measure, given samples of those that have a problem.
#[derive(Debug)]
pub struct TakeActiveQuotas(pub BTreeMap<QuotaHolder, QuotaSample>);

impl Command for TakeActiveQuotas {
    type Answer = ActiveQuotas;

    fn execute(self, node: &mut Node, now: Now) -> Self::Answer {
        node.health.quotas.take_active(now.mono, self.0)
    }
}

/// Sets whether this process has looked at all quotas. The answer is the previous value.
#[derive(Debug)]
pub struct MarkQuotasScanned(pub bool);

impl Command for MarkQuotasScanned {
    type Answer = bool;

    fn execute(self, node: &mut Node, _: Now) -> bool {
        std::mem::replace(&mut node.health.quotas.has_scanned, self.0)
    }
}
