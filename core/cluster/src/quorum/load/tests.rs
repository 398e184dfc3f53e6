//! A gateway loads blocks from three holders that it takes for nearby.

use std::{collections::VecDeque, sync::Arc};

use mews_base::{seed::Seed, time::Now};
use mews_store::block::encoding::encode_block;
use mews_wire::Rate;

use super::*;
use crate::{
    effect::{Completion, Effect, EffectId, LocalEffect, PeerEffect},
    flow::join_all,
    node::loads::LoadScheduler,
    task::Task,
    testing::{build_layout, node_id},
    view::{Config, Consistency, Peer, Ring, SlowRates},
};

const BLOCK_LEN: u32 = 1_000_000;
const TICK: Duration = Duration::from_millis(10);

/// The ticks of traffic after which a receiver has measured a rate.
const SAMPLE_TICKS: u32 = 25;

/// Bytes per tick.
const HOME_LINE: u32 = 12_500;
const FAST_LINE: u32 = BLOCK_LEN;
const HUNG: u32 = 0;

/// A holder sends the requested blocks one after the other.
#[derive(Default)]
struct Holder {
    bytes_per_tick: u32,
    /// The requests, and their unsent bytes.
    queue: VecDeque<(EffectId, u32)>,
    busy_ticks: u32,
    measured: Option<Rate>,
}

impl Holder {
    /// Sends for one tick. Returns the request whose block is complete.
    fn send_bytes(&mut self, now: Now) -> Option<EffectId> {
        let (_, unsent) = self.queue.front_mut().filter(|_| self.bytes_per_tick != HUNG)?;
        *unsent -= self.bytes_per_tick;
        self.busy_ticks += 1;
        if self.busy_ticks.is_multiple_of(SAMPLE_TICKS) {
            let bytes_per_second = u64::from(self.bytes_per_tick) * 100;
            self.measured = Some(Rate { bytes_per_second, at: now.mono });
        }
        self.queue.pop_front_if(|(_, unsent)| *unsent == 0).map(|(id, _)| id)
    }
}

struct Gateway {
    view: Arc<View>,
    now: Now,
    scheduler: LoadScheduler,
    holders: [Holder; 3],
}

impl Gateway {
    fn new(lines: [u32; 3]) -> Self {
        let layout = build_layout(1, 4, |_| vec![0, 1, 2]);
        let peer = Peer {
            up: true,
            rtt: Some(LOCAL_RTT / 2),
            clock: None,
            boot: 0,
            slow_rates: SlowRates::default(),
            relay: None,
            holds_rows_back: false,
        };
        let view = Arc::new(View {
            ring: Ring::new(&[&layout], 1, &[], Consistency::Consistent, &|node| (0, node)),
            peers: (0..3).map(|index| (node_id(index), peer)).collect(),
            ..View::single(node_id(3), 1, Config::default())
        });
        let holders = lines.map(|bytes_per_tick| Holder { bytes_per_tick, ..Holder::default() });
        Self { view, now: Now::default(), scheduler: LoadScheduler::default(), holders }
    }

    /// Loads these blocks at once, and returns the time that this takes.
    fn load_blocks(&mut self, blocks: &[u8]) -> Duration {
        let hashes: Vec<Hash> = blocks.iter().map(|number| Hash([*number; 32])).collect();
        let flow = |cx: Cx| async move {
            let loads = hashes.iter().map(|hash| load_block(&cx, *hash, BLOCK_LEN));
            assert!(join_all(loads.collect()).await.iter().all(Result::is_ok));
        };
        let mut task = Task::new("downloads", Seed::new([1; 32]), Arc::clone(&self.view), flow);
        let began = self.now.mono;
        task.start(self.now);
        self.perform_effects(&mut task);
        while !task.is_done() {
            assert!(self.now.mono.since(began) < Duration::from_mins(1), "the loads never end");
            self.now.mono = self.now.mono.after(TICK);
            for index in 0..self.holders.len() {
                if let Some(id) = self.holders[index].send_bytes(self.now) {
                    let block = encode_block(vec![0].into(), None);
                    task.handle_event(self.now, id, Completion::Loaded(Ok(block)));
                    self.perform_effects(&mut task);
                }
            }
            task.handle_timeout(self.now);
            self.perform_effects(&mut task);
        }
        self.now.mono.since(began)
    }

