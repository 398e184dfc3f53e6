//! Copies a range of an object by listing its blocks again under a new data ID.
//!
//! Each page of the new list takes three steps: the source's rows are read, the page is written,
//! and then its [references](super::references). The steps of consecutive pages overlap, so a
//! further page adds one round trip.
//!
//! Blocks that the copy cuts or encrypts are new. A [`BlockWriter`] stores them, with the window of
//! an upload. Each loaded block has a [`Lease`]. A copy waits for the memory of one block, and
//! takes more only from spare memory.

use std::ops::Range;

use bytes::Bytes;
use fast_md5::Md5;
use mews_base::{
    checksum::{Algorithm, Checksum},
    id::{Position, VersionId},
    time::Stamp,
};
use mews_cluster::{
    effect::PeerError,
    flow::Window,
    lease::{Lease, LeasePurpose},
    quorum,
    task::Cx,
    view::{SlowRates, View},
};
use mews_store::{
    Batch, Op,
    block::encoding::encode_block,
    table::{
        block::BlockListRow,
        key,
        object::BlockListRef,
        upload::{IntentRow, RowRef},
    },
};

use crate::{
    data::intent_op,
    digest::Hasher,
    encryption::{Decryptor, Encryptor, decrypt},
    object::{
        ObjectError,
        block_writer::{self, BlockWriter},
        references::Referrer,
        row::StoredObject,
        slices::{BlockSlice, BlockSlices, load_slice},
    },
};

/// Blocks in a page: 2 GiB of an object in about 500 KiB of rows, so that the largest copy has
/// three pages.
const PAGE_BLOCKS: usize = 2048;

/// The same if a line is slow. At 1 Mbit/s, a larger page could time out.
const SLOW_LINE_PAGE_BLOCKS: usize = 256;

/// One page is being listed, while the previous one gets its references.
const PAGES_IN_FLIGHT: usize = 2;

/// Blocks in memory where the copy must read them: one being hashed, one being loaded.
const BLOCKS_IN_MEMORY: usize = 2;

/// Copied data that no row names yet. Its intent is open.
#[derive(Debug)]
pub struct CopiedData {
    /// The new block list.
    pub list: BlockListRef,
    /// In bytes.
    pub len: u64,
    /// The bytes that it does not share with the source: those of cut or encrypted blocks.
    pub new_len: u64,
    /// The requested digests.
    pub digests: DigestValues,
    /// The open intent.
    pub intent: IntentRow,
}

/// The requested digests. Without any, whole blocks are copied without reading them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DigestOptions {
    pub md5: bool,
    /// An additional checksum.
    pub checksum: Option<Algorithm>,
}

#[derive(Clone, Debug, Default)]
pub struct DigestValues {
    /// The MD5 as the entity tag has it: encryption with a client's key hides it.
    pub md5: Option<[u8; 16]>,
    /// The additional checksum.
    pub checksum: Option<Checksum>,
}

/// Incremental digests.
struct DigestHashers {
    md5: Option<Md5>,
    checksum: Option<Hasher>,
}

impl DigestHashers {
    fn new(options: DigestOptions) -> Self {
        Self { md5: options.md5.then(Md5::new), checksum: options.checksum.map(Hasher::new) }
    }

    fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
    }

    fn finish(self, encryptor: Option<&Encryptor>) -> DigestValues {
        let md5 = self.md5.map(Md5::finalize);
        let md5 = md5.map(|md5| encryptor.map_or(md5, |encryptor| encryptor.entity_tag(md5)));
        DigestValues { md5, checksum: self.checksum.map(Hasher::finish) }
    }
}

/// How a copy changes the encryption of the data.
#[derive(Clone, Debug)]
pub struct Reencryption {
    /// Set if the source is encrypted.
    pub decryptor: Option<Decryptor>,
    /// Set if the copy is encrypted.
    pub encryptor: Option<Encryptor>,
}

impl Reencryption {
    /// Whether the source or the copy is encrypted. Then the copy has data of its own.
    pub fn is_needed(&self) -> bool {
        self.decryptor.is_some() || self.encryptor.is_some()
    }

