//! Connections to other nodes.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use mews_base::{id::NodeId, sort, time::Instant};

/// Identifies a connection to a peer, or an attempt at one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// An established connection.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Link {
    pub(in crate::node) peer: NodeId,
    /// The version of the protocol.
    pub(in crate::node) protocol: u8,
    /// Whether this node has dialled, or has asked for the relay.
    pub(in crate::node) outbound: bool,
    /// The node through which its bytes go, if any. Then the address is that of the relay.
    pub(in crate::node) relay: Option<NodeId>,
    /// `HOST:PORT` of the other end: the dialled address, or the source of the connection.
    pub(in crate::node) address: String,
    pub(in crate::node) since: Instant,
    /// The TCP segment size, if this node has lowered it.
    pub(in crate::node) segment_size: Option<u16>,
    /// The boot number of the peer's process, once received.
    pub(in crate::node) boot: Option<u64>,
    /// The process at the other end, once it has sent its number.
    process: Option<Process>,
    /// When the dialling end last showed that it uses this connection: when it was established, or
    /// at the peer's latest request.
    used_at: Instant,
    /// When blocks last passed it, if it is relayed.
    busy_at: Instant,
    /// When the latest request that the peer has answered was sent.
    answered_at: Option<Instant>,
}

/// A process of a peer.
#[derive(Clone, Debug)]
pub(in crate::node) struct Process {
    /// See [`Gossip::process`](super::gossip::Gossip::process).
    pub(in crate::node) number: u64,
    pub(in crate::node) hostname: String,
    /// When its first message came through the connection.
    pub(in crate::node) heard_at: Instant,
}

impl Link {
    /// Whether the process at the other end was running after another one had started.
    fn has_outlived_start_of(&self, other: &Self) -> bool {
        self.process.as_ref().zip(other.process.as_ref()).is_some_and(|(own, other)| {
            own.number != other.number && self.answered_at > Some(other.heard_at)
        })
    }

    /// A connection that is established now.
    pub(in crate::node) fn new(
        peer: NodeId,
        protocol: u8,
        outbound: bool,
        address: String,
        now: Instant,
    ) -> Self {
        Self { peer, protocol, outbound, address, since: now, used_at: now, ..Self::default() }
    }
}

/// All established connections.
#[derive(Debug, Default)]
pub(in crate::node) struct Links {
    next_id: u64,
    by_id: BTreeMap<LinkId, Link>,
    /// The same by peer, for the lookup with every request to another node.
    by_peer: BTreeMap<NodeId, Vec<LinkId>>,
    /// The number of those with a relay.
    relayed_count: usize,
}

impl Links {
    pub(in crate::node) fn allocate_id(&mut self) -> LinkId {
        let id = LinkId(self.next_id);
        self.next_id += 1;
        id
    }

    pub(in crate::node) fn insert(&mut self, id: LinkId, link: Link) {
        self.relayed_count += usize::from(link.relay.is_some());
        self.by_peer.entry(link.peer).or_default().push(id);
        self.by_id.insert(id, link);
    }

    pub(in crate::node) fn remove(&mut self, id: LinkId) -> Option<Link> {
        let link = self.by_id.remove(&id)?;
        self.relayed_count -= usize::from(link.relay.is_some());
        let of = self.by_peer.get_mut(&link.peer).expect("it is indexed");
        of.retain(|other| *other != id);
        if of.is_empty() {
            self.by_peer.remove(&link.peer);
        }
        Some(link)
    }

    pub(in crate::node) fn is_up(&self, peer: NodeId) -> bool {
        self.by_peer.contains_key(&peer)
    }

    pub(in crate::node) fn list_peers(&self) -> impl Iterator<Item = NodeId> {
        self.by_peer.keys().copied()
    }

    /// Whether there is a connection without a relay.
    pub(in crate::node) fn is_direct(&self, peer: NodeId) -> bool {
        self.of_peer(peer).any(|(_, link)| link.relay.is_none())
    }

