//! A former holder restores a deleted object, whose references have tombstones on the present
//! holders.

use mews_store::digest::{FULL_COPY_TABLES, SHARDED_TABLES};

use super::{
    tombstones::{merge_op, shard_position},
    *,
};
use crate::facts::offload_progress::{OffloadRow, PROGRESS_ROW};

#[test]
fn live_reference_delays_its_tombstone_unless_the_former_holder_waits_for_the_collection() {
    for (restore, tombstones_left) in [(false, 1), (true, 0)] {
        let block = Hash([0x12; 32]);
        let moved = usize::from(Position::of_block(block).0 >> 8);
        let holders = |partition| if partition == moved { vec![0, 1, 3] } else { vec![0, 1, 2] };
        let lent = build_layout(2, 4, holders);
        let mut cluster = cluster_with_layouts(&[layout_held_by(1, &[0, 1, 2]), lent.clone()]);
        cluster.activate_layouts(&[lent]);

        let row_key = key::block_ref(block, test_id(5));
        for at in [0, 1, 3] {
            cluster.hosts[at].apply_ops(vec![merge_op(row_key.clone(), &BlockRefRow::Dropped)]);
        }
        let live = BlockRefRow::Live { owner: Some(shard_position()) };
        let mut progress = OffloadRow { version: 2, oldest: 2, restore, ..OffloadRow::default() };
        progress.hand_over.tables_done = FULL_COPY_TABLES.len() + SHARDED_TABLES.len();
        cluster.hosts[2].apply_ops(vec![merge_op(row_key, &live), PROGRESS_ROW.set_op(&progress)]);

        cluster.run_jobs_for_days();
        for at in [0, 1, 3] {
            assert_eq!(cluster.hosts[at].count(Table::BlockRef), tombstones_left, "{restore}");
        }
    }
}

#[test]
fn files_wait_for_the_references_after_a_new_layout_or_a_partial_restoration() {
    let cluster = cluster_with_layouts(&[layout_held_by(2, &[0, 1, 2])]);
    let view = &cluster.hosts[0].view;
    let restoring = OffloadRow { version: 1, oldest: 1, restore: true, ..OffloadRow::default() };
    let mut after_layout = restoring.clone();
    after_layout.follow_layouts(view);
    let mut after_partial = restoring;
    after_partial.end_partial_restoration(1);

    for mut progress in [after_layout, after_partial] {
        assert!(!progress.restore);
        assert!(progress.awaits_references(view));
        progress.hand_over.tables_done = FULL_COPY_TABLES.len() + SHARDED_TABLES.len();
        progress.record_end(view, cluster.now.wall, true);
        assert!(!progress.awaits_references(view));
    }
}
