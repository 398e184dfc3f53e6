//! Concurrent requests for one key are linearizable, with messages in any order and clocks that
//! differ: some order of the requests explains all answers.

use mews_golden::search;

use super::{get_object, put_object, schedules::SeededRandom};
use crate::testing::{
    Req,
    cluster::{Cluster, Session, build_layout, node_id},
};

/// The text of the object, if it exists.
type ObjectValue = Option<&'static str>;

#[derive(Clone, Copy, Debug)]
enum ClientOp {
    Put(&'static str),
    Delete,
    DeleteMany,
    Get,
    /// Writes the object if it does not exist.
    Create(&'static str),
    /// Writes the object if it has this text.
    Replace(&'static str, &'static str),
}

/// A request that is sent once the one at index `after` is answered.
#[derive(Clone, Copy, Debug)]
struct PlannedRequest {
    kind: ClientOp,
    after: Option<usize>,
}

/// A request as its client has seen it. Times are steps of the test. Two events have the same time
/// only if neither can know of the other.
#[derive(Clone, Debug)]
struct Observation {
    began: usize,
    /// `None` if the outcome is unknown.
    ended: Option<usize>,
    /// The values that the object may have had before.
    before: Vec<ObjectValue>,
    /// The new value; `None` if it has changed nothing.
    after: Option<ObjectValue>,
}

const VALUES: [&str; 4] = ["old", "a", "b", "c"];

fn value_of(found: Result<Vec<u8>, String>) -> ObjectValue {
    match found {
        Ok(body) => VALUES.into_iter().find(|value| value.as_bytes() == body),
        Err(error) => {
            assert_eq!(error, "404 NoSuchKey");
            None
        }
    }
}

impl ClientOp {
    fn to_request(self) -> Req {
        match self {
            Self::Put(text) => Req::put("/bucket/k", text),
            Self::Delete => Req::new("DELETE", "/bucket/k"),
            Self::DeleteMany => super::superseded::delete_many("k"),
            Self::Get => Req::get("/bucket/k"),
            Self::Create(text) => Req::put("/bucket/k", text).header("if-none-match", "*"),
            Self::Replace(old, text) => {
                let etag = hex::encode(fast_md5::digest(old.as_bytes()));
                Req::put("/bucket/k", text).header("if-match", etag)
            }
        }
    }

    fn observe(self, session: &Session, (began, ended): (usize, usize)) -> Observation {
        let reply = &session.running.reply;
        let ended = (reply.status < 500).then_some(ended);
        let all = || [None].into_iter().chain(VALUES.map(Some));
        let failed = reply.status < 500 && reply.status >= 400;
        let (before, after) = match self {
            Self::Put(text) => (all().collect(), Some(Some(text))),
            Self::Delete | Self::DeleteMany => (all().collect(), Some(None)),
            Self::Get if reply.status == 200 => (vec![value_of(Ok(reply.body.clone()))], None),
            Self::Get => (vec![None], None),
            Self::Create(_) if failed => (all().filter(Option::is_some).collect(), None),
            Self::Create(text) => (vec![None], Some(Some(text))),
            Self::Replace(..) if reply.status == 404 => (vec![None], None),
            Self::Replace(old, _) if failed => {
                (all().filter(|value| value.is_some_and(|value| value != old)).collect(), None)
            }
            Self::Replace(old, text) => (vec![Some(old)], Some(Some(text))),
        };
        Observation { began, ended, before, after }
    }
}

/// Whether some order of the requests that are not `done` explains their answers, beginning with
/// `value`.
fn is_linearizable(history: &[Observation], done: u32, value: ObjectValue) -> bool {
    let open = || history.iter().enumerate().filter(|(at, _)| done & 1 << at == 0);
    let first = open().filter_map(|(_, seen)| seen.ended).min();
    let Some(first) = first else { return true };
    open().filter(|(_, seen)| seen.began <= first).any(|(at, seen)| {
        seen.before.contains(&value)
            && is_linearizable(history, done | 1 << at, seen.after.unwrap_or(value))
    })
}

/// Sends each request through a gateway of its own, and delivers their calls in random order.
fn run_in_random_order(
    cluster: &mut Cluster,
    requests: &[PlannedRequest],
    chance: &mut SeededRandom,
) -> Vec<Observation> {
    let mut sessions: Vec<Option<Session>> = requests.iter().map(|_| None).collect();
    let mut times = vec![(0, usize::MAX); requests.len()];
    let is_answered = |session: &Option<Session>| {
        session.as_ref().is_some_and(|session| session.running.reply.response_count > 0)
    };
    for step in 1.. {
        for at in 0..requests.len() {
            let may = requests[at].after.is_none_or(|after| is_answered(&sessions[after]));
            if sessions[at].is_none() && may {
                sessions[at] = Some(cluster.begin(3 + at, requests[at].kind.to_request()));
                times[at].0 = 2 * step;
            }
            if is_answered(&sessions[at]) {
                times[at].1 = times[at].1.min(2 * step - 1);
            }
        }
        let calls_of = |(at, session): (usize, &Option<Session>)| {
            let calls = session.as_ref().map_or_default(Session::pending_calls);
            calls.into_iter().map(move |(id, _)| (at, id))
        };
        let calls: Vec<_> = sessions.iter().enumerate().flat_map(calls_of).collect();
        if let Some((at, id)) = calls.get(chance.below(calls.len().max(1))) {
            sessions[*at].as_mut().expect("it has calls").deliver(cluster, *id);
        } else if sessions.iter().all(is_answered) {
            break;
        } else {
            for session in sessions.iter_mut().flatten() {
                session.fire_timer(cluster);
            }
        }
    }
    let sessions = sessions.into_iter().flatten().zip(requests).zip(times);
    sessions.map(|((session, request), times)| request.kind.observe(&session, times)).collect()
}

#[test]
#[ignore = "left to .ci/run"]
fn concurrent_requests_are_linearizable() {
    check_random_orders(|_, _| {});
}

/// Nodes may disagree on that, so both kinds of writes meet.
#[test]
#[ignore = "left to .ci/run"]
fn concurrent_requests_are_linearizable_if_a_replica_seems_late() {
    check_random_orders(|cluster, chance| {
        for host in &mut cluster.hosts {
            host.view_mut().late_nodes.extend((chance.below(3) > 0).then(|| node_id(2)));
        }
    });
}

fn check_random_orders(prepare: impl Fn(&mut Cluster, &mut SeededRandom)) {
    use ClientOp::{Create, Delete, DeleteMany, Get, Put, Replace};
    let free = |kind| PlannedRequest { kind, after: None };
    let after = |kind, after| PlannedRequest { kind, after: Some(after) };
    let scenarios = [
        vec![free(Put("a")), free(Get), after(Put("b"), 1)],
        vec![free(Delete), free(Get), after(Put("b"), 1)],
        vec![free(DeleteMany), free(Get), after(Put("b"), 1)],
        vec![free(Put("a")), after(Put("b"), 0), free(Get)],
        vec![free(Put("a")), free(Put("b")), free(Get), after(Get, 2)],
        vec![free(Replace("old", "a")), free(Replace("old", "b")), free(Get), after(Get, 2)],
        vec![free(Replace("old", "a")), free(Put("b")), free(Get), after(Put("c"), 2)],
        vec![free(Delete), after(Create("a"), 0), free(Create("b")), free(Get)],
        vec![free(Replace("old", "a")), after(Replace("a", "b"), 0), free(Delete), free(Get)],
    ];
    let mut unknown = 0;
    for (seed, requests) in (0..).zip(scenarios.iter().cycle().take(search::size(45, ORDERS_TRIED)))
    {
        let mut chance = SeededRandom::new(seed);
        let mut cluster = Cluster::new(7, &build_layout(1, 7, |_| vec![0, 1, 2]));
        put_object(&mut cluster, 0, "k", "old");
        cluster.elapse(std::time::Duration::from_secs(1));
        cluster.skew.iter_mut().for_each(|skew| *skew = [0, 1, 60_000][chance.below(3)]);
        prepare(&mut cluster, &mut chance);
        let mut history = run_in_random_order(&mut cluster, requests, &mut chance);
        unknown += history.iter().filter(|seen| seen.ended.is_none()).count();
        for at in 0..3 {
            let now = usize::MAX - 3 + at;
            let value = value_of(get_object(&mut cluster, at, "k"));
            history.push(Observation {
                began: now,
                ended: Some(now),
                before: vec![value],
                after: None,
            });
        }
        assert!(is_linearizable(&history, 0, Some("old")), "{seed}: {requests:?} {history:?}");
    }
    // All replicas answer, so every client can learn the outcome of its request.
    assert_eq!(unknown, 0);
}

/// Without the rule that rows *stand* before they are shown or written again, one order in 200 is
/// not linearizable.
const ORDERS_TRIED: usize = 900;
