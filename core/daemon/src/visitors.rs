//! Limits the visitors of websites, over all ports. At the limit, a newcomer replaces the visitor
//! that loses least.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr, time::Duration};

use crate::{downloads::SILENCE_MIN, unproven::Subnet};

/// A handshake and a request may take this long, so a silent download yields before a younger
/// connection. Otherwise, the six connections of a browser would replace each other while paused
/// videos keep all other places.
const ARRIVAL_TIME: Duration = Duration::from_secs(1);

/// What a connection is doing, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Its last answer is sent, and no byte of a further request has arrived.
    Idle(Duration),
    /// It has had no answer yet, or the head of its next request is incomplete.
    Unanswered(Duration),
    /// Its client accepts no bytes.
    Silent(Duration),
    Busy,
}

/// The holder of a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VisitorKind {
    /// A connection to a port for websites.
    Connection,
    /// A request on the port of the S3 API. That port has its own rules for idle and unanswered
    /// connections.
    Request,
}

/// The places for visitors. `C` is the handle that closes a connection.
#[derive(Debug)]
pub struct Visitors<C> {
    places: usize,
    last_id: u64,
    visitors: BTreeMap<u64, Visitor<C>>,
}

#[derive(Debug)]
struct Visitor<C> {
    kind: VisitorKind,
    network: Subnet,
    connection: C,
}

impl<C> Visitors<C> {
    pub fn new(places: usize) -> Self {
        Self { places, last_id: 0, visitors: BTreeMap::new() }
    }

    /// Returns the ID of a new visitor and, at the limit, the connection to close for it. `None`
    /// refuses the visitor.
    pub fn take_place(
        &mut self,
        kind: VisitorKind,
        from: IpAddr,
        connection: C,
        activity: impl Fn(&C) -> Activity,
    ) -> Option<(u64, Option<C>)> {
        let network = Subnet::from(from);
        let mut replaced = None;
        if self.visitors.len() >= self.places {
            replaced = self.release_place(self.choose_victim(network, activity)?);
        }
        self.last_id += 1;
        self.visitors.insert(self.last_id, Visitor { kind, network, connection });
        Some((self.last_id, replaced))
    }

    /// `None` if the visitor was replaced before.
    pub fn release_place(&mut self, id: u64) -> Option<C> {
        self.visitors.remove(&id).map(|visitor| visitor.connection)
    }

    fn choose_victim(&self, newcomer: Subnet, activity: impl Fn(&C) -> Activity) -> Option<u64> {
        let mut idle = None;
        let mut silent = None;
        // The number of unanswered connections of each network, and the oldest one.
        let mut networks = BTreeMap::from([(newcomer, (1_usize, None))]);
        for (id, visitor) in &self.visitors {
            let rank = |time| Some((time, Reverse(*id)));
            let is_connection = visitor.kind == VisitorKind::Connection;
            match activity(&visitor.connection) {
                Activity::Idle(time) if is_connection => idle = idle.max(rank(time)),
                Activity::Unanswered(time) if is_connection => {
                    let (count, oldest) = networks.entry(visitor.network).or_default();
                    *count += 1;
                    *oldest = rank(time).max(*oldest);
                }
                Activity::Silent(time) if time >= SILENCE_MIN => silent = silent.max(rank(time)),
                Activity::Idle(_)
                | Activity::Unanswered(_)
                | Activity::Silent(_)
                | Activity::Busy => {}
            }
        }
        let unanswered = networks.into_values().max().and_then(|(_, oldest)| oldest);
        let overdue = unanswered.filter(|(time, _)| *time >= ARRIVAL_TIME);
        let (_, Reverse(id)) = idle.or(overdue).or(silent).or(unanswered)?;
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::{Activity::*, VisitorKind::*, *};

    const SECOND: Duration = Duration::from_secs(1);

    /// Takes all places for these visitors, each with the number of its network. Then busy
    /// newcomers of network 0 arrive until one is refused. Returns the indexes of the replaced
    /// visitors.
    fn list_replaced(kind: VisitorKind, present: &[(u8, Activity)]) -> Vec<usize> {
        let mut visitors = Visitors::new(present.len());
        let activity = |index: &usize| present.get(*index).map_or(Busy, |(_, it)| *it);
        let mut arrive = |network, index| {
            visitors.take_place(kind, IpAddr::from([10, 0, 0, network]), index, activity)
        };
        for (index, (network, _)) in present.iter().enumerate() {
            assert_eq!(arrive(*network, index).unwrap().1, None, "below the limit");
        }
        std::iter::from_fn(|| arrive(0, usize::MAX)).map(|(_, closed)| closed.unwrap()).collect()
    }

    #[test]
    fn idle_connections_yield_first_then_unanswered_ones_then_silent_downloads() {
        let present = [
            Silent(10 * SECOND),
            Silent(60 * SECOND),
            Unanswered(SECOND),
            Unanswered(5 * SECOND),
            Idle(Duration::ZERO),
            Idle(SECOND),
            Silent(9 * SECOND),
            Busy,
        ];
        let present = present.map(|activity| (1, activity));
        assert_eq!(list_replaced(Connection, &present), [5, 4, 3, 2, 1, 0]);
        assert_eq!(list_replaced(Request, &present), [1, 0]);
    }

    #[test]
    fn network_with_the_most_unanswered_connections_yields_first() {
        let present = [1, 2, 2, 2, 0].map(|network| (network, Unanswered(SECOND)));
        assert_eq!(list_replaced(Connection, &present), [1, 2, 4, 0, 3]);
    }

    #[test]
    fn visitors_that_arrive_together_replace_silent_downloads_before_each_other() {
        let present = [(0, Unanswered(SECOND / 2)), (1, Silent(10 * SECOND))];
        assert_eq!(list_replaced(Connection, &present), [1, 0]);
    }
}
