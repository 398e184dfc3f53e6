//! Cuts a request's body into pieces: from the HTTP server, through the core's chunker.

use std::sync::Arc;

use bytes::Bytes;
use mews_core::{
    daemon::chunker::{Chunker, Piece, Step},
    effect::{Chunk, Pulled},
    http::decode::{BodyDecoder, BodyError},
};

use crate::{blocks::Buffer, host::Host, http::IncomingBody, runtime::Runtime};

pub struct BodyReader<R: Runtime> {
    host: Arc<Host<R>>,
    body: IncomingBody<R>,
    cutter: Chunker,
    permit: Option<Buffer>,
}

impl<R: Runtime> BodyReader<R> {
    pub fn new(host: Arc<Host<R>>, body: IncomingBody<R>) -> Self {
        let mut cutter = Chunker::default();
        if body.is_over() {
            cutter.end(Vec::new());
        }
        Self { host, body, cutter, permit: None }
    }

    pub(crate) fn open(&mut self, intake: Box<dyn BodyDecoder>) {
        self.cutter.open(intake);
    }

    pub(crate) async fn pull(&mut self, block: u32, inline: u32) -> Result<Pulled, BodyError> {
        loop {
            match self.cutter.pull(block, inline)? {
                Step::More => self.body.feed(&mut self.cutter).await,
                Step::Permit(bytes) => self.grant(bytes).await,
                Step::Done(cut) => {
                    let chunk = match cut.piece {
                        Piece::None => Chunk::None,
                        Piece::Inline(plain) => Chunk::Inline(plain),
                        Piece::Block(plain) => {
                            let permit = self.permit.take();
                            let sealed = self.host.blocks.seal(plain, permit).await;
                            Chunk::Block(sealed.map_err(|_| BodyError::Incomplete)?)
                        }
                    };
                    return Ok(Pulled { chunk, end: cut.end });
                }
            }
        }
    }

    /// Reads the whole body.
    pub(crate) async fn collect(&mut self, max: u32) -> Result<Bytes, BodyError> {
        loop {
            match self.cutter.collect(max)? {
                Step::More => self.body.feed(&mut self.cutter).await,
                Step::Permit(bytes) => self.grant(bytes).await,
                Step::Done(document) => return Ok(document),
            }
        }
    }

    /// Whether the body has been read from the connection to its end.
    pub(crate) fn is_over(&self) -> bool {
        self.cutter.is_over()
    }

    /// Reads and drops the rest, if that is worthwhile.
    pub(crate) async fn drain(self) {
        let Self { body, cutter, permit, host: _host } = self;
        let is_over = cutter.is_over();
        drop((cutter, permit));
        if !is_over {
            body.drain().await;
        }
    }

    async fn grant(&mut self, bytes: usize) {
        self.permit = Some(self.host.blocks.buffer(self.body.memory(), bytes).await);
        self.cutter.grant(bytes);
    }
}
