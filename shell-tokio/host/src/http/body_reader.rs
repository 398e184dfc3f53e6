//! Cuts a request's body into pieces: from the HTTP server, through the core's chunker.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use mews_core::{
    daemon::{
        buffers::{Urgency, select_lending_delay},
        chunker::{ChunkContent, Chunker, ChunkerStep},
    },
    effect::{Chunk, PulledChunk},
    http::decode::{BodyDecoder, BodyError},
    id::Tenant,
    time::Instant,
};

use crate::{
    buffers::Claim,
    disk::blocks::UploadBuffer,
    host::Host,
    http::IncomingBody,
    runtime::{Deadline, Runtime, race},
};

pub struct BodyReader<R: Runtime> {
    host: Arc<Host<R>>,
    body: IncomingBody<R>,
    chunker: Chunker,
    permit: Option<UploadBuffer>,
    /// When the block of `permit` is lent, unless it is full by then.
    lend_at: Instant,
    lending_timer: Deadline<R>,
    /// Whether the last block took that long. The next one is then lent at once.
    was_slow: bool,
    /// That of the next block.
    urgency: Urgency,
}

impl<R: Runtime> BodyReader<R> {
    pub fn new(host: Arc<Host<R>>, body: IncomingBody<R>, is_patient: bool) -> Self {
        let mut chunker = Chunker::default();
        if body.is_at_end() {
            chunker.end(Vec::new());
        }
        let urgency = if is_patient { Urgency::Deferred } else { Urgency::Normal };
        let lending_timer = Deadline::new(host.clock);
        Self {
            host,
            body,
            chunker,
            permit: None,
            lend_at: Instant::default(),
            lending_timer,
            was_slow: false,
            urgency,
        }
    }

    pub(crate) fn set_decoder(&mut self, decoder: Box<dyn BodyDecoder>) {
        self.chunker.open(decoder);
    }

    pub(crate) async fn pull(
        &mut self,
        tenant: Tenant,
        block: u32,
        inline: u32,
    ) -> Result<PulledChunk, BodyError> {
        let clock = self.host.clock;
        let mut queued = Duration::ZERO;
        if self.urgency == Urgency::Deferred {
            let began = clock.mono();
            self.wait_for_admission(tenant, block, inline).await;
            queued += clock.mono().since(began);
        }
        loop {
            match self.chunker.pull(block, inline)? {
                ChunkerStep::NeedInput => self.fill_block().await,
                ChunkerStep::NeedMemory(bytes) => {
                    let began = clock.mono();
                    self.reserve_buffer(tenant, self.urgency, bytes).await;
                    queued += clock.mono().since(began);
                }
                ChunkerStep::Done(cut) => {
                    let chunk = match cut.content {
                        ChunkContent::None => Chunk::None,
                        ChunkContent::Inline(plain) => Chunk::Inline(plain),
                        ChunkContent::Block(plain) => {
                            let permit = self.take_filled_buffer();
                            let began = clock.mono();
                            let sealed = self.host.blocks.encode_block(plain, permit).await;
                            queued += clock.mono().since(began);
                            Chunk::Block(sealed.map_err(|_| BodyError::Incomplete)?)
                        }
                    };
                    return Ok(PulledChunk { chunk, end: cut.summary, queued });
                }
            }
        }
    }

    /// Waits for the next bytes of a block, and lends the block if its client is slow.
    async fn fill_block(&mut self) {
        let lending = poll_fn(|cx| {
            if let Some(buffer) = &mut self.permit
                && !buffer.permit.is_lent()
                && (self.was_slow || self.lending_timer.has_passed(cx, self.lend_at))
            {
                buffer.permit.lend_block();
            }
            Poll::Pending
        });
        race(self.body.feed_chunker(&mut self.chunker), lending).await;
    }

    fn take_filled_buffer(&mut self) -> Option<UploadBuffer> {
        let mut buffer = self.permit.take()?;
        buffer.permit.take_back_block();
        self.was_slow = self.host.clock.mono() >= self.lend_at;
        Some(buffer)
    }

    /// Reads the whole body.
    pub(crate) async fn collect(&mut self, tenant: Tenant, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.chunker.collect(max)? {
                ChunkerStep::NeedInput => self.body.feed_chunker(&mut self.chunker).await,
                ChunkerStep::NeedMemory(bytes) => {
                    self.reserve_buffer(tenant, Urgency::Normal, bytes).await
                }
                ChunkerStep::Done(document) => return Ok(document),
            }
        }
    }

    /// Whether the body has been read from the connection to its end.
    pub(crate) fn is_at_end(&self) -> bool {
        self.chunker.is_complete()
    }

    /// Reads and drops the rest, if that is worthwhile.
    pub(crate) async fn drain(self) {
        let Self { body, chunker, permit, host: _host, .. } = self;
        let is_over = chunker.is_complete();
        drop((chunker, permit));
        if !is_over {
            body.drain().await;
        }
    }

    /// Reserves the first block of a patient client before the first read, which sends
    /// `100 Continue`.
    async fn wait_for_admission(&mut self, tenant: Tenant, block: u32, inline: u32) {
        let bytes = self.chunker.next_buffer_size(block as usize);
        // A body of less than a block never waits again, so it delays no admitted upload.
        let urgency = if bytes < block as usize { Urgency::Normal } else { Urgency::Deferred };
        if bytes > inline as usize {
            self.reserve_buffer(tenant, urgency, bytes).await;
        }
        self.urgency = Urgency::Admitted;
    }

    async fn reserve_buffer(&mut self, tenant: Tenant, urgency: Urgency, bytes: usize) {
        let claim = Claim { tenant, urgency };
        let buffer = self.host.blocks.reserve_upload_buffer(self.body.memory(), bytes, claim);
        self.permit = Some(buffer.await);
        self.lend_at = self.host.clock.mono().after(select_lending_delay(self.urgency));
        self.chunker.grant(bytes);
    }
}
