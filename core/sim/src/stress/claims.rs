//! Checks that a status claims no more copies and no more availability than the hosts really hold.

use mews_core::{
    id::NodeId,
    node::{gossip::MissingBlocks, status::Status},
};

use super::Stress;
use crate::{copies, fault::PlantedFault};

impl Stress {
    /// Checks the claims of one host about all hosts that it reaches, and about the loss of each of them. The objects
    /// must be older than the status, which can be some seconds old.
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
                        "without {without:?}, host {observer} claims {claimed} copies, but a block of {object:?} has {held}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn read_claims(&self, observer: usize) -> Option<Status> {
        let mut status = self.cluster.hosts[observer].status(&self.cluster.world)?;
        if self.plan.options.fault == Some(PlantedFault::AssumedCopies) {
            let version = status.history.version();
            for node in &mut status.nodes {
                node.missing = Some(MissingBlocks { version, ..MissingBlocks::default() });
            }
        }
        Some(status)
    }
}
