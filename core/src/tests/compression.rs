//! Blocks travel between nodes as they are stored.

use super::{get_object, put_object};
use crate::{
    block::LoadForm,
    job::Job,
    testing::{Host, Req, cluster::Cluster},
};

fn build_log() -> Vec<u8> {
    (0..200).flat_map(|line| format!("GET /albums/{} 200\n", line / 9).into_bytes()).collect()
}

/// Two nodes with these compression levels. The first has stored a log, and the second has lost its
/// blocks.
fn build_cluster(levels: [Option<i32>; 2]) -> Cluster {
    let mut cluster = Cluster::replicated(2);
    for (host, level) in cluster.hosts.iter_mut().zip(levels) {
        host.view_mut().config.compression = level;
    }
    put_object(&mut cluster, 0, "log", build_log());
    cluster.hosts[1].lose_blocks();
    cluster
}

fn count_stored_bytes(host: &Host) -> u64 {
    let load = |block| host.files.load_as(block, LoadForm::Stored).unwrap();
    host.blocks().into_iter().map(|block| u64::from(load(block).stored_len())).sum()
}

fn take_sent_bytes(cluster: &mut Cluster) -> u64 {
    std::mem::take(&mut cluster.traffic.blocks).values().sum()
}

#[test]
fn download_and_heal_move_only_the_stored_bytes() {
    for level in [Some(1), None] {
        let mut cluster = build_cluster([Some(1), level]);
        let stored = count_stored_bytes(&cluster.hosts[0]);
        assert!(stored * 4 < build_log().len() as u64, "{stored}");
        assert_eq!(get_object(&mut cluster, 1, "log"), Ok(build_log()));
        assert_eq!(take_sent_bytes(&mut cluster), stored);
        cluster.run(1, Job::Fetch);
        assert_eq!(take_sent_bytes(&mut cluster), stored);
        assert_eq!(count_stored_bytes(&cluster.hosts[1]), stored);
    }
}

#[test]
fn range_of_compressed_blocks_from_a_peer_has_the_plain_bytes() {
    let mut cluster = build_cluster([Some(1); 2]);
    let reply = cluster.send(1, Req::get("/bucket/log").header("range", "bytes=900-2099"));
    assert_eq!(reply.body, build_log()[900..2100]);
}

#[test]
fn heal_compresses_blocks_that_arrive_uncompressed() {
    let mut cluster = build_cluster([None, Some(1)]);
    assert_eq!(get_object(&mut cluster, 1, "log"), Ok(build_log()));
    cluster.run(1, Job::Fetch);
    assert_eq!(cluster.hosts[1].blocks(), cluster.hosts[0].blocks());
    assert!(count_stored_bytes(&cluster.hosts[1]) * 4 < count_stored_bytes(&cluster.hosts[0]));
}
