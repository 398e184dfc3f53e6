//! Streams the blocks of a range to a response's body. Reads block lists page by page, and prefetches blocks.

use std::{collections::VecDeque, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    error::S3Error,
    in_flight::Trip,
    manifest::Manifest,
    object::row::torn,
    sse::{Opener, Salt},
};
use crate::{
    block::Payload,
    effect::{ClientGone, PeerError},
    flow::{Either, Window, either},
    id::{Hash, Position, VersionId},
    quorum,
    store::{Read, Table},
    table::{self, block::BlockListRow, key, object::Data, upload::ManifestPart},
    task::{Cx, Reason, Wait},
    time::Instant,
    view::View,
};

/// Prefetched blocks: while one is sent to the client, the next is read from disk. Only [distant](super::in_flight) nodes
/// need more.
const WINDOW: usize = 2;

/// Enough to keep the slow uplinks of several holders busy.
const WINDOW_SLOW: usize = 5;

/// A response renews its view after this time. Most responses end earlier, and need no renewal.
const VIEW_AGE: Duration = Duration::from_secs(1);

/// Rows of a block list per read: 256 MiB of an object in about 20 KiB.
const PAGE: usize = 256;

/// The location of an object's bytes, unless they are inline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// In blocks under one data ID. With a salt, they are encrypted.
    Blocks(Data, Option<Salt>),
    Parts(Manifest),
}

/// The part of a block within a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub block: Hash,
    /// The uncompressed length of the whole block.
    pub len: u32,
    /// The offset of the piece in the block.
    pub skip: u32,
    pub take: u32,
    /// Only if it is encrypted: the salt of its data, and the offset of the piece there.
    pub salt: Option<(Salt, u64)>,
}

/// Iterates over the blocks of a range in order. Keeps one page of each list in memory, however long the object is.
#[derive(Debug)]
pub struct Pieces {
    position: Position,
    /// The remaining range, as offsets in the object.
    from: u64,
    until: u64,
    /// The run whose blocks are being read.
    current: Option<Run>,
    parts: Option<PartList>,
}

/// A run of blocks under one data ID.
#[derive(Debug)]
struct Run {
    data: VersionId,
    salt: Option<Salt>,
    /// The offset in the object at which the data begins.
    base: u64,
    /// The offset in the object at which the data ends.
    end: u64,
    /// The first offset in the data that no page has covered.
    next: u64,
    rows: VecDeque<(u64, BlockListRow)>,
}

#[derive(Debug)]
struct PartList {
    of: Manifest,
    pages: u16,
    next_page: u16,
    parts: VecDeque<ManifestPart>,
}

impl Pieces {
    /// `range` must lie within the object of `size` bytes, whose rows are at `position`. `known` is the beginning of
    /// the block list, if it was read with the object.
    pub fn new(
        position: Position,
        source: &Source,
        size: u64,
        range: std::ops::Range<u64>,
        known: &[(Vec<u8>, Vec<u8>)],
    ) -> Self {
        let (current, parts) = match source {
            Source::Blocks(data, salt) => {
                let mut run = Run::new(data.data, data.block_max, 0, size, range.start);
                run.salt = *salt;
                run.learn(known);
                (Some(run), None)
            }
            Source::Parts(manifest) => {
                let parts = &manifest.parts;
                // The page that contains the part of the first byte.
                let page = parts.pages.partition_point(|begin| *begin <= range.start);
                let list = PartList {
                    of: manifest.clone(),
                    pages: u16::try_from(parts.pages.len()).unwrap_or(u16::MAX),
                    next_page: u16::try_from(page.saturating_sub(1)).unwrap_or(u16::MAX),
                    parts: VecDeque::new(),
                };
                (None, Some(list))
            }
        };
        Self { position, from: range.start, until: range.end, current, parts }
    }

    /// Returns the next piece, or `None` at the end of the range. Fails with `Damaged` if a row is missing: the object
    /// was overwritten and its data dropped, or the database is damaged.
    pub async fn next(&mut self, cx: Cx, view: &View) -> Result<Option<Piece>, PeerError> {
        while self.from < self.until {
            match &mut self.current {
                Some(run) if self.from < run.end => {
                    if run.rows.is_empty() {
                        run.read(cx, view, self.position).await?;
                    }
                    if let Some(piece) = run.piece(self.from, self.until)? {
                        self.from += u64::from(piece.take);
                        return Ok(Some(piece));
                    }
                }
                Some(_) | None => self.current = Some(self.next_part(cx, view).await?),
            }
        }
        Ok(None)
    }