    /// Like [`Links::is_direct`], for peers in ascending order. The node asks about all of them
    /// after each event, and a pass over both lists is several times faster than a hundred lookups.
    pub(in crate::node) fn direct_checker(&self) -> impl FnMut(&NodeId) -> bool {
        let mut up = self.by_peer.keys().peekable();
        move |peer| loop {
            match up.next_if(|next| *next <= peer) {
                Some(next) if next != peer => {}
                found => {
                    return found.is_some() && (self.relayed_count == 0 || self.is_direct(*peer));
                }
            }
        }
    }

    pub(in crate::node) fn get(&self, id: LinkId) -> Option<&Link> {
        self.by_id.get(&id)
    }

    pub(in crate::node) fn of_peer(&self, peer: NodeId) -> impl Iterator<Item = (LinkId, &Link)> {
        let ids = self.by_peer.get(&peer).into_iter().flatten();
        ids.filter_map(|id| Some((*id, self.by_id.get(id)?)))
    }

    /// Records the boot number of the peer behind `id`. Connections to its earlier processes are
    /// dead, whatever TCP says. They are removed and returned. A newer connection may lead to
    /// another machine, so it stays to be probed.
    pub(in crate::node) fn record_boot(&mut self, id: LinkId, boot: u64) -> Vec<LinkId> {
        let Some(link) = self.by_id.get_mut(&id) else { return Vec::new() };
        link.boot = Some(boot);
        let peer = link.peer;
        let since = link.since;
        let earlier = |link: &Link| match link.boot {
            Some(other) => other < boot && (link.process.is_none() || link.since <= since),
            None => link.since < since,
        };
        let dead: Vec<LinkId> = self
            .of_peer(peer)
            .filter(|(other, link)| *other != id && earlier(link))
            .map(|(other, _)| other)
            .collect();
        dead.iter().for_each(|link| drop(self.remove(*link)));
        dead
    }

