//! Copies a range of an object by listing its blocks again under a new data ID.
//!
//! A reference keeps its block only if the block still exists when the reference is committed, so a guard on each page
//! of references checks that. If a block was dropped in between (its object was overwritten, and the delay expired), it
//! is read and stored again, provided its file still exists. The same applies to a block with files on fewer than a
//! write quorum: an acknowledged copy is on as many disks as an upload.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use fast_md5::Md5;

use crate::{
    block::{Payload, encoding::encode_block},
    checksum::{Algorithm, Checksum},
    domain::data::intent_row,
    effect::PeerError,
    flow::Window,
    id::{Hash, Position, VersionId},
    quorum,
    s3::{
        block_writer,
        digest::Hasher,
        egress::{self, Piece, Pieces},
        error::S3Error,
        sse::{Opener, Salt, Seal},
    },
    store::{Batch, Guard, Op, Outcome},
    table::{
        block::{BlockListRow, BlockRefRow},
        key,
        upload::{IntentRow, RowRef},
    },
    task::Cx,
    time::Stamp,
    view::View,
};

/// Blocks per commit: 256 MiB of an object in about 30 KiB of rows.
const PAGE: usize = 256;

/// Blocks in memory where the copy must read them: one being hashed, one being loaded.
const WINDOW: usize = 2;

/// Copied data that no row names yet. Its intent is open.
#[derive(Debug)]
pub(crate) struct Copied {
    /// The data ID of the new block list.
    pub data: VersionId,
    /// In bytes.
    pub len: u64,
    /// The length in bytes of the longest block; 0 without blocks.
    pub block_max: u32,
    /// The requested digests.
    pub digests: Sums,
    /// The open intent.
    pub intent: IntentRow,
}

/// The requested digests. Without any, whole blocks are copied without reading them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DigestOptions {
    pub md5: bool,
    /// An additional checksum.
    pub checksum: Option<Algorithm>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Sums {
    pub md5: Option<[u8; 16]>,
    /// The additional checksum.
    pub checksum: Option<Checksum>,
}

/// Incremental digests.
pub(crate) struct Digests {
    md5: Option<Md5>,
    checksum: Option<Hasher>,
}

impl Digests {
    pub fn new(wanted: DigestOptions) -> Self {
        Self { md5: wanted.md5.then(Md5::new), checksum: wanted.checksum.map(Hasher::new) }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
    }

    pub fn finish(self) -> Sums {
        Sums { md5: self.md5.map(Md5::finalize), checksum: self.checksum.map(Hasher::finish) }
    }
}

/// How a copy changes the encryption of the data.
#[derive(Clone, Debug)]
pub(crate) struct Recode {
    /// Set if the source is encrypted.
    pub opener: Option<Opener>,
    /// Set if the copy is encrypted.
    pub seal: Option<Seal>,
}

impl Recode {
    /// Decrypts and encrypts the payload of an inline object with this salt.
    pub(super) fn convert_payload(&self, bytes: Bytes, salt: Option<Salt>) -> Bytes {
        let opened =
            self.opener.as_ref().zip(salt).map(|(opener, salt)| opener.open(&salt, 0, &bytes));
        self.seal(0, opened.unwrap_or(bytes))
    }

    /// Encrypts bytes of the copy that begin at this offset.
    fn seal(&self, offset: u64, bytes: Bytes) -> Bytes {
        let Some(seal) = &self.seal else { return bytes };
        let mut cipher = seal.cipher();
        cipher.seek(offset);
        let mut bytes = BytesMut::from(&bytes[..]);
        cipher.apply(&mut bytes);
        bytes.freeze()
    }
}

#[derive(Clone, Copy)]
struct Into<'a> {
    cx: Cx,
    view: &'a View,
    position: Position,
    data: VersionId,
}

/// Copies `pieces` to data listed at `position`, protected by an intent. The row `named_by` will name the data. On
/// failure, queues the copied data to be dropped.
pub(crate) async fn copy(
    cx: Cx,
    view: &View,
    (position, named_by): (Position, RowRef),
    pieces: Pieces,
    wanted: DigestOptions,
    seen: Stamp,
    recode: Option<&Recode>,
) -> Result<Copied, S3Error> {
    let data = cx.version_past(seen);
    let intent = block_writer::writing(view, named_by);
    let row = intent_row(position, data, intent.clone());
    let batch = Batch::new(cx.now().wall, vec![row]);
    quorum::write(cx, view, position, batch).await?;
    let into = Into { cx, view, position, data };
    match Box::pin(all(into, pieces, wanted, recode)).await {
        Ok(Blocks { len, block_max, digests }) => {
            Ok(Copied { data, len, block_max, digests, intent })
        }
        Err(error) => {
            block_writer::drop_data(cx, view, position, data, &intent).await;
            Err(error.into())
        }
    }
}

/// Closes the intent. Belongs in the batch that names the data.
pub(crate) fn close(position: Position, data: VersionId) -> Op {
    intent_row(position, data, IntentRow::Done)
}

/// The result of listing blocks.
struct Blocks {
    len: u64,
    block_max: u32,
    digests: Sums,
}

