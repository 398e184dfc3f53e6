//! Checks that a status claims no more copies than the hosts really hold, and exactly their
//! availability.

use std::collections::BTreeSet;

use mews_core::{
    admin_api::call::Call,
    id::NodeId,
    node::{gossip::MissingBlocks, status::Status},
    store::Table,
    table::key,
};

use super::Stress;
use crate::{
    client::{ClientRequest, TestContent},
    convergence::{decode_position, read_rows},
    copies,
    fault::PlantedFault,
};

impl Stress {
    /// Checks the claims of one host about all hosts that it reaches, and about the loss of each of
    /// them. The objects must be older than the status, which can be some seconds old.
    pub(crate) fn check_copy_claims(&self, observer: usize) -> Result<(), String> {
        let Some(status) = self.read_claims(observer) else { return Ok(()) };
        let up: Vec<NodeId> = status.nodes.iter().filter(|it| it.up).map(|it| it.id).collect();
        if self.cluster.hosts.iter().any(|host| !host.is_up() && up.contains(&host.node)) {
            // It has not noticed that yet.
            return Ok(());
        }
        let blocks = copies::locate_blocks(&self.cluster, &self.cluster.hosts[observer])?;
        for without in [None].into_iter().chain(up.iter().copied().map(Some)) {
            let is_reached = |node: NodeId| up.contains(&node) && Some(node) != without;
            let claim = status.assess_with(is_reached);
            let is_readable = claim.partitions > 0 && claim.readable == claim.partitions;
            let claimed = claim.complete_copies.0.max(is_readable.into());
            for (object, holders) in &blocks {
                let held = holders.iter().filter(|node| is_reached(**node)).count();
                if held < claimed {
                    return Err(format!(
                        "without {without:?}, host {observer} claims {claimed} copies, but a block \
                         of {object:?} has {held}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Reads and overwrites the small objects with this prefix at every host. Each request must
    /// succeed exactly if the host's status says so for the object's partition.
    pub(crate) fn check_availability_claims(&mut self, prefix: &str) -> Result<(), String> {
        let mut row_keys = BTreeSet::new();
        for host in 0..self.cluster.hosts.len() {
            row_keys.extend(read_rows(&self.cluster, host, Table::Object)?.into_keys());
        }
        row_keys.retain(|row_key| key::parse_object_key(row_key).starts_with(prefix.as_bytes()));
        assert!(!row_keys.is_empty(), "no object has the prefix {prefix}");
        for host in 0..self.cluster.hosts.len() {
            let status = self.read_claims(host).ok_or("a host is down")?;
            let partitions = status.assess().partitions;
            for row_key in &row_keys {
                let partition = (usize::from(decode_position(row_key).0) * partitions) >> 16;
                let claim = status.assess_partitions(partition..partition + 1, |_| true);
                let name = String::from_utf8_lossy(key::parse_object_key(row_key)).into_owned();
                let put = ClientRequest::Put(name.clone(), TestContent { number: 0, len: 9 });
                for (request, works) in
                    [(ClientRequest::Get(name), claim.readable), (put, claim.writable)]
                {
                    self.expect_status(host, &request, if works == 1 { 200 } else { 503 })
                        .map_err(|error| format!("the status claims {claim:?}, but {error}"))?;
                }
            }
        }
        Ok(())
    }

    /// Checks each kind of request at a host, in a cluster whose hosts all hold everything. Reads
    /// the objects `large` and `small`, and writes others.
    pub(crate) fn check_request_claims(
        &mut self,
        host: usize,
        large: TestContent,
    ) -> Result<(), String> {
        let Some(status) = self.read_claims(host) else { return Ok(()) };
        let claim = status.assess();
        let can_read = claim.readable > 0;
        let can_write = claim.writable > 0;
        let has_rows = can_read || claim.lacking_blocks > 0;
        let may_read = has_rows || claim.stalled > 0;
        let put = |content| ClientRequest::Put(format!("new-{}", large.number), content);
        for (request, must_work, may_work) in [
            (ClientRequest::Get("small".to_owned()), has_rows, may_read),
            (ClientRequest::Get("large".to_owned()), can_read, may_read),
            // It needs no data disk.
            (put(TestContent { len: 9, ..large }), can_write, claim.with_quorum > 0),
            (put(large), can_write, can_write),
        ] {
            // A request that needs a hung disk may get no answer in time.
            let answer = self.call(host, &request).map(|it| (it.head.status, it.complete));
            let is_true = if matches!(answer, Ok((..300, true))) { may_work } else { !must_work };
            if !is_true {
                return Err(format!(
                    "host {host} claims {claim:?}, but {request:?} got {answer:?}"
                ));
            }
        }
        // The change waits for every reachable node, and a commit on the own disk has no timeout.
        let own = status.nodes.iter().find(|node| node.id == status.node);
        if own.is_some_and(|node| node.find_faulty_metadata_disk().is_some()) {
            return Ok(());
        }
        let created = self.call_admin(host, Call::CreateKey, "", &serde_json::json!({}));
        if created.is_ok() != claim.can_change_buckets {
            return Err(format!("host {host} claims {claim:?}, but CreateKey got {created:?}"));
        }
        Ok(())
    }

    fn read_claims(&self, observer: usize) -> Option<Status> {
        let mut status = self.cluster.hosts[observer].status(&self.cluster.world)?;
        if self.plan.options.fault == Some(PlantedFault::AssumedCopies) {
            let version = status.lineage.version();
            for node in &mut status.nodes {
                node.missing = Some(MissingBlocks { version, ..MissingBlocks::default() });
            }
        }
        Some(status)
    }
}