    /// Converts a range of an inline object, and computes its digests.
    pub fn convert_inline(
        &self,
        stored: &StoredObject,
        range: &Range<u64>,
        options: DigestOptions,
    ) -> Result<(Bytes, DigestValues), PeerError> {
        let place = stored.row.content.meta().and_then(|meta| Some((meta.sse?.salt, range.start)));
        let plain = decrypt(self.decryptor.as_ref(), place, stored.slice_payload(range)?);
        let mut digests = DigestHashers::new(options);
        digests.update(&plain);
        Ok((self.encrypt_at(0, plain), digests.finish(self.encryptor.as_ref())))
    }

    /// Encrypts bytes of the copy that begin at this offset.
    fn encrypt_at(&self, offset: u64, bytes: Bytes) -> Bytes {
        let Some(encryptor) = &self.encryptor else { return bytes };
        encryptor.cipher().apply_at(offset, &bytes)
    }
}

/// Copies `slices` to data listed at `position`, protected by an intent. The row `named_by` will
/// name the data. On failure, queues the copied data to be dropped.
pub async fn copy_data(
    cx: &Cx,
    (position, named_by): (Position, RowRef),
    slices: BlockSlices,
    options: DigestOptions,
    seen: Stamp,
    recode: &Reencryption,
) -> Result<CopiedData, ObjectError> {
    let data = cx.new_version_after(seen);
    let intent = block_writer::new_intent(cx.view(), named_by);
    let row = intent_op(position, data, intent.clone());
    let batch = Batch::new(cx.now().wall, vec![row]);
    quorum::write(cx, position, batch).await?;
    let dest = Referrer { cx, position, data };
    let mut writer = Box::new(BlockWriter::with_stored_intent(cx, position, data, intent.clone()));
    match Box::pin(copy_slices(dest, &mut writer, slices, options, recode)).await {
        Ok((list, len, new_len, digests)) => Ok(CopiedData { list, len, new_len, digests, intent }),
        Err(error) => {
            Box::pin(writer.discard()).await;
            Err(error)
        }
    }
}

/// Closes the intent. Belongs in the batch that names the data.
pub fn close_intent_op(position: Position, data: VersionId) -> Op {
    intent_op(position, data, IntentRow::Done)
}