    async fn next_part(&mut self, cx: Cx, view: &View) -> Result<Run, PeerError> {
        let short = || torn(Table::Manifest, "the parts end before the object does");
        let list = self.parts.as_mut().ok_or_else(short)?;
        loop {
            if list.parts.is_empty() {
                if list.next_page >= list.pages {
                    return Err(short());
                }
                let page = list.of.read_page(cx, view, self.position, list.next_page);
                list.parts = page.await?.into();
                list.next_page += 1;
            }
            while let Some(part) = list.parts.pop_front() {
                let end = part.offset.saturating_add(part.part.size);
                if end > self.from {
                    let ManifestPart { offset, part, .. } = part;
                    let run = Run::new(part.data, part.block_max, offset, end, self.from);
                    return Ok(Run { salt: part.salt, ..run });
                }
            }
        }
    }
}

impl Run {
    fn new(data: VersionId, block_max: u32, base: u64, end: u64, from: u64) -> Self {
        // The block with the first byte begins at most this many bytes earlier.
        let reach = u64::from(block_max.saturating_sub(1));
        let next = from.saturating_sub(base).saturating_sub(reach);
        Self { data, salt: None, base, end, next, rows: VecDeque::new() }
    }

    /// Uses rows that are already known, up to the first missing or damaged one. [`Run::read`] reports that one.
    fn learn(&mut self, known: &[(Vec<u8>, Vec<u8>)]) {
        let mut end = 0;
        for (row_key, value) in known {
            let row = table::decode::<BlockListRow>(Table::BlockList, value);
            let (Some(offset), Ok(row)) = (key::block_list_offset(row_key), row) else { return };
            if offset != end || !row_key[2..].starts_with(&self.data.0) {
                return;
            }
            end = offset + u64::from(row.len.max(1));
            if offset >= self.next {
                self.next = end;
                self.rows.push_back((offset, row));
            }
        }
    }

    async fn read(&mut self, cx: Cx, view: &View, position: Position) -> Result<(), PeerError> {
        let until = key::after_prefix(&key::block_list(position, self.data, 0)[..18]);
        let from = key::block_list(position, self.data, self.next);
        let rows = scan(cx, view, position, Table::BlockList, from, until, PAGE).await?;
        for (row_key, value) in rows {
            let offset = key::block_list_offset(&row_key)
                .ok_or_else(|| torn(Table::BlockList, "a key without an offset"))?;
            let row: BlockListRow =
                table::decode(Table::BlockList, &value).map_err(PeerError::Store)?;
            self.next = offset + u64::from(row.len.max(1));
            self.rows.push_back((offset, row));
        }
        if self.rows.is_empty() {
            return Err(torn(Table::BlockList, "the blocks end before the object does"));
        }
        Ok(())
    }

    /// Returns the piece of the next row; `None` if the row lies before `from`.
    fn piece(&mut self, from: u64, until: u64) -> Result<Option<Piece>, PeerError> {
        let (offset, row) = self.rows.pop_front().expect("rows have just been read");
        let begin = self.base + offset;
        let end = begin + u64::from(row.len);
        if end <= from {
            return Ok(None);
        }
        if begin > from {
            return Err(torn(Table::BlockList, "a block is missing in the list"));
        }
        let within = |n: u64| u32::try_from(n).expect("not longer than the block");
        let (skip, take) = (within(from - begin), within(end.min(until) - from));
        let salt = self.salt.map(|salt| (salt, from - self.base));
        Ok(Some(Piece { block: row.block, len: row.len, skip, take, salt }))
    }
}

pub(crate) async fn scan(
    cx: Cx,
    view: &View,
    position: Position,
    table: Table,
    from: Vec<u8>,
    until: Option<Vec<u8>>,
    limit: usize,
) -> Result<Vec<(Vec<u8>, Vec<u8>)>, PeerError> {
    let read = Read::Scan { table, from, until, limit };
    Ok(quorum::read(cx, view, position, read).await?.into_rows())
}

/// The body of a response. Its first piece is already loaded, so that errors before the first byte result in an error
/// response.
#[derive(Debug)]
pub struct Egress {
    first: Bytes,
    rest: Pieces,
    public: bool,
    /// For encrypted data.
    opener: Option<Opener>,
}

impl Egress {
    /// Loads the first block of a non-empty range.
    pub(crate) async fn begin(
        cx: Cx,
        view: &View,
        mut pieces: Pieces,
        public: bool,
        opener: Option<Opener>,
    ) -> Result<Self, S3Error> {
        let first = pieces.next(cx, view).await?;
        let first = first.ok_or_else(|| torn(Table::BlockList, "nothing to send"))?;
        reserve(cx, &first, public).await?;
        let first = load(cx, view, first, opener.as_ref()).await?;
        Ok(Self { first, rest: pieces, public, opener })
    }

