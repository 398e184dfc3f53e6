//! Finds and loads the blocks of a range of an object. Reads block lists page by page, and those of
//! several parts at once.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::{
    effect::{PeerError, choose_log_level},
    flow::{self, BoxFuture},
    quorum,
    task::Cx,
};
use mews_store::{
    Answer, Read, Stored, Table,
    block::pieces::{LoadedRange, PIECE_LEN},
    table::{
        self,
        block::BlockListRow,
        key,
        object::{BlockListRef, Content},
        upload::{ManifestPart, ManifestRow},
    },
};

use crate::{
    encryption::{Decryptor, cipher::Salt, decrypt},
    object::{
        listed_block::ListedBlock,
        manifest::Manifest,
        row::{StoredObject, damaged_error},
    },
};

/// Rows of a block list per read: 256 MiB of an object in about 20 KiB.
const BLOCK_LIST_PAGE: usize = 256;

/// The location of an object's bytes, unless they are inline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataSource {
    /// In blocks under one data ID. With a salt, they are encrypted.
    Blocks(BlockListRef, Option<Salt>),
    Parts(Manifest),
}

/// The part of a block within a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSlice {
    pub block: Hash,
    /// The row that lists the block: the position and the ID of its data, and its offset there.
    listed_at: (Position, VersionId, u64),
    /// The uncompressed length of the whole block.
    pub block_len: u32,
    /// The offset of the slice in the block.
    pub skip: u32,
    pub take: u32,
    /// Only if it is encrypted: the salt of its data, and the offset of the slice there.
    pub salt: Option<(Salt, u64)>,
    /// Whether the download has loaded from this block before.
    is_reload: bool,
}

impl BlockSlice {
    /// At most the last `len` bytes, for a reload.
    #[must_use]
    pub fn keep_last(self, len: usize) -> Self {
        let take = self.take.min(u32::try_from(len).unwrap_or(u32::MAX));
        let cut = self.take - take;
        let salt = self.salt.map(|(salt, offset)| (salt, offset + u64::from(cut)));
        Self { skip: self.skip + cut, take, salt, is_reload: true, ..self }
    }
}

/// Iterates over the blocks of a range in order. Keeps a few pages of rows in memory, however long
/// the object is.
#[derive(Debug)]
pub struct BlockSlices {
    position: Position,
    /// The remaining range, as offsets in the object.
    from: u64,
    until: u64,
    /// The run whose blocks are being read, and the parts that are known to follow it.
    runs: VecDeque<BlockListCursor>,
    parts: Option<ManifestCursor>,
    /// Rows of block lists per read.
    page_size: usize,
    ends_at_disconnect: bool,
}

impl BlockSlices {
    /// The blocks of a range of an object whose rows are at `position`. `None` if it has no blocks.
    pub fn of_object(position: Position, stored: &StoredObject, range: Range<u64>) -> Option<Self> {
        let meta = stored.row.content.meta()?;
        let source = match &stored.row.content {
            Content::Blocks(_, data) => DataSource::Blocks(*data, meta.sse.map(|sse| sse.salt)),
            Content::Parts(_, parts) if meta.size > 0 => {
                DataSource::Parts(Manifest::new(meta, parts))
            }
            Content::Parts(..) | Content::Inline(_) | Content::Deleted | Content::Marker => {
                return None;
            }
        };
        Some(Self::new(position, &source, meta.size, range, &stored.blocks))
    }

    /// `range` must lie within the object of `size` bytes, whose rows are at `position`. `known` is
    /// the beginning of the block list, if it was read with the object.
    pub fn new(
        position: Position,
        source: &DataSource,
        size: u64,
        range: Range<u64>,
        known: &[(Vec<u8>, Stored)],
    ) -> Self {
        let (current, parts) = match source {
            DataSource::Blocks(data, salt) => {
                let mut cursor =
                    BlockListCursor::new(data.data, data.block_max, 0, size, range.start);
                cursor.salt = *salt;
                cursor.add_known_rows(known);
                (Some(cursor), None)
            }
            DataSource::Parts(manifest) => {
                let parts = &manifest.parts;
                let list = ManifestCursor {
                    manifest: manifest.clone(),
                    page_count: u16::try_from(parts.pages.len()).unwrap_or(u16::MAX),
                    next_page: manifest.find_page(range.start),
                    needs_quorum: true,
                };
                (None, Some(list))
            }
        };
        let runs = current.into_iter().collect();
        let page_size = BLOCK_LIST_PAGE;
        Self {
            position,
            from: range.start,
            until: range.end,
            runs,
            parts,
            page_size,
            ends_at_disconnect: false,
        }
    }

