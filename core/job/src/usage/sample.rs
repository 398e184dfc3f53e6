//! Estimates the size of blocks without references from a sample of their files, because no row has
//! the length of such a block.

use std::{collections::BTreeSet, time::Duration};

use mews_base::id::Hash;
use mews_cluster::{
    flow::{Either, either},
    node::control,
    task::{Cx, Reason},
};
use mews_store::block::status::DiskState;

use crate::gc::blocks::gate::measure_files;

/// The files that are measured for each sample. Each costs a seek.
const FILES_SAMPLED: usize = 32;

/// The time limit of one sample. Both samples must fit into the two seconds for which `mews status`
/// waits for the whole measurement.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(750);

/// The blocks that wait in the queue for their deletion.
#[derive(Debug, Default)]
pub(super) struct UnreferencedBlocks {
    /// A snapshot or the trash keeps these blocks.
    pub held: BlockSample,
    pub free: BlockSample,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UnreferencedBytes {
    pub held: u64,
    pub free: u64,
}

#[derive(Debug, Default)]
pub(super) struct BlockSample {
    count: u64,
    /// The lowest hashes. That choice is fair, and stays the same until the blocks change.
    blocks: BTreeSet<Hash>,
}

/// Blocks can wait for days for the end of a hold. The node remembers the last samples, so that an
/// open console does not keep the disks awake for that time.
#[derive(Clone, Debug, Default)]
struct LastSamples {
    held: MeasuredFiles,
    free: MeasuredFiles,
}

#[derive(Clone, Debug, Default)]
struct MeasuredFiles {
    blocks: BTreeSet<Hash>,
    bytes: u64,
}

impl UnreferencedBlocks {
    pub(super) async fn estimate_bytes(&self, cx: &Cx) -> UnreferencedBytes {
        if self.held.count == 0 && self.free.count == 0 {
            return UnreferencedBytes { held: 0, free: 0 };
        }
        let mut last = cx.ask(control::Recall::<LastSamples>::default()).await;
        let held = self.held.estimate_bytes(cx, &mut last.held).await;
        let free = self.free.estimate_bytes(cx, &mut last.free).await;
        cx.ask(control::Remember(last)).await;
        UnreferencedBytes { held, free }
    }
}

impl BlockSample {
    pub(super) fn add(&mut self, block: Hash) {
        self.count += 1;
        self.blocks.insert(block);
        if self.blocks.len() > FILES_SAMPLED {
            self.blocks.pop_last();
        }
    }

    /// While the disks do not answer, each block counts as full.
    async fn estimate_bytes(&self, cx: &Cx, last: &mut MeasuredFiles) -> u64 {
        if self.blocks.is_empty() {
            return 0;
        }
        if last.blocks != self.blocks {
            let Some(bytes) = measure_in_time(cx, &self.blocks).await else {
                return self.count.saturating_mul(cx.view().config.block_size.into());
            };
            *last = MeasuredFiles { blocks: self.blocks.clone(), bytes };
        }
        last.bytes.saturating_mul(self.count) / self.blocks.len() as u64
    }
}

async fn measure_in_time(cx: &Cx, blocks: &BTreeSet<Hash>) -> Option<u64> {
    // Measure nothing while a disk hangs, because each attempt would block one more thread.
    if cx.ask(control::ListDiskStates).await.contains(&DiskState::Hung) {
        return None;
    }
    let timeout = cx.sleep(SAMPLE_TIMEOUT, Reason("the files of deleted data"));
    match either(measure_files(cx, blocks.iter().copied().collect()), timeout).await {
        Either::Left(bytes) => bytes,
        Either::Right(()) => None,
    }
}
