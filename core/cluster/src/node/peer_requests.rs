//! The requests of peers. The node answers gossip itself, and starts a task for each other request.

use std::sync::Arc;

use mews_base::{id::NodeId, time::Now};
use mews_wire::Message;

use super::{
    LinkId, Node,
    membership::{self, DeferredGossip, ReceivedGossip},
    state::ClusterState,
};
use crate::{
    effect::PeerError,
    job::Job,
    rpc::{self, Origin, Reply, Request},
    task::Task,
};

/// The response to a peer's request.
pub enum PeerResponse {
    /// Send this answer.
    Reply(Message),
    /// Drive this task to its end, without a client. Then answer with the contents of the slot
    /// ([`PeerError::Busy`] if it is empty after a panic), and call [`Node::end_peer_request`].
    Run(Task, rpc::ReplySlot),
    /// Send nothing. The request has ended the wait for a ban that locks its sender out, and the
    /// connection is closed.
    LockedOut,
}

impl Node {
    /// Handles a peer's request that came through `link`.
    pub fn serve_peer(&mut self, now: Now, link: LinkId, message: Message) -> PeerResponse {
        let Some(peer) = self.cluster.membership.peer_of(link) else {
            return PeerResponse::Reply(self.trust.serve_guest(
                now,
                link,
                &message,
                &mut self.cluster,
            ));
        };
        self.cluster.membership.links.record_request(link, now.mono);
        if rpc::is_for_node(&message) {
            let reply = self.handle_node_request(now, link, peer, &message);
            let is_locked_out = self.cluster.membership.is_locked_out(peer);
            return if is_locked_out {
                PeerResponse::LockedOut
            } else {
                PeerResponse::Reply(reply)
            };
        }
        // A peer that is not admitted yet retries after this error. After `Unreachable`, it would
        // wait for a new connection.
        if !self.cluster.membership.is_up(peer) || !self.flow.try_begin_peer_request() {
            return PeerResponse::Reply(rpc::encode_error(PeerError::Busy));
        }
        self.cluster.membership.progress.has_writes = true;
        let (task, slot) = self.service.create_peer_task(
            Arc::clone(&self.cluster.view),
            peer,
            message,
            self.cluster.seed.child(),
        );
        // Counted like own tasks. So requests accepted with an older layout end before this node
        // claims to have left that layout.
        PeerResponse::Run(self.cluster.begin_task(task, false), slot)
    }

    /// Reports the end of a task of [`PeerResponse::Run`]. Call this once for each, with its
    /// [`Task::origin`].
    pub fn end_peer_request(&mut self, now: Now, origin: Origin) {
        self.flow.end_peer_request();
        self.end_task(now, origin);
    }

    fn handle_node_request(
        &mut self,
        now: Now,
        link: LinkId,
        peer: NodeId,
        message: &Message,
    ) -> Message {
        let gossip = match rpc::decode_request(message) {
            Ok(Request::Gossip(gossip)) => *gossip,
            Ok(Request::Meet(meeting)) => {
                let served = self.cluster.membership.serve_meeting(
                    now,
                    peer,
                    meeting,
                    &mut self.cluster.effects,
                );
                let reply = served.map_or_else(Reply::Failed, |()| Reply::Agreed);
                return rpc::encode_reply(&reply, bytes::Bytes::new());
            }
            Ok(Request::Probe(bytes)) => return membership::answer_probe(bytes),
            Ok(_) => return rpc::encode_error(PeerError::Malformed),
            Err(error) => return rpc::encode_error(error),
        };
        self.handle_gossip(now, DeferredGossip { link, gossip, lineage: message.payload.clone() });
        self.end_hearing_if_due(now);
        self.jobs.report_lag(&mut self.cluster);
        let reply = match self.cluster.membership.peer_of(link) {
            Some(_) => self.cluster.membership.build_gossip_reply(
                peer,
                now,
                self.cluster.layouts.summary(),
            ),
            // A refused peer gets no layouts.
            None => rpc::encode_error(PeerError::Unreachable),
        };
        self.reconcile(now);
        reply
    }

    fn handle_gossip(
        &mut self,
        now: Now,
        DeferredGossip { link, gossip, lineage }: DeferredGossip,
    ) {
        let summary = self.cluster.layouts.summary();
        let effects = &mut self.cluster.effects;
        let received =
            self.cluster.membership.handle_gossip(now, link, gossip, lineage, summary, effects);
        if let Some(received) = received {
            self.merge_gossip(now, received);
        }
    }

    pub(super) fn end_hearing_if_due(&mut self, now: Now) {
        let ClusterState { membership, effects, .. } = &mut self.cluster;
        let Some(held) = membership.end_hearing_if_due(now, effects) else { return };
        held.into_iter().for_each(|gossip| self.handle_gossip(now, gossip));
        self.cluster.membership.admit_connected_peers(now);
    }

    pub(super) fn merge_gossip(&mut self, now: Now, received: ReceivedGossip) {
        let ClusterState { layouts, membership, .. } = &mut self.cluster;
        if let Err(other) =
            layouts.receive_lineage(now, received.peer, &received.lineage, membership)
        {
            log::error!("node {}: {other}", received.peer);
            return;
        }
        if received.has_lost_rows {
            log::warn!(
                "according to node {}, all directories of this node were restored from an older \
                 backup. This node serves no rows until it has fetched later writes and deletions \
                 from other nodes, and its invitations are revoked",
                received.peer
            );
            // The backup may have invitations that were used or revoked later. Their tokens would
            // give out the secrets of the cluster again.
            self.cluster.change_keyring(now, |file| file.invitations.clear());
            self.cluster.layouts.mark_rows_lost();
            self.jobs.schedule.make_due(now.mono, Job::Sync);
        }
        self.try_raise_level(now);
        self.cluster.layouts.advance(now, &mut self.cluster.effects);
        self.cluster
            .membership
            .push_lineage_if_behind(received.peer, self.cluster.layouts.summary());
    }
}