    /// Makes [`Self::next`] fail with `Unreachable` once the task's client has gone. So its retry
    /// does not run beside it.
    #[must_use]
    pub fn until_disconnect(self) -> Self {
        Self { ends_at_disconnect: true, ..self }
    }

    /// Takes the pages of a manifest from one holder. Callers that store or judge the result need
    /// the quorum.
    #[must_use]
    pub fn for_download(mut self) -> Self {
        if let Some(list) = &mut self.parts {
            list.needs_quorum = false;
        }
        self
    }

    /// Sets the rows per read, for callers that need fewer round trips because they load no blocks.
    #[must_use]
    pub fn with_page_size(self, page_size: usize) -> Self {
        Self { page_size, ..self }
    }

    /// The bytes of the range that [`Self::next`] has not returned yet.
    pub fn count_remaining(&self) -> u64 {
        self.until - self.from
    }

    /// Returns the next slice, or `None` at the end of the range. Fails with `Damaged` if a row is
    /// missing: the object was overwritten and its data dropped, or the database is damaged.
    pub async fn next(&mut self, cx: &Cx) -> Result<Option<BlockSlice>, PeerError> {
        if self.ends_at_disconnect && cx.is_client_gone() {
            return Err(PeerError::Unreachable);
        }
        loop {
            let found = self.find_next(cx).await;
            match (&found, &mut self.parts) {
                // A repeated resharding gives the parts new IDs, so one holder's page may name
                // block lists that are gone.
                (Err(PeerError::Store(_)), Some(list)) if !list.needs_quorum => {
                    list.needs_quorum = true;
                    list.next_page = list.manifest.find_page(self.from);
                    self.runs.clear();
                }
                _ => return found,
            }
        }
    }

