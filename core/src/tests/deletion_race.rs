//! A bucket is deleted while an object is written to it: the allowed outcomes, and the orders of
//! the calls.

use mews_golden::search;

use super::{
    get_path,
    schedules::{run_schedule, try_every_order},
};
use crate::testing::{
    Req,
    cluster::{Cluster, Session, build_layout},
};

/// Storage nodes that all have to agree, and two gateways for the requests. So every step is a
/// call, and may arrive at any time.
pub(super) fn cluster_with_gateways(storage: usize) -> Cluster {
    Cluster::new(storage + 2, &build_layout(1, storage + 2, |_| (0..storage).collect()))
}

/// The responses to the write and to the deletion.
pub(super) fn session_outcomes(sessions: &[Session; 2]) -> [String; 2] {
    sessions.each_ref().map(|session| session.running.reply.outcome())
}

/// A race between the write of the object `k` and the deletion of its bucket.
pub(super) struct DeletionRace {
    pub(super) cluster: Cluster,
    pub(super) sessions: [Session; 2],
    /// The content of the object, if the write wins.
    pub(super) body: Vec<u8>,
}

#[derive(Clone, Copy)]
pub(super) struct RacedBucket {
    /// The alias that both requests use.
    pub(super) name: &'static str,
    /// Buckets that exist whatever happens to this one.
    pub(super) others: &'static [&'static str],
}

impl RacedBucket {
    pub(super) fn delete(self) -> Req {
        Req::new("DELETE", &format!("/{}", self.name))
    }

    pub(super) fn put(self, key: &str, body: impl Into<bytes::Bytes>) -> Req {
        Req::put(&format!("/{}/{key}", self.name), body)
    }

    fn get(self, cluster: &mut Cluster, at: usize) -> Result<Vec<u8>, String> {
        get_path(cluster, at, &format!("/{}/k", self.name))
    }

    /// Checks that exactly one of the two has succeeded, and that every node agrees. Returns
    /// whether it was the write.
    pub(super) fn assert_one_winner(self, race: &mut DeletionRace, what: &str) -> bool {
        let DeletionRace { cluster, sessions, body } = race;
        let [made, deleted] = session_outcomes(sessions);
        let last = cluster.hosts.len() - 1;
        match (&made[..], &deleted[..]) {
            ("200", "409 BucketNotEmpty" | "409 OperationAborted") => {
                for at in 0..=last {
                    assert_eq!(self.get(cluster, at).as_ref(), Ok(&*body), "{what} at {at}");
                }
                let again = cluster.send(last, self.delete()).outcome();
                assert_eq!(again, "409 BucketNotEmpty", "{what}");
                assert_eq!(cluster.send(last, self.put("l", "x")).outcome(), "200", "{what}");
                true
            }
            ("404 NoSuchBucket", "204") => {
                self.assert_gone(cluster, what);
                false
            }
            other => panic!("{other:?} {what}"),
        }
    }

    /// Checks that the bucket is gone on every node, and that another bucket can get its name.
    pub(super) fn assert_gone(self, cluster: &mut Cluster, what: &str) {
        for at in 0..cluster.hosts.len() {
            let refused = cluster.send(at, self.put("k", "x")).outcome();
            assert_eq!(refused, "404 NoSuchBucket", "{what} at {at}");
            let listed = cluster.send(at, Req::get("/"));
            let names = listed.elements("Name");
            assert!(!names.iter().any(|name| name.contains(self.name)), "{names:?} {what} at {at}");
            assert!(
                self.others.iter().all(|other| names.contains(other)),
                "{names:?} {what} at {at}"
            );
        }
        let created = cluster.send(1, Req::put(&format!("/{}", self.name), "")).outcome();
        assert_eq!(created, "200", "{what}");
        assert_eq!(self.get(cluster, 0), Err("404 NoSuchKey".to_owned()), "{what}");
        assert_eq!(cluster.send(1, self.put("k", "again")).outcome(), "200", "{what}");
    }

    /// Tries every order of the first calls of the two. For the later calls, the write has priority
    /// in one half of the runs, and the deletion in the other. Returns how often the write won, and
    /// how often the deletion.
    pub(super) fn race_in_every_order(
        self,
        depth: usize,
        begin: impl Fn() -> DeletionRace,
    ) -> (usize, usize) {
        let mut made = 0;
        let mut played = 0;
        for deletion_first in [false, true] {
            played += try_every_order(depth, |schedule| {
                let mut race = begin();
                let DeletionRace { cluster, sessions, .. } = &mut race;
                if deletion_first {
                    sessions.reverse();
                }
                let choices = run_schedule(cluster, sessions, schedule);
                if deletion_first {
                    sessions.reverse();
                }
                made += usize::from(self.assert_one_winner(&mut race, &format!("{schedule:?}")));
                choices
            });
        }
        (made, played - made)
    }

    /// Interrupts a deletion after each of its calls, with and without the loss of its node. The
    /// next request finds the bucket either whole or gone.
    pub(super) fn interrupt_deletion(self, begin: impl Fn() -> Cluster) {
        let mut whole = 0;
        let mut gone = 0;
        for (after, lost) in
            (0..40).step_by(search::size(7, 1)).flat_map(|after| [(after, false), (after, true)])
        {
            let mut cluster = begin();
            let mut first = cluster.begin(0, self.delete());
            for _ in 0..after {
                let Some((id, _)) = first.pending_calls().first().cloned() else { break };
                first.deliver(&mut cluster, id);
            }
            let deleted = first.running.reply.status == 204;
            drop(first);
            let (next, other) = if lost { (1, 2) } else { (2, 0) };
            if lost {
                cluster.set_down(&[0]);
            }
            let what = format!("after {after}, lost: {lost}");
            match &cluster.send(next, self.put("k", "x")).outcome()[..] {
                "200" => {
                    assert!(!deleted, "{what}");
                    whole += 1;
                    assert_eq!(self.get(&mut cluster, other), Ok(b"x".to_vec()), "{what}");
                    let again = cluster.send(other, self.delete()).outcome();
                    assert_eq!(again, "409 BucketNotEmpty", "{what}");
                    let path = format!("/{}/k", self.name);
                    assert_eq!(cluster.send(next, Req::new("DELETE", &path)).status, 204, "{what}");
                    assert_eq!(cluster.send(other, self.delete()).outcome(), "204", "{what}");
                }
                "404 NoSuchBucket" => gone += 1,
                other => panic!("{other} {what}"),
            }
            cluster.set_down(&[]);
            self.assert_gone(&mut cluster, &what);
        }
        assert!(whole > 0 && gone > 0, "{whole} {gone}");
    }
}
