//! The blocks of a node in memory: a real block store on a disk that a test can damage.

use std::{collections::BTreeSet, sync::Arc};

use super::Host;
use crate::{
    block::{
        chore::{BlockChore, ChoreReport},
        disk::{Disk, MemDisk},
        files::{BlockStore, BlockStoreOptions, DataDir, DataFsync},
    },
    effect::PeerError,
    id::Hash,
    store::{Snapshot, StoreError, Table, map::MapStore},
    table::key,
};

pub(super) fn open_files(disk: &Arc<MemDisk>, used_before: bool) -> Arc<BlockStore> {
    let dir = DataDir { path: "data".to_owned(), capacity: 1, read_only: false };
    let options =
        BlockStoreOptions { fsync: DataFsync::Batch, used_before, ..BlockStoreOptions::default() };
    Arc::new(BlockStore::open(disk.clone(), vec![dir], options).expect("a disk in memory"))
}

fn is_counted(store: &MapStore, block: Hash) -> Result<bool, StoreError> {
    Ok(store.get(Table::BlockCount, &key::block_count(block))?.is_some())
}

impl Host {
    /// The power fails, and the node starts again.
    pub fn crash(&mut self) {
        self.disk.crash(&mut self.seed);
        self.files = open_files(&self.disk, true);
        self.node = None;
        self.view_mut().boot += 1;
    }

    /// The blocks with a file, except those renamed to `.orphan`.
    pub fn blocks(&self) -> BTreeSet<Hash> {
        let files = self.disk.list_files();
        let names = files.iter().filter(|file| !file.ends_with(".orphan"));
        let names = names.filter_map(|file| file.strip_prefix("data/blocks/"));
        names.filter_map(|name| Hash::from_hex(name.get(3..67)?)).collect()
    }

    pub fn block_path(&self, block: Hash) -> Option<String> {
        let name = block.to_string();
        let files = self.disk.list_files();
        files.into_iter().find(|file| file.contains(&name) && !file.ends_with(".corrupted"))
    }

    /// Removes a block's file behind the node's back.
    pub fn lose_block(&self, block: Hash) {
        self.disk
            .unlink(&self.block_path(block).expect("it has a file"))
            .expect("a disk in memory");
    }

    /// The data disk is replaced by an empty one.
    pub fn lose_blocks(&self) {
        self.blocks().into_iter().for_each(|block| self.lose_block(block));
    }

    pub fn is_block_intact(&self, block: Hash) -> bool {
        self.files.load(block).is_ok()
    }

    pub fn damage_block(&self, block: Hash) {
        let file = self.block_path(block).expect("it has a file");
        self.disk.damage_file(&file, |bytes| bytes[0] ^= 1);
    }

    /// Fails if the test has planned that for this load.
    pub(super) fn begin_load(&mut self) -> Result<(), PeerError> {
        match self.faults.load.take() {
            Some((0, error)) => return Err(error),
            Some((n, error)) => self.faults.load = Some((n - 1, error)),
            None => {}
        }
        Ok(())
    }

    pub(super) fn run_chore(&self, chore: &BlockChore) -> Result<ChoreReport, PeerError> {
        self.files.run_chore(chore, &|block| is_counted(&self.store, block))
    }
}
