//! The incoming body of a request, delivered as the daemons do.

use std::collections::VecDeque;

use bytes::Bytes;
use mews_core::{
    block::encoding::encode_block,
    daemon::chunker::{ChunkContent, Chunker, ChunkerStep},
    effect::{Chunk, PulledChunk},
    http::decode::{BodyDecoder, BodyError},
};

/// The rest of a body that has not been pulled yet.
pub struct IncomingBody {
    chunker: Chunker,
    pieces: VecDeque<Bytes>,
    is_broken: bool,
}

impl IncomingBody {
    /// A body that arrives in these pieces. If it is `is_broken`, the connection breaks after them.
    pub fn new(pieces: Vec<Bytes>, is_broken: bool) -> Self {
        Self { chunker: Chunker::default(), pieces: pieces.into(), is_broken }
    }

    pub fn open(&mut self, decoder: Box<dyn BodyDecoder>) {
        self.chunker.open(decoder);
    }

    pub fn abort(&mut self) {
        self.chunker.fail(BodyError::Incomplete);
    }

    fn feed_chunker(&mut self) {
        match self.pieces.pop_front() {
            Some(piece) => self.chunker.feed(piece),
            None if self.is_broken => self.chunker.fail(BodyError::Incomplete),
            None => self.chunker.end(Vec::new()),
        }
    }

    /// See [`ClientEffect::Pull`](mews_core::effect::ClientEffect::Pull).
    pub fn pull(
        &mut self,
        block: u32,
        inline: u32,
        level: Option<i32>,
    ) -> Result<PulledChunk, BodyError> {
        loop {
            match self.chunker.pull(block, inline)? {
                ChunkerStep::NeedInput => self.feed_chunker(),
                ChunkerStep::NeedMemory(bytes) => self.chunker.grant(bytes),
                ChunkerStep::Done(cut) => {
                    let chunk = match cut.content {
                        ChunkContent::None => Chunk::None,
                        ChunkContent::Inline(bytes) => Chunk::Inline(bytes),
                        ChunkContent::Block(plain) => Chunk::Block(encode_block(plain, level)),
                    };
                    return Ok(PulledChunk { chunk, end: cut.summary, queued: Default::default() });
                }
            }
        }
    }

    /// See [`ClientEffect::Collect`](mews_core::effect::ClientEffect::Collect).
    pub fn collect(&mut self, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.chunker.collect(max)? {
                ChunkerStep::NeedInput => self.feed_chunker(),
                ChunkerStep::NeedMemory(bytes) => self.chunker.grant(bytes),
                ChunkerStep::Done(bytes) => return Ok(bytes),
            }
        }
    }
}
