//! Feeds a request body to the chunker, as a daemon does.

use bytes::Bytes;

use crate::{
    block::encoding,
    daemon::chunker::{Chunker, Piece, Step},
    effect::{Chunk, Pulled},
    http::decode::{BodyDecoder, BodyError},
};

/// A prime, so that pieces do not align with blocks or chunks.
const PIECE: usize = 37;

#[derive(Debug)]
pub(super) struct BodyReader {
    chunker: Chunker,
    raw: Bytes,
    /// The client disconnects when this many bytes are left.
    stop: usize,
    gone: bool,
}

impl BodyReader {
    pub(super) fn new(raw: Bytes, cut: Option<usize>) -> Self {
        let stop = cut.map_or(0, |cut| raw.len() - cut);
        Self { chunker: Chunker::default(), raw, stop, gone: false }
    }

    pub(super) fn open(&mut self, intake: Box<dyn BodyDecoder>) {
        self.chunker.open(intake);
    }

    pub(super) fn is_gone(&self) -> bool {
        self.gone
    }

    pub(super) fn pull(
        &mut self,
        block: u32,
        inline: u32,
        level: Option<i32>,
    ) -> Result<Pulled, BodyError> {
        loop {
            match self.chunker.pull(block, inline)? {
                Step::More => self.feed(),
                Step::Permit(bytes) => self.chunker.grant(bytes),
                Step::Done(cut) => {
                    let chunk = match cut.piece {
                        Piece::None => Chunk::None,
                        Piece::Inline(bytes) => Chunk::Inline(bytes),
                        Piece::Block(bytes) => Chunk::Block(encoding::encode_block(bytes, level)),
                    };
                    return Ok(Pulled { chunk, end: cut.end });
                }
            }
        }
    }

    pub(super) fn collect(&mut self, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.chunker.collect(max)? {
                Step::More => self.feed(),
                Step::Permit(bytes) => self.chunker.grant(bytes),
                Step::Done(bytes) => return Ok(bytes),
            }
        }
    }

    fn feed(&mut self) {
        let len = (self.raw.len() - self.stop).min(PIECE);
        if len > 0 {
            self.chunker.feed(self.raw.split_to(len));
        } else if self.stop > 0 {
            self.gone = true;
            self.chunker.fail(BodyError::Incomplete);
        } else {
            self.chunker.end(Vec::new());
        }
    }
}
