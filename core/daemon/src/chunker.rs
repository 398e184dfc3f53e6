//! Cuts request bodies into blocks. Pushes the bytes through the [`BodyDecoder`], and returns a
//! block when it is full. Performs no IO: the shell feeds it the bytes of the connection.

use bytes::{Buf, Bytes, BytesMut};
use mews_http::decode::{BodyDecoder, BodyError, BodySummary};
use mews_store::block::disk::{DIRECT_ALIGNMENT, UNCACHED_BLOCK_MIN};

/// Smaller documents need no permit: they take as much memory as the connection's own buffers.
const PERMIT_FREE_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Chunker {
    decoder: Option<Box<dyn BodyDecoder>>,
    /// Bytes from the connection that are not decoded yet.
    raw: Bytes,
    /// Whether the HTTP body is complete.
    is_complete: bool,
    trailers: Option<Vec<(String, Vec<u8>)>>,
    plain: BytesMut,
    /// Whether the shell has reserved memory for a whole block.
    has_permit: bool,
    /// Whether a piece was already returned. Then the rest is not the whole body.
    has_emitted: bool,
    outcome: Option<Result<BodySummary, BodyError>>,
}

/// The next action of the shell, or the result.
#[derive(Debug, PartialEq, Eq)]
pub enum ChunkerStep<T> {
    /// Feed more bytes, or report the end of the body. Then repeat the call.
    NeedInput,
    /// Reserve a buffer of this many bytes and [grant](Chunker::grant) it. Then repeat the call.
    NeedMemory(usize),
    /// The result.
    Done(T),
}

/// A piece of the body.
#[derive(Debug, PartialEq, Eq)]
pub struct Chunk {
    pub content: ChunkContent,
    /// The summary of the whole body, with the last piece.
    pub summary: Option<BodySummary>,
}

/// A decoded piece.
#[derive(Debug, PartialEq, Eq)]
pub enum ChunkContent {
    /// The body has ended.
    None,
    /// The whole body, if it is small.
    Inline(Bytes),
    /// A block, to be hashed and compressed.
    Block(Bytes),
}

enum DecodeState {
    NeedInput,
    NeedMemory,
    Full,
    Ended(BodySummary),
}

impl Chunker {
    /// Sets the decoder: [`ClientEffect::Open`](mews_cluster::effect::ClientEffect::Open). A second
    /// decoder gets the rest of the body.
    pub fn open(&mut self, mut decoder: Box<dyn BodyDecoder>) {
        let unread = decoder.take_unread();
        if self.decoder.replace(decoder).is_none() {
            return;
        }
        self.raw = [unread, std::mem::take(&mut self.raw)].concat().into();
        if let Some(Ok(_)) = self.outcome.take_if(|outcome| outcome.is_ok()) {
            self.trailers = Some(Vec::new());
        }
    }

    /// Adds bytes from the connection. Only after [`ChunkerStep::NeedInput`].
    pub fn feed(&mut self, raw: Bytes) {
        assert!(self.raw.is_empty(), "fed without need");
        self.raw = raw;
    }

    /// Reports the end of a complete HTTP body.
    pub fn end(&mut self, trailers: Vec<(String, Vec<u8>)>) {
        self.is_complete = true;
        self.trailers = Some(trailers);
    }

    /// Reports that the HTTP body was aborted.
    pub fn fail(&mut self, error: BodyError) {
        self.outcome = Some(Err(error));
    }

    /// Reports that the memory for [`ChunkerStep::NeedMemory`] is reserved. It lasts until the next
    /// piece is returned.
    pub fn grant(&mut self, bytes: usize) {
        self.has_permit = true;
        if bytes < UNCACHED_BLOCK_MIN {
            return self.plain.reserve(bytes.saturating_sub(self.plain.len()));
        }
        let before = std::mem::replace(&mut self.plain, allocate_aligned(bytes));
        self.plain.extend_from_slice(&before);
    }

    /// Performs [`ClientEffect::Pull`](mews_cluster::effect::ClientEffect::Pull).
    pub fn pull(&mut self, block: u32, inline: u32) -> Result<ChunkerStep<Chunk>, BodyError> {
        let block = block as usize;
        let inline = inline as usize;
        let end = match self.advance(block, inline)? {
            DecodeState::NeedInput => return Ok(ChunkerStep::NeedInput),
            DecodeState::NeedMemory => {
                return Ok(ChunkerStep::NeedMemory(self.next_buffer_size(block)));
            }
            DecodeState::Full => None,
            DecodeState::Ended(summary) => Some(summary),
        };
        let whole = end.is_some() && !self.has_emitted;
        self.has_emitted = true;
        self.has_permit = false;
        let plain = self.take_decoded();
        let content = match plain.len() {
            0 => ChunkContent::None,
            len if whole && len <= inline => ChunkContent::Inline(plain),
            _ => ChunkContent::Block(plain),
        };
        Ok(ChunkerStep::Done(Chunk { content, summary: end }))
    }