    fn perform_effects(&mut self, task: &mut Task) {
        while let Some((id, effect)) = task.poll_effect() {
            if let Effect::At(node, PeerEffect::LoadBlock { .. }) = effect {
                self.holders[find_index(node)].queue.push_back((id, BLOCK_LEN));
            } else if let Effect::Cancel(cancelled) = effect {
                for holder in &mut self.holders {
                    holder.queue.retain(|(id, _)| *id != cancelled);
                }
            } else if let Effect::Local(LocalEffect::Control(command)) = effect {
                let answer = self.answer_command(command);
                task.handle_event(self.now, id, Completion::Control(answer));
            }
        }
    }

    fn answer_command(&mut self, command: control::AnyCommand) -> control::AnyAnswer {
        let Self { view, now, scheduler, holders } = self;
        let measured = |node| holders[find_index(node)].measured;
        // The node learns of slow lines, while the running task keeps its view.
        let mut view = View::clone(view);
        for (node, peer) in &mut view.peers {
            let rate = measured(*node).map(|rate| rate.bytes_per_second);
            peer.slow_rates.incoming = rate.filter(|rate| *rate < FAST_RATE);
        }
        let chosen = command.answer_with(|control::ChooseSource(query)| {
            scheduler.choose_source(now.mono, &view, measured, &query)
        });
        let answer = chosen.or_else(|command| {
            command.answer_with(|control::EndLoad { target, from, has_arrived }| {
                scheduler.end_load(now.mono, target, from, has_arrived);
            })
        });
        answer.expect("a load talks only to the scheduler")
    }

    /// The bytes that all holders have sent, in percent of one block.
    fn count_sent_percent(&self) -> u32 {
        let sent = self.holders.iter().map(|holder| holder.busy_ticks * holder.bytes_per_tick);
        sent.sum::<u32>() / (BLOCK_LEN / 100)
    }
}

fn find_index(node: NodeId) -> usize {
    (0..3).find(|index| node_id(*index) == node).expect("a holder")
}

#[test]
fn blocks_are_not_sent_twice_after_the_lines_have_become_slow() {
    let mut gateway = Gateway::new([HOME_LINE; 3]);
    let took = gateway.load_blocks(&[0, 1, 2, 3, 4, 5, 6, 7]);
    let sent = gateway.count_sent_percent();
    assert!(sent <= 800 * 5 / 4, "the holders have sent {sent} % of a block for 8 blocks");
    // One line alone needs 6.4 s.
    assert!(took < Duration::from_secs(4), "{took:?}");
}

#[test]
fn outdated_view_causes_no_second_request_once_the_line_is_measured() {
    let mut gateway = Gateway::new([HOME_LINE; 3]);
    gateway.load_blocks(&[0]);
    let before = gateway.count_sent_percent();
    gateway.load_blocks(&[1]);
    assert_eq!(gateway.count_sent_percent() - before, 100);
}

#[test]
fn hung_holder_is_passed_at_the_first_review() {
    let mut gateway = Gateway::new([HUNG, FAST_LINE, FAST_LINE]);
    assert_eq!(gateway.load_blocks(&[0]), REVIEW_INTERVAL + TICK);
    assert!(gateway.load_blocks(&[1, 2, 3, 4]) <= REVIEW_INTERVAL + 4 * TICK);
    let took = Gateway::new([HUNG, HOME_LINE, HOME_LINE]).load_blocks(&[0]);
    assert_eq!(took, REVIEW_INTERVAL + Duration::from_millis(800));
}

#[test]
fn slow_holder_is_not_given_up_for_a_hung_or_slower_one() {
    for others in [HUNG, HOME_LINE / 10] {
        let took = Gateway::new([HOME_LINE, others, others]).load_blocks(&[0]);
        assert_eq!(took, Duration::from_millis(800), "beside lines of {others} bytes per tick");
    }
}

#[test]
fn readers_of_one_block_end_with_it() {
    let took = Gateway::new([HOME_LINE; 3]).load_blocks(&[0, 0, 1, 1]);
    assert!(took < Duration::from_secs(4), "{took:?}");
}