/// Returns the new block list, its length in bytes, the length of its new blocks, and the digests.
async fn copy_slices(
    dest: Referrer<'_>,
    writer: &mut BlockWriter<'_>,
    slices: BlockSlices,
    options: DigestOptions,
    recode: &Reencryption,
) -> Result<(BlockListRef, u64, u64, DigestValues), ObjectError> {
    let Referrer { cx, data, .. } = dest;
    let needs_digests = options.md5 || options.checksum.is_some();
    let is_new = |slice: &BlockSlice| slice.take < slice.block_len || recode.is_needed();
    let decryptor = recode.decryptor.as_ref();
    let page_blocks = choose_page_size(cx.view());
    let mut slices = slices.with_page_size(page_blocks);
    let len = slices.count_remaining();
    let mut digests = DigestHashers::new(options);
    let mut page = Vec::new();
    let mut pages = Window::new(PAGES_IN_FLIGHT);
    let mut incomplete = Vec::new();
    let mut offset = 0;
    let mut new_len = 0;
    let mut block_max = 0;
    let mut loads = Window::new(BLOCKS_IN_MEMORY);
    let mut ended = false;
    // The next slice, if there was no spare memory for it.
    let mut postponed = None;
    loop {
        while !ended && !loads.is_full() {
            let next = match postponed.take() {
                Some(slice) => Some(slice),
                None => {
                    writer.run_during(pages.run_during(loads.run_during(slices.next(cx)))).await?
                }
            };
            let Some(slice) = next else {
                ended = true;
                break;
            };
            let purpose = match (is_new(&slice), new_len) {
                (true, 0) => LeasePurpose::StoreFirst,
                (true, _) => LeasePurpose::Store,
                (false, _) => LeasePurpose::Read,
            };
            let lease = if purpose == LeasePurpose::Read && !needs_digests {
                None
            } else if loads.is_empty() {
                Some(pages.run_during(writer.lease_memory(slice.block_len, purpose)).await?)
            } else {
                let spare = loads.run_during(cx.lease_spare_memory(slice.block_len, purpose));
                let Some(lease) = writer.run_during(pages.run_during(spare)).await else {
                    postponed = Some(slice);
                    break;
                };
                Some(lease)
            };
            loads.push(load_if_leased(cx, slice, lease, decryptor));
        }
        let Some(next) = writer.run_during(pages.run_during(loads.next())).await else { break };
        let (slice, loaded) = next?;
        if let Some((bytes, _)) = &loaded {
            digests.update(bytes);
        }
        let end = offset + u64::from(slice.take);
        match loaded {
            Some((bytes, lease)) if is_new(&slice) => {
                new_len += u64::from(slice.take);
                let bytes = recode.encrypt_at(offset, bytes);
                let block = lease.attach_to(encode_block(bytes, cx.view().config.compression));
                let store = Box::pin(writer.push(block, Some(len - end)));
                pages.run_during(loads.run_during(store)).await?;
            }
            // Moves the bytes here, so that their memory is free before the next wait.
            shared => {
                if shared.is_some() {
                    cx.record_advance();
                }
                writer.skip(slice.take);
                page.push((offset, BlockListRow { block: slice.block, len: slice.block_len }));
            }
        }
        offset = end;
        block_max = block_max.max(slice.take);
        let is_last = ended && loads.is_empty();
        if page.len() == page_blocks || (is_last && !page.is_empty()) {
            if pages.is_full() {
                let oldest = writer.run_during(loads.run_during(pages.next())).await;
                incomplete.extend(oldest.transpose()?.into_iter().flatten());
            }
            pages.push(share_blocks(dest, std::mem::take(&mut page)));
        }
    }
    assert!(page.is_empty(), "the window looks ahead, so the end is known at the last slice");
    while let Some(blocks) = writer.run_during(pages.next()).await {
        incomplete.extend(blocks?);
    }
    writer.flush().await?;
    // Only now, because copies that load a block while they hold others could deadlock over memory.
    for block in incomplete {
        Box::pin(dest.store_again(block)).await?;
        cx.record_advance();
    }
    let digests = digests.finish(recode.encryptor.as_ref());
    Ok((BlockListRef { data, block_max }, offset, new_len, digests))
}

fn choose_page_size(view: &View) -> usize {
    let is_any_slow = view.peers.values().any(|peer| peer.slow_rates != SlowRates::default());
    if is_any_slow { SLOW_LINE_PAGE_BLOCKS } else { PAGE_BLOCKS }
}

/// Loads the bytes of a piece that needs them: for a digest, or for a new block.
async fn load_if_leased(
    cx: &Cx,
    slice: BlockSlice,
    lease: Option<Lease>,
    decryptor: Option<&Decryptor>,
) -> Result<(BlockSlice, Option<(Bytes, Lease)>), PeerError> {
    let Some(lease) = lease else { return Ok((slice, None)) };
    Ok((slice, Some((load_slice(cx, slice, decryptor).await?, lease))))
}

/// Writes a page of the block list, by offset, and then its references. Returns the blocks to store
/// again.
async fn share_blocks(
    dest: Referrer<'_>,
    page: Vec<(u64, BlockListRow)>,
) -> Result<Vec<BlockListRow>, PeerError> {
    let ops = page.iter().map(|(offset, row)| list_op(dest, *offset, row)).collect();
    quorum::write(dest.cx, dest.position, Batch::new(dest.cx.now().wall, ops)).await?;
    let incomplete = dest.add_references(page.into_iter().map(|(_, row)| row).collect()).await?;
    dest.cx.record_advance();
    Ok(incomplete)
}

fn list_op(dest: Referrer<'_>, offset: u64, row: &BlockListRow) -> Op {
    Op::merge(key::block_list(dest.position, dest.data, offset), row)
}
