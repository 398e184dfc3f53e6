//! A cluster of a primary zone and a second site, for the tests of kept data.

use mews_cluster::problem::Code;
use mews_core::testing::{Reply, Req, cluster::PeerCall};

use super::*;
use crate::keep::{KeepRequest, submit_request};

pub(super) const PRIMARY: [usize; 2] = [0, 1];
pub(super) const SITE: [usize; 2] = [2, 3];
pub(super) const ALL: [usize; 4] = [0, 1, 2, 3];

/// Each node of the other site has half of the partitions, so most objects have their row on one
/// and blocks on both.
pub(super) fn two_sites_layout() -> Layout {
    let mut layout = build_layout(1, 4, |partition| vec![0, 1, 2 + partition % 2]);
    SITE.iter().for_each(|at| layout.roles.get_mut(&node_id(*at)).unwrap().zone = "b".to_owned());
    layout
}

pub(super) fn two_sites() -> Cluster {
    let mut cluster = Cluster::new(4, &two_sites_layout());
    cluster.work_for(&ALL, 1);
    cluster
}

pub(super) fn crosses_line(call: &PeerCall) -> bool {
    PRIMARY.contains(&call.from) != PRIMARY.contains(&call.to)
}

/// Bytes that differ from block to block, and for each number.
pub(super) fn contents(number: u8, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&[number]).finalize_xof().fill(&mut bytes);
    bytes
}

pub(super) fn blocks(number: u8) -> Vec<u8> {
    contents(number, 5000)
}

pub(super) trait TwoSites {
    /// From now on, rows cross the line, and blocks do not.
    fn block_line(&mut self);
    /// Each of these nodes runs the first job, then each the second, and so on.
    fn run_each(&mut self, nodes: &[usize], jobs: &[Job]);
    /// These nodes run their jobs in so many steps of five minutes.
    fn work_for(&mut self, nodes: &[usize], steps: usize);
    fn expect_ok(&mut self, at: usize, req: Req) -> Reply;
    fn put_at_primary(&mut self, key: &str, body: Vec<u8>);
    fn delete_at_primary(&mut self, key: &str);
    fn upload_parts(&mut self, key: &str, parts: &[Vec<u8>]);
    fn enable_versioning(&mut self);
    /// `None` unless the other site serves the whole object.
    fn read_at_site(&mut self, key: &str) -> Option<Vec<u8>>;
    fn set_primary_up(&mut self, is_up: bool);
    /// The steps of `mews layout recover`. The objects are first restored while both layouts are in
    /// force.
    fn lose_primary(&mut self);
    fn ask_site(&mut self, request: KeepRequest);
    fn count_kept(&self, nodes: &[usize], prefix: &[u8]) -> usize;
    fn count_site_blocks(&self) -> usize;
    fn has_site_problem(&self, code: Code) -> bool;
}

impl TwoSites for Cluster {
    fn block_line(&mut self) {
        self.set_network(|call| {
            let is_block = ["StoreBlock", "LoadBlock"].iter().any(|it| call.effect.starts_with(it));
            if is_block && crosses_line(call) { Delivery::Unreachable } else { Delivery::Answered }
        });
    }

    fn run_each(&mut self, nodes: &[usize], jobs: &[Job]) {
        for (job, at) in jobs.iter().flat_map(|job| nodes.iter().map(move |at| (*job, *at))) {
            let ended = self.run_to_end(at, job);
            assert!(job != Job::Keep || ended.error.is_none(), "{at}: {ended:?}");
        }
    }

    fn work_for(&mut self, nodes: &[usize], steps: usize) {
        for _ in 0..steps {
            self.run_each(nodes, &[Job::Keep, Job::Sync, Job::Fetch, Job::Keep, Job::Queue]);
            self.elapse(Duration::from_mins(5));
        }
    }

    fn expect_ok(&mut self, at: usize, req: Req) -> Reply {
        let reply = self.send(at, req);
        assert!(reply.status < 300, "{}", reply.text());
        reply
    }

    fn put_at_primary(&mut self, key: &str, body: Vec<u8>) {
        self.expect_ok(0, Req::put(&format!("/bucket/{key}"), body));
    }

    fn delete_at_primary(&mut self, key: &str) {
        self.expect_ok(0, Req::new("DELETE", &format!("/bucket/{key}")));
    }

    fn upload_parts(&mut self, key: &str, parts: &[Vec<u8>]) {
        let created = self.expect_ok(0, Req::new("POST", &format!("/bucket/{key}?uploads")));
        let path = format!("/bucket/{key}?uploadId={}", created.element("UploadId").unwrap());
        let mut list = String::new();
        for (part, number) in parts.iter().zip(1..) {
            let sent =
                self.expect_ok(0, Req::put(&format!("{path}&partNumber={number}"), part.clone()));
            let etag = sent.header("etag").unwrap();
            list += &format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>");
        }
        let body = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.expect_ok(0, Req::new("POST", &path).body(body));
    }

    fn enable_versioning(&mut self) {
        let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.expect_ok(0, Req::put("/bucket?versioning", body));
    }

    fn read_at_site(&mut self, key: &str) -> Option<Vec<u8>> {
        let reply = self.send(SITE[0], Req::get(&format!("/bucket/{key}")));
        (reply.status == 200 && reply.body.len() as u64 == reply.len).then_some(reply.body)
    }

    fn set_primary_up(&mut self, is_up: bool) {
        self.set_down(if is_up { &[] } else { &PRIMARY });
        for (at, lost) in SITE.into_iter().flat_map(|at| PRIMARY.map(|lost| (at, lost))) {
            self.hosts[at].view_mut().peers.get_mut(&node_id(lost)).unwrap().up = is_up;
        }
    }

    fn lose_primary(&mut self) {
        let old = two_sites_layout();
        let new = layout_held_by(2, &SITE);
        self.forced_version = 2;
        self.set_layouts(&[&old, &new], 1);
        for host in &mut self.hosts {
            let is_lost = |node, _| PRIMARY.map(node_id).contains(&node);
            let ring = host.view.ring.clone().without_lost(&is_lost, &SITE.map(node_id).into());
            host.view_mut().ring = ring;
        }
        self.set_primary_up(false);
        self.work_for(&SITE, 1);
        self.set_layouts(&[&new], 2);
        self.set_primary_up(false);
        self.work_for(&SITE, 1);
    }

    fn ask_site(&mut self, request: KeepRequest) {
        for at in SITE {
            let submit = move |cx| async move { submit_request(&cx, request).await };
            self.run_flow(at, submit).unwrap();
        }
        self.work_for(&SITE, 1);
    }

    fn count_kept(&self, nodes: &[usize], prefix: &[u8]) -> usize {
        let rows = nodes.iter().flat_map(|at| self.hosts[*at].store.rows(Table::Meta));
        rows.filter(|(key, _)| key.starts_with(prefix)).count()
    }

    fn count_site_blocks(&self) -> usize {
        SITE.iter().map(|at| self.hosts[*at].count(Table::BlockCount)).sum()
    }

    fn has_site_problem(&self, code: Code) -> bool {
        SITE.iter().flat_map(|at| &self.hosts[*at].problems).any(|problem| problem.is(code))
    }
}
