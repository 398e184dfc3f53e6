//! S3 on several nodes in memory: guarantees, and numbers of round trips.

mod access;
mod bucket_creation;
mod buckets;
mod compression;
mod conditional;
mod conditional_races;
mod copies;
mod copy_trips;
mod dates;
mod delete_pages;
mod deleted_keys;
mod deletion;
mod deletion_race;
mod digests;
mod edits;
mod events;
mod failed_grants;
mod forced_layout;
mod growth;
mod hung_disk;
mod late_commits;
mod layouts;
mod lifecycle;
mod linearizable;
mod listings;
mod local_alias;
mod lock;
mod lock_clock;
mod minorities;
mod multipart;
mod outages;
mod own_zone;
mod promotions;
mod proposals;
mod ranges;
mod read_repair;
mod refused_writes;
mod reshard;
mod round_trips;
mod schedules;
mod slow_lines;
mod stale_reads;
mod superseded;
mod tagging;
mod unauthenticated;
mod versions;
mod wrong_clocks;

use crate::testing::{
    Req,
    cluster::{Cluster, build_layout},
};

/// Bytes that do not repeat from block to block.
fn test_bytes(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

/// Stores an object through a node. Fails the test if the response is an error.
fn put_object(cluster: &mut Cluster, at: usize, key: &str, body: impl Into<bytes::Bytes>) {
    let reply = cluster.send(at, Req::put(&format!("/bucket/{key}"), body));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
}

/// Reads an object through a node. Returns its bytes, or the error.
fn get_object(cluster: &mut Cluster, at: usize, key: &str) -> Result<Vec<u8>, String> {
    get_path(cluster, at, &format!("/bucket/{key}"))
}

/// Does the same with an object in any bucket.
fn get_path(cluster: &mut Cluster, at: usize, path: &str) -> Result<Vec<u8>, String> {
    let reply = cluster.send(at, Req::get(path));
    if reply.status != 200 {
        return Err(reply.outcome());
    }
    assert_eq!(reply.body.len() as u64, reply.len, "a body cut short");
    Ok(reply.body)
}

/// Six storage nodes and a gateway. Each partition is on three nodes, and adjacent partitions are
/// on different ones.
fn spread_cluster() -> Cluster {
    Cluster::new(7, &build_layout(1, 7, |p| vec![p % 6, (p + 1) % 6, (p + 2) % 6]))
}
