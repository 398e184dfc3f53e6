//! Notices that other nodes look for another node at the address of a single one. Its store was
//! then probably founded in the place of a cluster's node that had lost its disk.
//!
//! Anybody can imitate such a node, because it leaves before it proves anything. So this is only a
//! warning.

use std::time::Duration;

use mews_base::time::Instant;

use crate::problem::{Problem, Subject, code};

/// A single attempt may have broken off for any reason.
const ATTEMPTS_MIN: u32 = 3;

/// A node tries each address of a missing peer again within four minutes.
const MEMORY: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Seekers {
    attempts: u32,
    /// The time and the source of the last attempt.
    last: Option<(Instant, String)>,
}

impl Seekers {
    pub(super) fn record_attempt(&mut self, now: Instant, address: &str) {
        self.attempts = self.count_attempts(now).saturating_add(1);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.last = Some((now, host.to_owned()));
    }

    fn count_attempts(&self, now: Instant) -> u32 {
        let is_recent = self.last.as_ref().is_some_and(|(at, _)| now.since(*at) < MEMORY);
        if is_recent { self.attempts } else { 0 }
    }

    /// Among several nodes, it is usual that one has taken over the address of another.
    pub(super) fn find_problem(&self, now: Instant, is_alone: bool) -> Option<Problem> {
        let (_, host) = self.last.as_ref()?;
        if !is_alone || self.count_attempts(now) < ATTEMPTS_MIN {
            return None;
        }
        let seen = format!(
            "A node at {host} keeps looking for another node at this address. This store may have \
             been created in place of a cluster node that lost its disk."
        );
        Some(code::SECOND_STORE.report(Subject::Node, seen).acceptable("sought".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::{Now, Timestamp};
    use mews_wire::WireError;

    use super::*;
    use crate::{node::Node, problem::Severity};

    fn at(seconds: u64) -> Now {
        Now { mono: Instant(seconds * 1_000_000_000), wall: Timestamp(seconds * 1000) }
    }

    fn find_warning(node: &Node, now: Now) -> Option<Problem> {
        node.status(now).list_problems().into_iter().find(|it| it.is(code::SECOND_STORE))
    }

    #[test]
    fn single_node_warns_while_others_look_for_another_one_at_its_address() {
        let mut node = crate::testing::create_single_node(at(0));
        for (second, error) in
            [WireError::Abandoned, WireError::NotMews].iter().cycle().take(4).enumerate()
        {
            node.record_refused_link(at(second as u64), "10.0.0.2:50000", error);
        }
        assert_eq!(find_warning(&node, at(4)), None);
        node.record_refused_link(at(5), "10.0.0.2:50001", &WireError::Abandoned);
        let warning = find_warning(&node, at(5)).expect("three attempts");
        assert!(warning.severity == Severity::Warning && warning.seen.contains("10.0.0.2 "));
        node.handle_timeout(at(700));
        assert_eq!(find_warning(&node, at(700)), None);
    }

    #[test]
    fn member_of_a_cluster_may_have_the_address_of_a_former_one() {
        let mut seekers = Seekers::default();
        (0..5).for_each(|second| seekers.record_attempt(at(second).mono, "10.0.0.2:50000"));
        assert_eq!(seekers.find_problem(at(5).mono, false), None);
    }
}
