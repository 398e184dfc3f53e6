//! Tests of `mewsd salvage`, and of the starts around it.

use std::fs;

use mews_core::{
    daemon::plan,
    domain::loss::{LOSS_KEY, WITNESS_KEY},
    store::{Batch, Op, Snapshot, Table},
    time::Timestamp,
};

use super::{
    store_dir::{OpenedNode, StoreDir},
    store_dir_tests::{TestHome, store_a_block},
};

const PAGE_BYTES: usize = 4096;

fn row_key(number: usize) -> Vec<u8> {
    format!("row {number:04}").into_bytes()
}

fn has_row(opened: &OpenedNode, key: &[u8]) -> bool {
    opened.db.snapshot().unwrap().get(Table::Meta, key).unwrap().is_some()
}

#[test]
fn a_single_node_salvages_by_command_what_its_start_refuses() {
    let home = TestHome::new("salvage");
    let opened = home.open_ok();
    store_a_block(&opened);
    let put = |number| Op::Merge {
        table: Table::Meta,
        key: row_key(number),
        value: vec![1; 100],
        inline: None,
    };
    opened.db.commit(&[Batch::new(Timestamp(0), (0..500).map(put).collect())]).unwrap();
    drop(opened);
    let mut bytes = fs::read(home.meta(plan::DATABASE)).unwrap();
    for page in bytes.chunks_mut(PAGE_BYTES) {
        if page[0] == 1 && page.windows(8).any(|window| window == b"database") {
            page.fill(0);
        }
    }
    fs::write(home.meta(plan::DATABASE), &bytes).unwrap();
    let refusal = home.open().err().expect("it is damaged");
    assert!(refusal.contains("`mewsd salvage`"), "{refusal}");

    let damaged = fs::read(home.meta(plan::DATABASE)).unwrap();
    let report = StoreDir::salvage(&home.setup(), Timestamp(0)).unwrap();
    let kept = home.meta("db.redb.damaged-1970-01-01T00-00-00.000Z");
    assert!(report.contains("in: meta") && report.contains(kept.to_str().unwrap()), "{report}");
    assert!(fs::read(kept).unwrap() == damaged);
    let opened = home.open_ok();
    assert!(has_row(&opened, &row_key(499)) && has_row(&opened, LOSS_KEY));
    assert!(!has_row(&opened, WITNESS_KEY));
}

#[test]
fn a_salvage_at_a_wrong_path_creates_nothing() {
    let home = TestHome::new("salvage-nothing");
    let refusal = StoreDir::salvage(&home.setup(), Timestamp(0)).unwrap_err().to_string();
    assert!(refusal.contains(plan::DATABASE) && !home.0.exists(), "{refusal}");
}