    /// Performs [`ClientEffect::Collect`](mews_cluster::effect::ClientEffect::Collect).
    pub fn collect(&mut self, max: u32) -> Result<ChunkerStep<Bytes>, BodyError> {
        let max = max as usize;
        let decoded = self.plain.len() as u64;
        let declared = decoded.saturating_add(self.decoder().remaining().unwrap_or(0));
        if declared > max as u64 && !self.decoder().is_prefix_only() {
            return Err(BodyError::TooLarge);
        }
        match self.advance(max + 1, PERMIT_FREE_BYTES)? {
            DecodeState::NeedInput => Ok(ChunkerStep::NeedInput),
            DecodeState::NeedMemory => Ok(ChunkerStep::NeedMemory(self.next_buffer_size(max + 1))),
            DecodeState::Full if self.decoder().is_prefix_only() => {
                Ok(ChunkerStep::Done(self.take_decoded()))
            }
            DecodeState::Full => Err(BodyError::TooLarge),
            DecodeState::Ended(_) if self.plain.len() > max => Err(BodyError::TooLarge),
            DecodeState::Ended(_) => Ok(ChunkerStep::Done(self.take_decoded())),
        }
    }

    /// Whether the HTTP body was read completely.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The decoded bytes. `split` instead would keep their memory until the next piece, beyond the
    /// permit.
    fn take_decoded(&mut self) -> Bytes {
        std::mem::take(&mut self.plain).freeze()
    }

    fn decoder(&mut self) -> &mut dyn BodyDecoder {
        self.decoder.as_deref_mut().expect("Open comes before the first Pull")
    }

    /// The buffer size for the next piece.
    pub fn next_buffer_size(&mut self, max: usize) -> usize {
        let left = self.decoder().remaining().and_then(|left| usize::try_from(left).ok());
        left.map_or(max, |left| max.min(self.plain.len().saturating_add(left)))
    }

    /// Decodes until `full` bytes are available or the body ends. Requests a permit for more than
    /// `free` bytes.
    fn advance(&mut self, full: usize, free: usize) -> Result<DecodeState, BodyError> {
        loop {
            match &self.outcome {
                Some(Ok(summary)) => return Ok(DecodeState::Ended(summary.clone())),
                Some(Err(error)) => return Err(error.clone()),
                None => {}
            }
            // Holds back a full block that may be the last one: only the end of the body shows
            // whether it is valid.
            let last = self.decoder().remaining() == Some(0);
            if self.plain.len() >= full && !last {
                return Ok(DecodeState::Full);
            }
            if !self.raw.is_empty() {
                // Decoding never increases the number of bytes, so the buffer cannot exceed its
                // permit.
                let room = if last { self.raw.len() } else { full - self.plain.len() };
                let take = self.raw.len().min(room);
                if self.plain.len() + take > free && !self.has_permit && !last {
                    return Ok(DecodeState::NeedMemory);
                }
                let decoder = self.decoder.as_mut().expect("Open comes before the first Pull");
                let pushed = decoder.push(&self.raw[..take], &mut self.plain);
                self.raw.advance(take);
                if let Err(error) = pushed {
                    self.outcome = Some(Err(error));
                }
            } else if let Some(trailers) = self.trailers.take() {
                self.outcome = Some(self.decoder().finish(&trailers));
            } else {
                return Ok(DecodeState::NeedInput);
            }
        }
    }
}