    async fn find_next(&mut self, cx: &Cx) -> Result<Option<BlockSlice>, PeerError> {
        while self.from < self.until {
            match self.runs.front_mut() {
                None => self.read_parts(cx).await?,
                Some(run) if run.end <= self.from => drop(self.runs.pop_front()),
                Some(run) if run.rows.is_empty() => self.read_rows(cx).await?,
                Some(run) => {
                    if let Some(slice) = run.next_slice(self.position, self.from, self.until)? {
                        self.from += u64::from(slice.take);
                        return Ok(Some(slice));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Reads the next pages of the manifest at once: enough to fill a page of blocks.
    fn read_parts<'a>(&'a mut self, cx: &'a Cx) -> BoxFuture<'a, Result<(), PeerError>> {
        Box::pin(async move {
            let Self { position, from, until, page_size, .. } = *self;
            let list = self.parts.as_mut().filter(|list| list.next_page < list.page_count);
            let list = list.ok_or_else(|| {
                damaged_error(Table::Manifest, "the parts end before the object does")
            })?;
            let first = list.next_page;
            let manifest = &list.manifest;
            let is_needed =
                |page: &u16| *page == first || manifest.parts.pages[usize::from(*page)] < until;
            let count = page_size.div_ceil(ManifestRow::PARTS_PER_PAGE);
            let mut reads = flow::Window::new(count);
            for page in (first..list.page_count).take(count).take_while(is_needed) {
                reads.push(list.read_page(cx, position, page));
            }
            let mut runs = VecDeque::new();
            let mut next_page = first;
            while let Some(parts) = reads.next().await {
                next_page += 1;
                for ManifestPart { offset, part, .. } in parts? {
                    let end = offset.saturating_add(part.size);
                    let run = BlockListCursor::new(part.data, part.block_max, offset, end, from);
                    runs.push_back(BlockListCursor { salt: part.salt, ..run });
                }
            }
            drop(reads);
            list.next_page = next_page;
            self.runs = runs;
            Ok(())
        })
    }

    /// Reads a page of the current run. If that leaves room, it reads rows of the following parts
    /// in parallel.
    fn read_rows<'a>(&'a mut self, cx: &'a Cx) -> BoxFuture<'a, Result<(), PeerError>> {
        Box::pin(async move {
            let Self { position, from, until, page_size, .. } = *self;
            let guesses = self.guess_later_rows();
            let keys = guesses.iter().map(|(at, offset)| {
                (Table::BlockList, key::block_list(position, self.runs[*at].data, *offset))
            });
            let keys: Vec<_> = keys.collect();
            let later = async {
                if keys.is_empty() {
                    return Vec::new();
                }
                // After a failure, each part gets a read of its own, which reports the error if it
                // lasts.
                let answer = quorum::read(cx, position, Read::Get(keys)).await;
                answer.map_or_default(Answer::into_values)
            };
            let page = self.runs[0].read_page(cx, position, from..until, page_size);
            let (page, values) = flow::join(page, later).await;
            page?;
            for ((at, offset), value) in guesses.into_iter().zip(values) {
                let run = &mut self.runs[at];
                if offset == run.next_offset
                    && let Some(Ok(row)) = value.map(|it| table::decode(Table::BlockList, &it))
                {
                    run.push_row(offset, row);
                }
            }
            Ok(())
        })
    }

    /// The probable rows of the parts after the current run: an index in `runs`, and an offset.
    /// Parts have unrelated IDs, so no scan covers several. But nearly all blocks of a part have
    /// the same length, so their keys can be computed.
    fn guess_later_rows(&self) -> Vec<(usize, u64)> {
        if self.runs[0].guess_offsets(self.until).nth(self.page_size).is_some() {
            return Vec::new();
        }
        let later = self.runs.iter().enumerate().skip(1);
        let known: usize = later.clone().map(|(_, run)| run.rows.len()).sum();
        let guesses =
            later.flat_map(|(at, run)| run.guess_offsets(self.until).map(move |it| (at, it)));
        // Known rows count only beyond one page, so that memory is bounded and a page of irregular
        // parts can be completed.
        guesses.take(self.page_size.min((2 * self.page_size).saturating_sub(known))).collect()
    }
}

/// A run of blocks under one data ID.
#[derive(Debug)]
struct BlockListCursor {
    data: VersionId,
    salt: Option<Salt>,
    /// The offset in the object at which the data begins.
    start: u64,
    /// The offset in the object at which the data ends.
    end: u64,
    block_max: u32,
    /// The first offset in the data that no page has covered.
    next_offset: u64,
    rows: VecDeque<(u64, BlockListRow)>,
}

impl BlockListCursor {
    fn new(data: VersionId, block_max: u32, start: u64, end: u64, from: u64) -> Self {
        // The block with the first byte begins at most this many bytes earlier.
        let reach = u64::from(block_max.saturating_sub(1));
        let next_offset = from.saturating_sub(start).saturating_sub(reach);
        Self { data, salt: None, start, end, block_max, next_offset, rows: VecDeque::new() }
    }

    /// Uses rows that are already known, up to the first missing or damaged one.
    /// [`BlockListCursor::read_page`] reports that one.
    fn add_known_rows(&mut self, known: &[(Vec<u8>, Stored)]) {
        let mut end = 0;
        for (row_key, value) in known {
            let row = table::decode::<BlockListRow>(Table::BlockList, value);
            let (Some(offset), Ok(row)) = (key::parse_block_list_offset(row_key), row) else {
                return;
            };
            if offset != end || key::data_of(row_key) != Some(self.data) {
                return;
            }
            end = offset + u64::from(row.len.max(1));
            if offset >= self.next_offset {
                self.push_row(offset, row);
            }
        }
    }

    fn push_row(&mut self, offset: u64, row: BlockListRow) {
        self.next_offset = offset + u64::from(row.len.max(1));
        self.rows.push_back((offset, row));
    }

    /// The offsets of the unread rows before the object's offset `until`, if all blocks have the
    /// full length.
    fn guess_offsets(&self, until: u64) -> impl Iterator<Item = u64> + use<> {
        let end = self.end.min(until).saturating_sub(self.start);
        (self.next_offset..end).step_by(self.block_max.max(1) as usize)
    }

    /// Reads up to `limit` rows for this range of the object. The page ends before a missing row,
    /// which the next page seeks on further replicas.
    async fn read_page(
        &mut self,
        cx: &Cx,
        position: Position,
        range: Range<u64>,
        limit: usize,
    ) -> Result<(), PeerError> {
        let wanted = range.start.saturating_sub(self.start);
        let end = range.end.saturating_sub(self.start);
        let until = Some(key::block_list(position, self.data, end));
        let from = key::block_list(position, self.data, self.next_offset);
        let read = Read::Scan { table: Table::BlockList, from, until, limit };
        let is_complete = |answer: &Answer| lists_offset(answer, wanted, limit);
        let rows = quorum::read_referenced(cx, position, read, is_complete).await?.into_rows();
        for (row_key, value) in rows {
            let offset = key::parse_block_list_offset(&row_key)
                .ok_or_else(|| damaged_error(Table::BlockList, "a key without an offset"))?;
            if self.next_offset > wanted && offset > self.next_offset {
                break;
            }
            let row: BlockListRow =
                table::decode(Table::BlockList, &value).map_err(PeerError::Store)?;
            self.push_row(offset, row);
        }
        if self.rows.is_empty() {
            return Err(damaged_error(Table::BlockList, "the blocks end before the object does"));
        }
        Ok(())
    }

    /// Returns the slice of the next row; `None` if the row lies before `from`.
    fn next_slice(
        &mut self,
        position: Position,
        from: u64,
        until: u64,
    ) -> Result<Option<BlockSlice>, PeerError> {
        let (offset, row) = self.rows.pop_front().expect("rows have just been read");
        let begin = self.start + offset;
        let end = begin + u64::from(row.len);
        if end <= from {
            return Ok(None);
        }
        if begin > from {
            return Err(damaged_error(Table::BlockList, "a block is missing in the list"));
        }
        let within = |n: u64| u32::try_from(n).expect("not longer than the block");
        let skip = within(from - begin);
        let take = within(end.min(until) - from);
        let salt = self.salt.map(|salt| (salt, from - self.start));
        let listed_at = (position, self.data, offset);
        Ok(Some(BlockSlice {
            block: row.block,
            listed_at,
            block_len: row.len,
            skip,
            take,
            salt,
            is_reload: false,
        }))
    }
}

/// Whether a page of a block list has the block with this offset of the data, or is full before it.
fn lists_offset(page: &Answer, wanted: u64, limit: usize) -> bool {
    let Answer::Rows(rows) = page else { return false };
    let mut ranges = rows.iter().filter_map(|(row_key, value)| {
        let offset = key::parse_block_list_offset(row_key)?;
        let row: BlockListRow = table::decode(Table::BlockList, value).ok()?;
        Some(offset..offset + u64::from(row.len))
    });
    match ranges.find(|range| range.end > wanted) {
        Some(range) => range.contains(&wanted),
        None => rows.len() == limit,
    }
}

#[derive(Debug)]
struct ManifestCursor {
    manifest: Manifest,
    page_count: u16,
    next_page: u16,
    needs_quorum: bool,
}

impl ManifestCursor {
    async fn read_page(
        &self,
        cx: &Cx,
        position: Position,
        page: u16,
    ) -> Result<Vec<ManifestPart>, PeerError> {
        if self.needs_quorum {
            self.manifest.read_page(cx, position, page).await
        } else {
            self.manifest.read_page_for_download(cx, position, page).await
        }
    }
}

/// Loads a slice, and decrypts it if necessary.
pub async fn load_slice(
    cx: &Cx,
    slice: BlockSlice,
    decryptor: Option<&Decryptor>,
) -> Result<Bytes, PeerError> {
    load_slice_start(cx, slice, u32::MAX, decryptor).await
}

/// Like [`load_slice`], but asks only for the first pieces that fit into `limit` bytes, and for one
/// at least. If the whole block arrives anyway, the result is the whole slice.
pub fn load_slice_start<'a>(
    cx: &'a Cx,
    slice: BlockSlice,
    limit: u32,
    decryptor: Option<&'a Decryptor>,
) -> BoxFuture<'a, Result<Bytes, PeerError>> {
    Box::pin(async move {
        let BlockSlice { block, block_len, skip, take, .. } = slice;
        let end_piece = skip / PIECE_LEN + (limit / PIECE_LEN).max(1);
        let end = end_piece.saturating_mul(PIECE_LEN).min(skip + take);
        let demand = if slice.is_reload { 0 } else { take };
        let loaded = match quorum::load_range(cx, (block, block_len), skip..end, demand).await {
            // A past holder that is gone for good counts as unreachable.
            Err(error @ (PeerError::Missing | PeerError::Unreachable)) => {
                let (position, data, offset) = slice.listed_at;
                let listed = ListedBlock { position, data, offset, block };
                Box::pin(listed.rescue(cx, block_len)).await.map(LoadedRange::Block).ok_or(error)
            }
            loaded => loaded,
        };
        let bytes = loaded.and_then(|it| cut_slice(&it, slice, end).ok_or(PeerError::Corrupt));
        let bytes = bytes.map(|bytes| decrypt(decryptor, slice.salt, bytes));
        // The client only learns that a block is damaged. The log also names it.
        bytes.inspect_err(|error| log::log!(choose_log_level(error), "block {block}: {error}"))
    })
}

/// The loaded bytes within a slice. `None` unless they reach from its start to the block's offset
/// `end_min`.
fn cut_slice(loaded: &LoadedRange, slice: BlockSlice, end_min: u32) -> Option<Bytes> {
    let (offset, plain) = loaded.locate_plain_bytes(slice.block_len)?;
    let start = slice.skip.checked_sub(offset)? as usize;
    if plain.len() < (end_min - offset) as usize {
        return None;
    }
    let within = &plain[start..plain.len().min(start + slice.take as usize)];
    if within.len() == plain.len() {
        return Some(plain);
    }
    // Without a copy, a slow client would keep all loaded bytes in memory.
    Some(Bytes::copy_from_slice(within))
}
