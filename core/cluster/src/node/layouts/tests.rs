use mews_base::time::Timestamp;

use super::*;

const ME: NodeId = NodeId([1; 32]);
const PEER: NodeId = NodeId([2; 32]);
const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Adds the peer with this capacity, as version 2.
fn build_lineage(capacity: u64) -> Lineage {
    let first = encode_first_layout(ME, default_role(1 << 40), CLUSTER);
    let mut lineage = Lineage::decode(&first).unwrap();
    lineage.stage_role(PEER, Some(default_role(capacity)), Timestamp(1)).unwrap();
    let draft = lineage.draft().unwrap();
    lineage.apply(draft, CLUSTER, Timestamp(1)).unwrap();
    lineage
}

fn finish_saves(layouts: &mut Layouts) {
    let now = Now::default();
    loop {
        layouts.advance(now, &mut Effects::default());
        let Some((effect, ..)) = layouts.saving else { return };
        assert_eq!(layouts.handle_saved(now, effect, &Ok(())), Some(true));
    }
}

/// A third node may send the losing layout once more, and its message changes nothing else.
#[test]
fn a_conflict_that_is_reported_again_does_not_stall_the_layout_change() {
    let rivals = [build_lineage(1 << 40), build_lineage(1 << 41)];
    let first = encode_first_layout(ME, default_role(1 << 40), CLUSTER);
    let mut layouts = Layouts::load(ME, Level::CURRENT, Some(&first), 1, false).unwrap();
    let task = layouts.begin_task(false);
    for lineage in rivals.iter().chain(&rivals) {
        layouts.merge(lineage, PEER).unwrap();
        finish_saves(&mut layouts);
    }
    assert_eq!(layouts.saved().trackers().get(Step::Ack, ME), 1, "the task delays it");
    layouts.end_task(task);
    finish_saves(&mut layouts);
    assert_eq!(layouts.saved().trackers().get(Step::Ack, ME), 2);
    assert_eq!(Vec::from_iter(layouts.saved().conflicts()), [2]);
}
