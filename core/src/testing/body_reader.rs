//! Feeds a request body to the chunker, as a daemon does.

use bytes::Bytes;

use crate::{
    block::encoding,
    daemon::chunker::{ChunkContent, Chunker, ChunkerStep},
    effect::{Chunk, PulledChunk},
    http::decode::{BodyDecoder, BodyError},
};

/// A prime, so that pieces do not align with blocks or chunks.
const PIECE_LEN: usize = 37;

#[derive(Debug)]
pub(super) struct BodyReader {
    chunker: Chunker,
    raw: Bytes,
    /// The client disconnects when this many bytes are left.
    unsent_len: usize,
    disconnects_at_end: bool,
    is_disconnected: bool,
}

impl BodyReader {
    pub(super) fn new(raw: Bytes, cut: Option<usize>) -> Self {
        let unsent_len = cut.map_or(0, |cut| raw.len().saturating_sub(cut));
        let disconnects_at_end = cut.is_some_and(|cut| cut > raw.len());
        Self {
            chunker: Chunker::default(),
            raw,
            unsent_len,
            disconnects_at_end,
            is_disconnected: false,
        }
    }

    pub(super) fn open(&mut self, decoder: Box<dyn BodyDecoder>) {
        self.chunker.open(decoder);
    }

    pub(super) fn is_disconnected(&self) -> bool {
        self.is_disconnected || (self.disconnects_at_end && self.raw.is_empty())
    }

    pub(super) fn pull(
        &mut self,
        block: u32,
        inline: u32,
        level: Option<i32>,
    ) -> Result<PulledChunk, BodyError> {
        loop {
            match self.chunker.pull(block, inline)? {
                ChunkerStep::NeedInput => self.feed(),
                ChunkerStep::NeedMemory(bytes) => self.chunker.grant(bytes),
                ChunkerStep::Done(cut) => {
                    let chunk = match cut.content {
                        ChunkContent::None => Chunk::None,
                        ChunkContent::Inline(bytes) => Chunk::Inline(bytes),
                        ChunkContent::Block(bytes) => {
                            Chunk::Block(encoding::encode_block(bytes, level))
                        }
                    };
                    return Ok(PulledChunk { chunk, end: cut.summary, queued: Default::default() });
                }
            }
        }
    }

    pub(super) fn collect(&mut self, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.chunker.collect(max)? {
                ChunkerStep::NeedInput => self.feed(),
                ChunkerStep::NeedMemory(bytes) => self.chunker.grant(bytes),
                ChunkerStep::Done(bytes) => return Ok(bytes),
            }
        }
    }

    fn feed(&mut self) {
        let len = (self.raw.len() - self.unsent_len).min(PIECE_LEN);
        if len > 0 {
            self.chunker.feed(self.raw.split_to(len));
        } else if self.unsent_len > 0 {
            self.is_disconnected = true;
            self.chunker.fail(BodyError::Incomplete);
        } else {
            self.chunker.end(Vec::new());
        }
    }
}