/// An empty buffer for this many bytes that is aligned for direct IO.
fn allocate_aligned(bytes: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(bytes + DIRECT_ALIGNMENT);
    let gap = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    buffer.resize(gap, 0);
    buffer.advance(gap);
    buffer
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mews_s3::body::S3BodyDecoder;

    use super::*;

    const BLOCK: u32 = 100;
    const INLINE: u32 = 10;

    /// Cuts a body of `len` bytes that arrives in pieces. Also returns the number of requested
    /// permits.
    fn split_body(len: usize, known: bool, piece: usize) -> (Vec<Chunk>, usize) {
        let body = Bytes::from((0..len).map(|i| i.to_le_bytes()[0]).collect::<Vec<_>>());
        let mut rest = body.clone();
        let mut chunker = Chunker::default();
        chunker.open(Box::new(S3BodyDecoder::plain(known.then_some(len as u64))));
        let mut chunks = Vec::new();
        let mut permits = 0;
        loop {
            match chunker.pull(BLOCK, INLINE).expect("a sound body") {
                ChunkerStep::NeedInput if rest.is_empty() => chunker.end(Vec::new()),
                ChunkerStep::NeedInput => chunker.feed(rest.split_to(piece.min(rest.len()))),
                ChunkerStep::NeedMemory(bytes) => {
                    assert!(bytes <= BLOCK as usize, "a permit for {bytes}");
                    permits += 1;
                    chunker.grant(bytes);
                }
                ChunkerStep::Done(chunk) => {
                    if let ChunkContent::Block(block) = &chunk.content {
                        assert!(block.is_unique(), "the cutter still holds memory of a block");
                    }
                    let last = chunk.summary.is_some();
                    chunks.push(chunk);
                    if last {
                        break;
                    }
                }
            }
        }
        let all: Vec<u8> = chunks.iter().flat_map(|chunk| chunk_bytes(chunk).to_vec()).collect();
        assert_eq!(all, body, "{len} bytes, {piece} at a time");
        assert_eq!(
            chunks.last().and_then(|chunk| chunk.summary.as_ref()).map(|end| end.len),
            Some(len as u64)
        );
        (chunks, permits)
    }

    fn chunk_bytes(chunk: &Chunk) -> &[u8] {
        match &chunk.content {
            ChunkContent::None => &[],
            ChunkContent::Inline(bytes) | ChunkContent::Block(bytes) => bytes,
        }
    }

    #[test]
    fn small_bodies_are_inline_and_need_no_permit() {
        for (len, known, piece) in [(1, true, 1), (10, true, 3), (10, false, 100)] {
            let (cuts, permits) = split_body(len, known, piece);
            assert_matches!(cuts[..], [Chunk { content: ChunkContent::Inline(_), .. }], "{len}");
            assert_eq!(permits, 0);
        }
        assert_matches!(split_body(0, true, 1).0[..], [Chunk { content: ChunkContent::None, .. }]);
    }

    #[test]
    fn a_large_block_is_aligned_for_direct_io() {
        let body: Bytes = (0..=250).cycle().take(UNCACHED_BLOCK_MIN).collect();
        let mut chunker = Chunker::default();
        chunker.open(Box::new(S3BodyDecoder::plain(Some(body.len() as u64))));
        // The first bytes arrive before the permit.
        chunker.feed(body.slice(..5));
        assert_eq!(chunker.pull(1 << 20, INLINE), Ok(ChunkerStep::NeedInput));
        chunker.feed(body.slice(5..));
        chunker.end(Vec::new());
        assert_eq!(chunker.pull(1 << 20, INLINE), Ok(ChunkerStep::NeedMemory(body.len())));
        chunker.grant(body.len());
        let Ok(ChunkerStep::Done(chunk)) = chunker.pull(1 << 20, INLINE) else {
            panic!("no block")
        };
        assert!(chunk_bytes(&chunk) == body);
        assert_eq!(chunk_bytes(&chunk).as_ptr().addr() % DIRECT_ALIGNMENT, 0);
    }

    #[test]
    fn body_of_known_length_ends_with_its_last_block() {
        for (len, blocks) in [(11, 1), (100, 1), (101, 2), (200, 2), (250, 3)] {
            for piece in [1, 7, 99, 100, 101, 1000] {
                let (cuts, permits) = split_body(len, true, piece);
                assert_eq!(cuts.len(), blocks, "{len} bytes, {piece} at a time");
                assert!(permits <= blocks);
            }
        }
    }

    #[test]
    fn unknown_length_at_a_block_boundary_ends_with_an_empty_chunk() {
        let (cuts, _) = split_body(200, false, 64);
        assert_eq!(
            cuts.iter().map(|chunk| chunk_bytes(chunk).len()).collect::<Vec<_>>(),
            [100, 100, 0]
        );
    }

    #[test]
    fn short_last_block_needs_no_memory_permit() {
        let (cuts, permits) = split_body(105, true, 105);
        assert_matches!(cuts[1].content, ChunkContent::Block(_));
        assert_eq!(permits, 1);
    }

    #[test]
    fn aborted_body_keeps_returning_its_error() {
        let mut chunker = Chunker::default();
        chunker.open(Box::new(S3BodyDecoder::plain(Some(5))));
        assert_eq!(chunker.pull(BLOCK, INLINE), Ok(ChunkerStep::NeedInput));
        chunker.feed(Bytes::from_static(b"abc"));
        assert_eq!(chunker.pull(BLOCK, INLINE), Ok(ChunkerStep::NeedInput));
        chunker.fail(BodyError::TimedOut);
        assert_eq!(chunker.pull(BLOCK, INLINE), Err(BodyError::TimedOut));
        assert_eq!(chunker.pull(BLOCK, INLINE), Err(BodyError::TimedOut));
        assert!(!chunker.is_complete());
    }

    #[test]
    fn collect_refuses_bodies_over_the_size_limit() {
        let collect = |body: &'static [u8], max| {
            let mut chunker = Chunker::default();
            chunker.open(Box::new(S3BodyDecoder::plain(None)));
            chunker.feed(Bytes::from_static(body));
            chunker.end(Vec::new());
            chunker.collect(max)
        };
        assert_eq!(collect(b"12345", 5), Ok(ChunkerStep::Done(Bytes::from_static(b"12345"))));
        assert_eq!(collect(b"123456", 5), Err(BodyError::TooLarge));
        assert_eq!(collect(b"", 5), Ok(ChunkerStep::Done(Bytes::new())));
    }

    #[test]
    fn collect_refuses_an_excessive_declared_length_before_it_reads() {
        for (len, step) in [(5, Ok(ChunkerStep::NeedInput)), (6, Err(BodyError::TooLarge))] {
            let mut chunker = Chunker::default();
            chunker.open(Box::new(S3BodyDecoder::plain(Some(len))));
            assert_eq!(chunker.collect(5), step);
        }
    }
}
