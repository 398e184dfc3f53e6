//! The host's reports about requests, disks and certificates. The node passes each to the parts
//! that it concerns.

use core::net::IpAddr;
use std::time::Duration;

use mews_base::{
    id::{NodeId, Position},
    time::Now,
};
use mews_http::reject::Reject;

use super::{Api, Node, gossip::DiskReport, pace::Waits, salvage::DatabaseReport};
use crate::{effect::PeerError, trace::TraceEntry};

impl Node {
    /// Reports that another node has failed a task's call. Call this for every such error.
    pub fn record_peer_failure(&mut self, now: Now, peer: NodeId, error: &PeerError) {
        if *error == PeerError::Outdated {
            self.cluster.membership.schedule_gossip(peer);
            self.reconcile(now);
        }
    }

    /// Reports a write that has not reached `peer`. That node now lacks something, and learns of it
    /// when it is connected again.
    pub fn record_missed_write(&mut self, peer: NodeId, bytes: usize) {
        self.cluster.membership.record_missed_write(peer, bytes);
    }

    /// Reports a block or a [replicated](mews_store::Batch::is_replicated) batch that this node has
    /// refused or failed to store. A quorum of the other replicas may have it.
    pub fn record_failed_store(&mut self) {
        let sets = self.cluster.view.ring.write_sets(Position(0));
        // The only replica refuses every conditional write that fails.
        if sets.len() > 1 || sets.iter().any(|set| set.nodes.len() > 1) {
            self.cluster.membership.record_own_missed_write();
        }
    }

    /// Reports that a commit is sent to a node, which may be this one. Not for jobs, whose commits
    /// yield to others.
    pub fn record_commit_start(&mut self, now: Now, at: NodeId) {
        self.flow.commits.record_start(now, at, &self.cluster.view);
    }

    /// Reports the end of such a commit, also if its task no longer waits for it.
    pub fn record_commit_end(&mut self, now: Now, at: NodeId, has_failed: bool) {
        // A node that is down is late anyway, and these failures say nothing about it after its
        // return.
        let is_down = self.cluster.view.peers.get(&at).is_some_and(|peer| !peer.up);
        self.flow.commits.record_end(now, at, has_failed && !is_down);
    }

    /// Records a request's waits and failure: see
    /// [`Effect::Waited`](crate::effect::Effect::Waited).
    pub fn record_waits(&mut self, now: Now, waits: &Waits) {
        self.flow.pacer.record_waits(now.mono, waits);
        self.health.record_waits(now, waits, &mut self.cluster.membership.info);
    }

    /// Adds a request to the trace: see
    /// [`Task::take_trace_entry`](crate::task::Task::take_trace_entry).
    pub fn record_request(&mut self, entry: TraceEntry) {
        self.trace.record_request(entry);
    }

    /// Adds a request or a connection to the trace that the host has refused without a task.
    pub fn record_reject(&mut self, now: Now, api: Api, peer: IpAddr, reject: Reject) {
        if api != Api::Admin {
            self.trace.record_request(TraceEntry::from_reject(now, api, peer, reject));
        }
    }

    /// Records a measurement of the disks. Call this every second.
    pub fn record_disks(&mut self, now: Now, report: DiskReport) {
        let Self { cluster, health, jobs, .. } = self;
        jobs.publish_faulty_dirs(now, &report.disks, cluster, &mut health.problems);
        health.record_disks(now, report, cluster, &mut jobs.schedule);
    }

    /// Reports the findings as problems. Returns whether to restart for a salvage now. Call this
    /// every few seconds.
    pub fn record_database(&mut self, now: Now, report: &DatabaseReport) -> bool {
        self.health.record_database(now, report, &mut self.cluster);
        if !report.is_damaged {
            return false;
        }
        let status = self.status(now);
        self.health.decide_salvage(&status, report, &mut self.cluster)
    }

    /// Tells the peers why this node is about to stop. Returns how long it should keep running for
    /// that.
    pub fn announce_database_failure(&mut self, now: Now, reason: String) -> Duration {
        let Self { cluster, health, jobs, .. } = self;
        health.disks.announce_database_failure(now, reason, cluster, &mut jobs.schedule)
    }

    /// Reports those of the node's directories that are on FUSE file systems.
    pub fn record_fuse_dirs(&mut self, now: Now, dirs: &[String]) {
        self.health.problems.report_settings(now, dirs, &mut self.cluster);
    }

    /// Asks for the certificate of a name, for a client that waits in its TLS handshake. False if
    /// none will come.
    pub fn request_certificate(&mut self, now: Now, name: &str) -> bool {
        self.view().config.acme.is_some()
            && self.health.certificates.request(now, name, &mut self.jobs.schedule)
    }

    /// Whether the certificate of this name is still being ordered, or about to be.
    pub fn is_certificate_wanted(&self, name: &str) -> bool {
        self.health.certificates.is_wanted(name)
    }
}
