//! Cuts request bodies into blocks. Pushes the bytes through the [`BodyDecoder`], and returns a block when it is full.
//! Performs no IO: the shell feeds it the bytes of the connection.

use bytes::{Buf, Bytes, BytesMut};

use crate::{
    block::disk::{DIRECT_ALIGNMENT, UNCACHED_FROM},
    http::decode::{BodyDecoder, BodyError, Summary},
};

/// Smaller documents need no permit: they take as much memory as the connection's own buffers.
const FREE: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Chunker {
    intake: Option<Box<dyn BodyDecoder>>,
    /// Bytes from the connection that are not decoded yet.
    raw: Bytes,
    /// Whether the HTTP body is complete.
    over: bool,
    trailers: Option<Vec<(String, Vec<u8>)>>,
    plain: BytesMut,
    /// Whether the shell has reserved memory for a whole block.
    granted: bool,
    /// Whether a piece was already returned. Then the rest is not the whole body.
    begun: bool,
    outcome: Option<Result<Summary, BodyError>>,
}

/// The next action of the shell, or the result.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// Feed more bytes, or report the end of the body. Then repeat the call.
    More,
    /// Reserve a buffer of this many bytes and [grant](Chunker::grant) it. Then repeat the call.
    Permit(usize),
    /// The result.
    Done(T),
}

/// A piece of the body.
#[derive(Debug, PartialEq, Eq)]
pub struct Cut {
    pub piece: Piece,
    /// The summary of the whole body, with the last piece.
    pub end: Option<Summary>,
}

/// A decoded piece.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece {
    /// The body has ended.
    None,
    /// The whole body, if it is small.
    Inline(Bytes),
    /// A block, to be hashed and compressed.
    Block(Bytes),
}

enum Flow {
    More,
    Permit,
    Full,
    Ended(Summary),
}

impl Chunker {
    /// Sets the decoder: [`Effect::Open`](crate::effect::Effect::Open). A second decoder gets the rest of the body.
    pub fn open(&mut self, mut intake: Box<dyn BodyDecoder>) {
        let unread = intake.take_unread();
        if self.intake.replace(intake).is_none() {
            return;
        }
        self.raw = [unread, std::mem::take(&mut self.raw)].concat().into();
        if let Some(Ok(_)) = self.outcome.take_if(|outcome| outcome.is_ok()) {
            self.trailers = Some(Vec::new());
        }
    }

    /// Adds bytes from the connection. Only after [`Step::More`].
    pub fn feed(&mut self, raw: Bytes) {
        assert!(self.raw.is_empty(), "fed without need");
        self.raw = raw;
    }

    /// Reports the end of a complete HTTP body.
    pub fn end(&mut self, trailers: Vec<(String, Vec<u8>)>) {
        self.over = true;
        self.trailers = Some(trailers);
    }

    /// Reports that the HTTP body was aborted.
    pub fn fail(&mut self, error: BodyError) {
        self.outcome = Some(Err(error));
    }

    /// Reports that the memory for [`Step::Permit`] is reserved. It lasts until the next piece is returned.
    pub fn grant(&mut self, bytes: usize) {
        self.granted = true;
        if bytes < UNCACHED_FROM {
            return self.plain.reserve(bytes.saturating_sub(self.plain.len()));
        }
        let before = std::mem::replace(&mut self.plain, aligned(bytes));
        self.plain.extend_from_slice(&before);
    }

    /// Performs [`Effect::Pull`](crate::effect::Effect::Pull).
    pub fn pull(&mut self, block: u32, inline: u32) -> Result<Step<Cut>, BodyError> {
        let (block, inline) = (block as usize, inline as usize);
        let end = match self.advance(block, inline)? {
            Flow::More => return Ok(Step::More),
            Flow::Permit => return Ok(Step::Permit(self.buffer(block))),
            Flow::Full => None,
            Flow::Ended(summary) => Some(summary),
        };
        let whole = end.is_some() && !self.begun;
        self.begun = true;
        self.granted = false;
        let plain = self.take();
        let piece = match plain.len() {
            0 => Piece::None,
            len if whole && len <= inline => Piece::Inline(plain),
            _ => Piece::Block(plain),
        };
        Ok(Step::Done(Cut { piece, end }))
    }