    pub(in crate::node) fn record_process(&mut self, id: LinkId, process: Process) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.process.get_or_insert(process);
        }
    }

    /// The connections of all peers whose connections lead to different processes.
    pub(in crate::node) fn list_contested(&self) -> Vec<LinkId> {
        let is_contested = |ids: &&Vec<LinkId>| {
            let mut numbers =
                ids.iter().filter_map(|id| Some(self.get(*id)?.process.as_ref()?.number));
            numbers.next().is_some_and(|first| numbers.any(|other| other != first))
        };
        self.by_peer.values().filter(is_contested).flatten().copied().collect()
    }

    /// The processes of a peer that are proven to run at the same time, each with one of its
    /// connections.
    pub(in crate::node) fn list_concurrent(&self, peer: NodeId) -> Vec<(&Link, &Process)> {
        let links = || self.of_peer(peer).map(|(_, link)| link);
        let concurrent = links().filter(|link| {
            links()
                .any(|other| link.has_outlived_start_of(other) && other.has_outlived_start_of(link))
        });
        let mut found: Vec<_> =
            concurrent.filter_map(|link| Some((link, link.process.as_ref()?))).collect();
        sort::by_key(&mut found, |(link, process)| (process.number, link.relay.is_some()));
        found.dedup_by_key(|(_, process)| process.number);
        found
    }

    /// Records a request that came through `id`. If the peer has dialled this connection, it uses
    /// it, and so does this node. Of relayed connections, the newest counts: requests still arrive
    /// through a thin relay after a move.
    pub(in crate::node) fn record_request(&mut self, id: LinkId, now: Instant) {
        if let Some(link) =
            self.by_id.get_mut(&id).filter(|link| !link.outbound && link.relay.is_none())
        {
            link.used_at = now;
        }
    }

    /// Keeps a relayed connection open while blocks pass it. Returns whether it is relayed.
    pub(in crate::node) fn record_relayed_blocks(&mut self, id: LinkId, now: Instant) -> bool {
        let relayed = self.by_id.get_mut(&id).filter(|link| link.relay.is_some());
        relayed.map(|link| link.busy_at = now).is_some()
    }

    /// Records the answer to a request that was sent through `id` at this time.
    pub(in crate::node) fn record_reply(&mut self, id: LinkId, sent_at: Instant) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.answered_at = link.answered_at.max(Some(sent_at));
        }
    }

    /// The connection to use, if there are several: a direct one, if any. Both ends choose one that
    /// the node with the lesser id has dialled. That node chooses the newest, and the other end the
    /// one with the latest request. The order in which they came up does not help there, because it
    /// may differ between the two ends.
    pub(in crate::node) fn choose_link(&self, me: NodeId, peer: NodeId) -> Option<LinkId> {
        let best = |(id, link): &(LinkId, &Link)| {
            (
                link.relay.is_some(),
                link.outbound != (me < peer),
                Reverse(link.used_at),
                Reverse(*id),
            )
        };
        self.of_peer(peer).min_by_key(best).map(|(id, _)| id)
    }

    /// Connections that `me` has dialled, that have been up since `before`, and that neither end
    /// chooses. If `me` has dialled the chosen one too, the peer must have answered through it
    /// after the other was up at both ends, which takes at most `handshake`.
    pub(in crate::node) fn list_redundant(
        &self,
        me: NodeId,
        before: Instant,
        handshake: Duration,
    ) -> Vec<LinkId> {
        let candidates = self
            .by_id
            .iter()
            .filter(|(_, link)| link.outbound && link.since.max(link.busy_at) < before);
        let unused = candidates.filter(|(id, link)| {
            let chosen = self
                .choose_link(me, link.peer)
                .and_then(|chosen| Some((chosen, self.get(chosen)?)));
            chosen.is_some_and(|(chosen, other)| {
                let both = link.since.max(other.since).after(handshake);
                let agreed =
                    !other.outbound || other.answered_at.is_some_and(|asked| asked >= both);
                chosen != **id && other.since < before && agreed
            })
        });
        unused.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mews_base::id::Hash;

    const HANDSHAKE: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> Instant {
        Instant(0).after(Duration::from_secs(seconds))
    }

    fn create_two_links(outbound: bool, peer: NodeId) -> (Links, [LinkId; 2]) {
        let mut links = Links::default();
        let ids = [links.allocate_id(), links.allocate_id()];
        for id in ids {
            links.insert(id, Link::new(peer, 1, outbound, "host:1".to_owned(), at(1)));
        }
        (links, ids)
    }

    #[test]
    fn accepting_end_chooses_the_link_that_the_dialler_uses() {
        let names = [b"a", b"b"].map(|name| NodeId(Hash::of(name).0));
        for (me, peer) in [(names[0], names[1]), (names[1], names[0])] {
            let (mut links, [older, newer]) = create_two_links(false, peer);
            assert_eq!(links.choose_link(me, peer), Some(newer));
            links.record_request(older, at(2));
            assert_eq!(links.choose_link(me, peer), Some(older));
            // The other end has found that one dead, and has dialled again.
            let newest = links.allocate_id();
            links.insert(newest, Link::new(peer, 1, false, "host:1".to_owned(), at(3)));
            assert_eq!(links.choose_link(me, peer), Some(newest));
        }
    }

    #[test]
    fn duplicate_link_is_closed_once_both_ends_use_the_other() {
        let me = NodeId(Hash::of(b"a").0);
        let peer = NodeId(Hash::of(b"b").0);
        let (mut links, [older, newer]) = create_two_links(true, peer);
        assert_eq!(links.choose_link(me, peer), Some(newer));
        links.record_reply(newer, at(20));
        // The older connection may have come up at the peer only after that.
        assert_eq!(links.list_redundant(me, at(100), HANDSHAKE), []);
        links.record_reply(newer, at(40));
        assert_eq!(links.list_redundant(me, at(1), HANDSHAKE), [], "both are young");
        assert_eq!(links.list_redundant(me, at(100), HANDSHAKE), [older]);
    }
}
