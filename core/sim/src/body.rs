//! The incoming body of a request, delivered as the daemons do.

use std::collections::VecDeque;

use bytes::Bytes;
use mews_core::{
    block::encoding::encode_block,
    daemon::chunker::{Chunker, Piece, Step},
    effect::{Chunk, Pulled},
    http::decode::{BodyDecoder, BodyError},
};

/// The rest of a body that has not been pulled yet.
pub struct Body {
    cutter: Chunker,
    pieces: VecDeque<Bytes>,
    broken: bool,
}

impl Body {
    /// A body that arrives in these pieces. If it is `broken`, the connection breaks after them.
    pub fn new(pieces: Vec<Bytes>, broken: bool) -> Self {
        Self { cutter: Chunker::default(), pieces: pieces.into(), broken }
    }

    pub fn open(&mut self, intake: Box<dyn BodyDecoder>) {
        self.cutter.open(intake);
    }

    pub fn break_off(&mut self) {
        self.cutter.fail(BodyError::Incomplete);
    }

    fn feed(&mut self) {
        match self.pieces.pop_front() {
            Some(piece) => self.cutter.feed(piece),
            None if self.broken => self.cutter.fail(BodyError::Incomplete),
            None => self.cutter.end(Vec::new()),
        }
    }

    /// See [`Effect::Pull`](mews_core::effect::Effect::Pull).
    pub fn pull(
        &mut self,
        block: u32,
        inline: u32,
        level: Option<i32>,
    ) -> Result<Pulled, BodyError> {
        loop {
            match self.cutter.pull(block, inline)? {
                Step::More => self.feed(),
                Step::Permit(bytes) => self.cutter.grant(bytes),
                Step::Done(cut) => {
                    let chunk = match cut.piece {
                        Piece::None => Chunk::None,
                        Piece::Inline(bytes) => Chunk::Inline(bytes),
                        Piece::Block(plain) => Chunk::Block(encode_block(plain, level)),
                    };
                    return Ok(Pulled { chunk, end: cut.end });
                }
            }
        }
    }

    /// See [`Effect::Collect`](mews_core::effect::Effect::Collect).
    pub fn collect(&mut self, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.cutter.collect(max)? {
                Step::More => self.feed(),
                Step::Permit(bytes) => self.cutter.grant(bytes),
                Step::Done(bytes) => return Ok(bytes),
            }
        }
    }
}