    /// Performs [`Effect::Collect`](crate::effect::Effect::Collect).
    pub fn collect(&mut self, max: u32) -> Result<Step<Bytes>, BodyError> {
        let max = max as usize;
        match self.advance(max + 1, FREE)? {
            Flow::More => Ok(Step::More),
            Flow::Permit => Ok(Step::Permit(self.buffer(max + 1))),
            Flow::Full if self.intake().is_beginning() => Ok(Step::Done(self.take())),
            Flow::Full => Err(BodyError::TooLarge),
            Flow::Ended(_) if self.plain.len() > max => Err(BodyError::TooLarge),
            Flow::Ended(_) => Ok(Step::Done(self.take())),
        }
    }

    /// Whether the HTTP body was read completely.
    pub fn is_over(&self) -> bool {
        self.over
    }

    /// The decoded bytes. `split` instead would keep their memory until the next piece, beyond the permit.
    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.plain).freeze()
    }

    fn intake(&mut self) -> &mut dyn BodyDecoder {
        self.intake.as_deref_mut().expect("Open comes before the first Pull")
    }

    /// The buffer size for the next piece.
    fn buffer(&mut self, max: usize) -> usize {
        let left = self.intake().remaining().and_then(|left| usize::try_from(left).ok());
        left.map_or(max, |left| max.min(self.plain.len().saturating_add(left)))
    }

    /// Decodes until `full` bytes are available or the body ends. Requests a permit for more than `free` bytes.
    fn advance(&mut self, full: usize, free: usize) -> Result<Flow, BodyError> {
        loop {
            match &self.outcome {
                Some(Ok(summary)) => return Ok(Flow::Ended(summary.clone())),
                Some(Err(error)) => return Err(error.clone()),
                None => {}
            }
            // Holds back a full block that may be the last one: only the end of the body shows whether it is valid.
            let last = self.intake().remaining() == Some(0);
            if self.plain.len() >= full && !last {
                return Ok(Flow::Full);
            }
            if !self.raw.is_empty() {
                // Decoding never increases the number of bytes, so the buffer cannot exceed its permit.
                let room = if last { self.raw.len() } else { full - self.plain.len() };
                let take = self.raw.len().min(room);
                if self.plain.len() + take > free && !self.granted && !last {
                    return Ok(Flow::Permit);
                }
                let pushed = push(self.intake.as_mut(), &self.raw[..take], &mut self.plain);
                self.raw.advance(take);
                if let Err(error) = pushed {
                    self.outcome = Some(Err(error));
                }
            } else if let Some(trailers) = self.trailers.take() {
                self.outcome = Some(self.intake().finish(&trailers));
            } else {
                return Ok(Flow::More);
            }
        }
    }
}

/// An empty buffer for this many bytes that is aligned for direct IO.
fn aligned(bytes: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(bytes + DIRECT_ALIGNMENT);
    let gap = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    buffer.resize(gap, 0);
    buffer.advance(gap);
    buffer
}