    /// Sends the whole body after the shell has received the head. An error ends the response before its declared
    /// length, and the shell closes the connection, so that the client notices.
    ///
    /// Prefetching uses only spare memory. A response never waits for memory while it holds a block that is not being
    /// sent: otherwise, responses could deadlock.
    pub async fn run(self, cx: Cx, view: &Arc<View>) -> Result<(), S3Error> {
        let Self { first, mut rest, public, opener } = self;
        let opener = opener.as_ref();
        let mut window = Window::new(WINDOW);
        let mut least = WINDOW;
        let mut guide = Guide { cx, view: Arc::clone(view), since: cx.now().mono, renewed: false };
        let mut ready = first;
        // The next piece, which has no memory yet.
        let mut next = None;
        loop {
            while !window.is_full() {
                if guide.is_old() {
                    window.during(guide.renew()).await;
                }
                let view = Arc::clone(&guide.view);
                if next.is_none() {
                    next = match window.during(rest.next(cx, &view)).await {
                        // The layout has changed since the last renewal of the view.
                        Err(PeerError::Outdated) => {
                            window.during(guide.renew()).await;
                            window.during(rest.next(cx, &guide.view)).await?
                        }
                        found => found?,
                    };
                }
                let Some(piece) = next else { break };
                if !window.during(cx.reserve(piece.len, true, public)).await {
                    break;
                }
                next = None;
                if quorum::is_behind_slow_lines(&view, piece.block) {
                    least = WINDOW_SLOW;
                    window.resize(window.max().max(least));
                }
                let trip = Trip::begin(cx, quorum::load_distance(&view, piece.block));
                window.push(async move { (trip, load(cx, &view, piece, opener).await) });
            }
            window.during(guide.wait_for(cx.send(ready))).await?;
            ready = match (window.next().await, next) {
                (Some((trip, bytes)), _) => {
                    trip.adapt(cx, &guide.view, &mut window, least);
                    bytes?
                }
                (None, Some(piece)) => {
                    next = None;
                    reserve(cx, &piece, public).await?;
                    if guide.is_old() {
                        guide.renew().await;
                    }
                    load(cx, &guide.view, piece, opener).await?
                }
                (None, None) => return Ok(()),
            };
        }
    }
}

/// Reserves memory for the block of a piece.
async fn reserve(cx: Cx, piece: &Piece, public: bool) -> Result<(), S3Error> {
    match either(cx.reserve(piece.len, false, public), cx.client_gone()).await {
        Either::Left(_) => Ok(()),
        Either::Right(()) => Err(ClientGone.into()),
    }
}

/// The view of a response. Long responses renew it: an old view would delay new layouts, and would not find blocks that
/// have moved.
struct Guide {
    cx: Cx,
    view: Arc<View>,
    since: Instant,
    /// Whether new layouts no longer wait for this request.
    renewed: bool,
}

impl Guide {
    async fn renew(&mut self) {
        let view = self.cx.renew().await;
        self.view =
            if self.view.is_for_stale_reads() { Arc::new(view.for_stale_reads()) } else { view };
        (self.since, self.renewed) = (self.cx.now().mono, true);
    }

    fn is_old(&self) -> bool {
        self.cx.now().mono.since(self.since) >= VIEW_AGE
    }

    /// Waits until a piece is sent, even to a slow client.
    async fn wait_for(&mut self, sent: Wait<Result<(), ClientGone>>) -> Result<(), ClientGone> {
        let mut sent = pin!(sent);
        if !self.renewed {
            let slow = self.cx.sleep(VIEW_AGE, Reason("a client that reads slowly"));
            match either(sent.as_mut(), slow).await {
                Either::Left(sent) => return sent,
                Either::Right(()) => self.renew().await,
            }
        }
        sent.await
    }
}

/// Loads a piece, and decrypts it if necessary.
pub(super) async fn load(
    cx: Cx,
    view: &View,
    piece: Piece,
    opener: Option<&Opener>,
) -> Result<Bytes, PeerError> {
    let bytes = match quorum::load_block(cx, view, piece.block, piece.len).await {
        Ok(block) => cut(&block, piece).map(|bytes| Opener::piece(opener, &piece, bytes)),
        Err(error) => Err(error),
    };
    // The client only learns that a block is damaged. The log also names it.
    bytes.inspect_err(|error| log::error!("block {}: {error}", piece.block))
}

fn cut(block: &Payload, piece: Piece) -> Result<Bytes, PeerError> {
    let plain = block.plain().expect("the shell gives loaded blocks in plain form");
    let end = piece.skip as usize + piece.take as usize;
    if plain.len() != piece.len as usize || end > plain.len() {
        return Err(PeerError::Corrupt);
    }
    Ok(plain.slice(piece.skip as usize..end))
}
