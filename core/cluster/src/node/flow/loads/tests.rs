use super::*;
use crate::view::Config;

const FAST: NodeId = NodeId([1; 32]);
const THIN: NodeId = NodeId([2; 32]);

/// Two holders. `FAST` needs a second for each block.
struct Reader {
    loads: LoadScheduler,
    now: Instant,
    thin: Rate,
}

impl Reader {
    fn new(thin_rate: u64) -> Self {
        let thin = Rate { bytes_per_second: thin_rate, at: Instant(0) };
        Self { loads: LoadScheduler::default(), now: Instant(0), thin }
    }

    fn ask(&mut self, block: u8, asked: &[NodeId]) -> Option<NodeId> {
        let view = View::single(NodeId([9; 32]), 1, Config::default());
        let candidates = [FAST, THIN].into_iter().filter(|node| !asked.contains(node)).collect();
        let target = build_target(block);
        let asked = asked.to_vec();
        let lane = Lane::Long;
        let query = SourceQuery { target, bytes: 1000, lane, asked, unscheduled: None, candidates };
        let fast = Rate { bytes_per_second: 1000, at: self.now };
        let measured = |node| Some(if node == FAST { fast } else { self.thin });
        match self.loads.choose_source(self.now, &view, measured, &query) {
            SourceChoice::Wait => None,
            SourceChoice::Ask(node) => Some(node),
            SourceChoice::Release(node) => panic!("the scheduled holder {node} is released"),
        }
    }

    fn count_thin(&mut self, blocks: std::ops::Range<u8>) -> usize {
        blocks.filter(|block| self.ask(*block, &[]) == Some(THIN)).count()
    }
}

fn build_target(block: u8) -> LoadTarget {
    LoadTarget::Block(mews_base::id::Hash([block; 32]))
}

#[test]
fn holders_get_blocks_in_proportion_to_their_rates() {
    assert_eq!([1000, 500, 50].map(|rate| Reader::new(rate).count_thin(0..12)), [6, 4, 0]);
}

#[test]
fn readers_of_one_block_ask_one_holder() {
    let mut reader = Reader::new(1000);
    assert_eq!([1, 1, 2, 2].map(|it| reader.ask(it, &[])), [FAST, FAST, THIN, THIN].map(Some));
}

#[test]
fn holder_is_overtaken_once_it_turns_out_slow_or_overdue() {
    let mut reader = Reader::new(1000);
    reader.count_thin(0..2);
    assert_eq!(reader.ask(1, &[THIN]), None);
    reader.thin.bytes_per_second = 50;
    assert_eq!(reader.ask(1, &[THIN]), Some(FAST));

    let mut reader = Reader::new(1000);
    reader.ask(0, &[]);
    let answers = [1, 2, 3].map(|seconds| {
        reader.now = Instant(0).after(Duration::from_secs(seconds));
        reader.ask(0, &[FAST])
    });
    assert_eq!(answers, [None, None, Some(THIN)]);
}

#[test]
fn old_rate_is_tried_again_with_one_block_of_a_long_download() {
    let mut reader = Reader::new(50);
    reader.now = reader.now.after(RATE_AGE_MAX * 100);
    assert_eq!([reader.count_thin(0..2), reader.count_thin(2..12)], [0, 1]);
}

#[test]
fn ended_and_abandoned_loads_leave_the_queues() {
    let mut reader = Reader::new(900);
    reader.ask(0, &[]);
    reader.loads.end_load(reader.now, build_target(0), FAST, true);
    assert_eq!(reader.ask(1, &[]), Some(FAST));
    reader.now = reader.now.after(LEASE);
    assert_eq!(reader.ask(2, &[]), Some(FAST));
}

#[test]
fn block_that_others_pass_is_overtaken_only_after_many() {
    let mut reader = Reader::new(400);
    reader.ask(0, &[]);
    let overtaken = (1..20).find(|block| {
        reader.ask(*block, &[THIN]);
        reader.now = reader.now.after(Duration::from_secs(1));
        reader.loads.end_load(reader.now, build_target(*block), FAST, true);
        reader.ask(0, &[FAST]).is_some()
    });
    assert_eq!(overtaken, Some(12));
}
