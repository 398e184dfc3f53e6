//! A node whose metadata database has a bad sector.

use std::{fs, os::unix::fs::FileExt, path::Path};

use mews_core::daemon::plan;

use super::{Cluster, load::retry_until_status, mixed_nodes};
use crate::signed;

const PAGE_BYTES: usize = 4096;

/// Enough rows that the damaged page has none of those that a start reads.
const OBJECTS: usize = 200;

/// The type and the entry count of a page. With its assertions, redb checks them when it opens the
/// file.
const HEADER_BYTES: usize = 4;

/// The first byte of a page with rows.
const LEAF_PAGE: u8 = 1;

/// Overwrites the rows of each page that contains this text with zeros.
fn zero_pages_with(database: &Path, text: &[u8]) {
    let bytes = fs::read(database).expect("a database");
    let file = fs::OpenOptions::new().write(true).open(database).expect("a database");
    for (number, page) in bytes.chunks(PAGE_BYTES).enumerate() {
        if page[0] == LEAF_PAGE && page.windows(text.len()).any(|window| window == text) {
            let offset = (number * PAGE_BYTES + HEADER_BYTES) as u64;
            file.write_all_at(&[0; PAGE_BYTES - HEADER_BYTES], offset).expect("a write");
        }
    }
}

#[test]
#[ignore = "runs a cluster"]
fn a_node_restarts_to_salvage_its_damaged_database() {
    let mut cluster = Cluster::start(&mixed_nodes());
    let keys: Vec<String> = (0..OBJECTS).map(|number| format!("photo-{number}")).collect();
    let body = [7; 500];
    for key in &keys {
        assert_eq!(signed::put(&cluster.nodes[2], key, &body).status, 200);
    }
    assert!(cluster.nodes[2].terminate().success());
    let meta = cluster.nodes[2].dir().join(plan::META_DIR);
    zero_pages_with(&meta.join(plan::DATABASE), b"photo-77");
    cluster.start_again(2);
    assert!(retry_until_status(&cluster.nodes[2], "GET", "photo-77", b"", 200).body == body);

    // Each start prints its addresses.
    cluster.wait_until(|| {
        let output = cluster.nodes[2].output();
        let restart = output.split_once("restarting to salvage the metadata database");
        let is_back =
            restart.is_some_and(|(_, rest)| rest.contains(crate::daemon::LAST_ADDRESS_LABEL));
        is_back.ok_or(output)
    });
    // Reads of the damaged page have panicked, and the Admin API has another port now.
    cluster.nodes[2].forget_output_until("restarting to salvage the metadata database");
    cluster.wait_until_healed(2);
    let mut files = fs::read_dir(&meta).expect("a folder").flatten();
    assert!(files.any(|it| it.file_name().to_string_lossy().starts_with(plan::DAMAGED_PREFIX)));
    // Now each quorum needs the salvaged node.
    cluster.kill(0);
    for key in &keys {
        assert!(retry_until_status(&cluster.nodes[2], "GET", key, b"", 200).body == body);
    }
}
