//! The blocks of a node in memory: a real block store on a disk that a test can damage.

use std::{collections::BTreeSet, sync::Arc};

use super::Host;
use crate::{
    block::{
        Payload,
        chore::{Chore, ChoreReport},
        disk::{Disk, MemDisk},
        files::{DataDir, DataFsync, Files, FilesOptions},
    },
    effect::PeerError,
    id::Hash,
    store::{Snapshot, StoreError, Table, map::MapStore},
    table::key,
};

pub(super) fn open(disk: &Arc<MemDisk>, used_before: bool) -> Arc<Files> {
    let dir = DataDir { path: "data".to_owned(), capacity: 1, read_only: false };
    let options = FilesOptions { fsync: DataFsync::Batch, reserve: None, used_before };
    Arc::new(Files::open(disk.clone(), vec![dir], options).expect("a disk in memory"))
}

fn counts(store: &MapStore, block: Hash) -> Result<bool, StoreError> {
    Ok(store.get(Table::BlockCount, &key::block_count(block))?.is_some())
}

impl Host {
    /// The power fails, and the node starts again.
    pub fn crash(&mut self) {
        self.disk.crash(&mut self.seed);
        self.files = open(&self.disk, true);
        self.view_mut().boot += 1;
    }

    /// The blocks with a file, except those renamed to `.orphan`.
    pub fn blocks(&self) -> BTreeSet<Hash> {
        let files = self.disk.files();
        let names = files.iter().filter(|file| !file.ends_with(".orphan"));
        let names = names.filter_map(|file| file.strip_prefix("data/blocks/"));
        names.filter_map(|name| Hash::from_hex(name.get(6..70)?)).collect()
    }

    pub fn file(&self, block: Hash) -> Option<String> {
        let (name, files) = (block.to_string(), self.disk.files());
        files.into_iter().find(|file| file.contains(&name) && !file.ends_with(".corrupted"))
    }

    /// Removes a block's file behind the node's back.
    pub fn lose(&self, block: Hash) {
        self.disk.unlink(&self.file(block).expect("it has a file")).expect("a disk in memory");
    }

    /// The data disk is replaced by an empty one.
    pub fn lose_blocks(&self) {
        self.blocks().into_iter().for_each(|block| self.lose(block));
    }

    pub fn is_sound(&self, block: Hash) -> bool {
        self.files.load(block).is_ok()
    }

    pub fn damage(&self, block: Hash) {
        let file = self.file(block).expect("it has a file");
        self.disk.damage(&file, |bytes| bytes[0] ^= 1);
    }

    pub(super) fn load(&mut self, hash: Hash) -> Result<Payload, PeerError> {
        match self.faults.load.take() {
            Some((0, error)) => return Err(error),
            Some((n, error)) => self.faults.load = Some((n - 1, error)),
            None => {}
        }
        self.files.load(hash)
    }

    pub(super) fn chore(&self, chore: &Chore) -> Result<ChoreReport, PeerError> {
        self.files.chore(chore, &|block| counts(&self.store, block))
    }

    pub(super) fn unlink(&self, reaped: &[Hash]) {
        let unlinked = self.files.unlink_reaped(reaped, &|block| counts(&self.store, block));
        unlinked.expect("a disk in memory");
    }
}