fn push(
    intake: Option<&mut Box<dyn BodyDecoder>>,
    raw: &[u8],
    plain: &mut BytesMut,
) -> Result<(), BodyError> {
    intake.expect("Open comes before the first Pull").push(raw, plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::body::S3BodyDecoder;

    const BLOCK: u32 = 100;
    const INLINE: u32 = 10;

    /// Cuts a body of `len` bytes that arrives in pieces. Also returns the number of requested permits.
    fn cuts(len: usize, known: bool, piece: usize) -> (Vec<Cut>, usize) {
        let body = Bytes::from((0..len).map(|i| i.to_le_bytes()[0]).collect::<Vec<_>>());
        let mut rest = body.clone();
        let mut cutter = Chunker::default();
        cutter.open(Box::new(S3BodyDecoder::plain(known.then_some(len as u64))));
        let (mut cuts, mut permits) = (Vec::new(), 0);
        loop {
            match cutter.pull(BLOCK, INLINE).expect("a sound body") {
                Step::More if rest.is_empty() => cutter.end(Vec::new()),
                Step::More => cutter.feed(rest.split_to(piece.min(rest.len()))),
                Step::Permit(bytes) => {
                    assert!(bytes <= BLOCK as usize, "a permit for {bytes}");
                    permits += 1;
                    cutter.grant(bytes);
                }
                Step::Done(cut) => {
                    if let Piece::Block(block) = &cut.piece {
                        assert!(block.is_unique(), "the cutter still holds memory of a block");
                    }
                    let last = cut.end.is_some();
                    cuts.push(cut);
                    if last {
                        break;
                    }
                }
            }
        }
        let all: Vec<u8> = cuts.iter().flat_map(|cut| bytes(cut).to_vec()).collect();
        assert_eq!(all, body, "{len} bytes, {piece} at a time");
        assert_eq!(
            cuts.last().and_then(|cut| cut.end.as_ref()).map(|end| end.len),
            Some(len as u64)
        );
        (cuts, permits)
    }

    fn bytes(cut: &Cut) -> &[u8] {
        match &cut.piece {
            Piece::None => &[],
            Piece::Inline(bytes) | Piece::Block(bytes) => bytes,
        }
    }

    #[test]
    fn small_bodies_are_inline_and_need_no_permit() {
        for (len, known, piece) in [(1, true, 1), (10, true, 3), (10, false, 100)] {
            let (cuts, permits) = cuts(len, known, piece);
            assert!(matches!(cuts[..], [Cut { piece: Piece::Inline(_), .. }]), "{len}");
            assert_eq!(permits, 0);
        }
        assert!(matches!(cuts(0, true, 1).0[..], [Cut { piece: Piece::None, .. }]));
    }

    #[test]
    fn a_large_block_is_aligned_for_direct_io() {
        let body: Bytes = (0..=250).cycle().take(UNCACHED_FROM).collect();
        let mut cutter = Chunker::default();
        cutter.open(Box::new(S3BodyDecoder::plain(Some(body.len() as u64))));
        // The first bytes arrive before the permit.
        cutter.feed(body.slice(..5));
        assert_eq!(cutter.pull(1 << 20, INLINE), Ok(Step::More));
        cutter.feed(body.slice(5..));
        cutter.end(Vec::new());
        assert_eq!(cutter.pull(1 << 20, INLINE), Ok(Step::Permit(body.len())));
        cutter.grant(body.len());
        let Ok(Step::Done(cut)) = cutter.pull(1 << 20, INLINE) else { panic!("no block") };
        assert!(bytes(&cut) == body);
        assert_eq!(bytes(&cut).as_ptr().addr() % DIRECT_ALIGNMENT, 0);
    }

    #[test]
    fn a_known_end_comes_with_the_last_block() {
        for (len, blocks) in [(11, 1), (100, 1), (101, 2), (200, 2), (250, 3)] {
            for piece in [1, 7, 99, 100, 101, 1000] {
                let (cuts, permits) = cuts(len, true, piece);
                assert_eq!(cuts.len(), blocks, "{len} bytes, {piece} at a time");
                assert!(permits <= blocks);
            }
        }
    }

    #[test]
    fn an_unknown_end_at_a_boundary_comes_alone() {
        let (cuts, _) = cuts(200, false, 64);
        assert_eq!(cuts.iter().map(|cut| bytes(cut).len()).collect::<Vec<_>>(), [100, 100, 0]);
    }

    #[test]
    fn a_small_rest_is_a_block_and_needs_no_permit() {
        let (cuts, permits) = cuts(105, true, 105);
        assert!(matches!(cuts[1].piece, Piece::Block(_)));
        assert_eq!(permits, 1);
    }

    #[test]
    fn a_body_that_ends_early_is_an_error_for_ever() {
        let mut cutter = Chunker::default();
        cutter.open(Box::new(S3BodyDecoder::plain(Some(5))));
        assert_eq!(cutter.pull(BLOCK, INLINE), Ok(Step::More));
        cutter.feed(Bytes::from_static(b"abc"));
        assert_eq!(cutter.pull(BLOCK, INLINE), Ok(Step::More));
        cutter.fail(BodyError::TimedOut);
        assert_eq!(cutter.pull(BLOCK, INLINE), Err(BodyError::TimedOut));
        assert_eq!(cutter.pull(BLOCK, INLINE), Err(BodyError::TimedOut));
        assert!(!cutter.is_over());
    }

    #[test]
    fn a_document_is_collected_up_to_its_bound() {
        let collect = |body: &'static [u8], max| {
            let mut cutter = Chunker::default();
            cutter.open(Box::new(S3BodyDecoder::plain(None)));
            cutter.feed(Bytes::from_static(body));
            cutter.end(Vec::new());
            cutter.collect(max)
        };
        assert_eq!(collect(b"12345", 5), Ok(Step::Done(Bytes::from_static(b"12345"))));
        assert_eq!(collect(b"123456", 5), Err(BodyError::TooLarge));
        assert_eq!(collect(b"", 5), Ok(Step::Done(Bytes::new())));
    }
}