async fn all(
    into: Into<'_>,
    mut pieces: Pieces,
    wanted: DigestOptions,
    recode: Option<&Recode>,
) -> Result<Blocks, PeerError> {
    let Into { cx, view, .. } = into;
    let read_all = wanted.md5 || wanted.checksum.is_some() || recode.is_some();
    let opener = recode.and_then(|recode| recode.opener.as_ref());
    let mut digests = Digests::new(wanted);
    let mut page = Page::default();
    let (mut offset, mut block_max) = (0, 0);
    let mut window = Window::new(WINDOW);
    let mut ended = false;
    loop {
        // A commit may load a block again, and copies that held others meanwhile could deadlock over memory. So it
        // starts only when no other block is held.
        while !ended && !window.is_full() && page.blocks.len() + window.len() < PAGE {
            match window.during(pieces.next(cx, view)).await? {
                Some(piece) => window.push(read(cx, view, piece, read_all, opener)),
                None => ended = true,
            }
        }
        let Some(next) = window.next().await else { break };
        let (piece, bytes) = next?;
        if let Some(bytes) = &bytes {
            digests.update(bytes);
        }
        match bytes.filter(|_| piece.take < piece.len || recode.is_some()) {
            Some(bytes) => {
                let bytes = match recode {
                    Some(recode) => recode.seal(offset, bytes),
                    None => bytes,
                };
                window.during(cut(into, offset, bytes)).await?;
            }
            None => page.push(offset, piece),
        }
        offset += u64::from(piece.take);
        block_max = block_max.max(piece.take);
        if page.blocks.len() == PAGE {
            page.commit(into).await?;
        }
    }
    page.commit(into).await?;
    Ok(Blocks { len: offset, block_max, digests: digests.finish() })
}

/// Reads a piece. Loads its bytes only if needed: for a digest, or because the block is cut.
async fn read(
    cx: Cx,
    view: &View,
    piece: Piece,
    always: bool,
    opener: Option<&Opener>,
) -> Result<(Piece, Option<Bytes>), PeerError> {
    let bytes = if always || piece.take < piece.len {
        Some(egress::load(cx, view, piece, opener).await?)
    } else {
        None
    };
    Ok((piece, bytes))
}

async fn cut(into: Into<'_>, offset: u64, bytes: Bytes) -> Result<(), PeerError> {
    let block = encode_block(bytes, into.view.config.compression);
    let line = BlockEntry { offset, block: block.hash(), len: block.len() };
    store(into, block, line).await
}

#[derive(Clone, Copy, Debug)]
struct BlockEntry {
    offset: u64,
    block: Hash,
    len: u32,
}

impl BlockEntry {
    fn list(self, into: Into<'_>) -> Op {
        let row = BlockListRow { block: self.block, len: self.len };
        Op::merge(key::block_list(into.position, into.data, self.offset), &row)
    }

    fn reference(self, into: Into<'_>) -> Op {
        let row = BlockRefRow::Live { owner: Some(into.position) };
        Op::merge(key::block_ref(self.block, into.data), &row)
    }

    fn travels_with(self, into: Into<'_>) -> bool {
        quorum::same_replicas(into.view, into.position, Position::of_block(self.block))
    }
}

/// Block list entries that are committed together.
#[derive(Default)]
struct Page {
    blocks: Vec<BlockEntry>,
}

impl Page {
    fn push(&mut self, offset: u64, piece: Piece) {
        debug_assert!(self.blocks.len() < PAGE, "a full page is committed first");
        self.blocks.push(BlockEntry { offset, block: piece.block, len: piece.len });
    }

    async fn commit(&mut self, into: Into<'_>) -> Result<(), PeerError> {
        let lines = std::mem::take(&mut self.blocks);
        if lines.is_empty() {
            return Ok(());
        }
        if lines.iter().all(|line| line.travels_with(into)) {
            let blocks: BTreeSet<Hash> = lines.iter().map(|line| line.block).collect();
            let blocks: Vec<Hash> = blocks.into_iter().collect();
            let guards = blocks.iter().map(|block| Guard::Held { block: *block }).collect();
            let ops = lines.iter().flat_map(|line| [line.list(into), line.reference(into)]);
            let batch = Batch { guards, ..Batch::new(into.cx.now().wall, ops.collect()) };
            let Into { cx, view, position, .. } = into;
            let written = quorum::write_references(cx, view, position, batch, &blocks).await?;
            if let (Outcome::Applied(_), short) = written {
                for block in short {
                    let line = lines.iter().find(|line| line.block == block);
                    store_again(into, *line.expect("made from the same lines")).await?;
                }
                return Ok(());
            }
        }
        for line in lines {
            refer(into, line).await?;
        }
        Ok(())
    }
}

/// Adds a reference to a block. If fewer than a write quorum have its file, stores it again.
async fn refer(into: Into<'_>, line: BlockEntry) -> Result<(), PeerError> {
    let batch = listed(into, line).await?.guarded(Guard::Held { block: line.block });
    let at = Position::of_block(line.block);
    match quorum::write_references(into.cx, into.view, at, batch, &[line.block]).await? {
        (Outcome::Applied(_), short) if short.is_empty() => Ok(()),
        (Outcome::Applied(_) | Outcome::Refused { .. }, _) => store_again(into, line).await,
    }
}

async fn store_again(into: Into<'_>, line: BlockEntry) -> Result<(), PeerError> {
    let block = quorum::load_block(into.cx, into.view, line.block, line.len).await?;
    store(into, block, line).await
}

async fn store(into: Into<'_>, block: Payload, line: BlockEntry) -> Result<(), PeerError> {
    let batch = listed(into, line).await?;
    // The batch has no guards, so it cannot be refused.
    quorum::store_block(into.cx, into.view, block, batch).await?;
    Ok(())
}

/// The batch with the reference to a block. The block's entry in the list is in it, or is written before, because the
/// collection of intents finds the reference through it.
async fn listed(into: Into<'_>, line: BlockEntry) -> Result<Batch, PeerError> {
    let Into { cx, view, position, .. } = into;
    let now = cx.now().wall;
    if line.travels_with(into) {
        return Ok(Batch::new(now, vec![line.list(into), line.reference(into)]));
    }
    quorum::write(cx, view, position, Batch::new(now, vec![line.list(into)])).await?;
    Ok(Batch::new(now, vec![line.reference(into)]))
}
