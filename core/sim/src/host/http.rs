//! Requests and responses, as the clients of a host see them.

use bytes::Bytes;
use mews_core::{
    http::{RequestHead, ResponseHead},
    s3::error::S3Error,
};

use crate::client::xml_texts;

/// A request, as sent by a client.
#[derive(Clone, Debug)]
pub struct SentRequest {
    /// The signed head.
    pub head: RequestHead,
    /// The pieces of the body, as they arrive.
    pub pieces: Vec<Bytes>,
    /// The connection breaks after these pieces, before the end of the body.
    pub is_broken: bool,
}

/// A response, as received by its client.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub head: ResponseHead,
    /// The received bytes.
    pub body: Vec<u8>,
    /// Whether the body has the length that the head declares, or has ended without one.
    pub complete: bool,
    /// Only for the checkers: the reads before the head that a damaged row has failed.
    pub(crate) damaged_reads: usize,
    /// Only for the checkers: the host had no write quorum throughout the request.
    pub(crate) was_isolated: bool,
}

impl HttpResponse {
    pub(super) fn receive_piece(&mut self, bytes: &[u8]) {
        self.body.extend_from_slice(bytes);
        if self.head.len == 0 && bytes.is_empty() {
            self.apply_late_failure();
            self.head.len = self.body.len() as u64;
        }
        self.complete = self.body.len() as u64 == self.head.len;
    }

    /// The response at the end of its task. An early answer without its end is a failure.
    pub(super) fn close(mut self) -> Self {
        if self.head.len == 0 && !self.complete {
            self.head.status = 503;
            self.apply_late_failure();
        }
        self
    }

    /// Gives an early answer the status and the document of its failure, so that the checks judge
    /// the cause.
    fn apply_late_failure(&mut self) {
        if let Some(failure) = mews_core::s3::early_answer::find_late_failure(&self.body) {
            self.head.status = failure.status;
            self.body = failure.document;
        }
    }

    /// Whether the body is the document of this error. Its code alone has many causes.
    pub(crate) fn is_error(&self, error: impl Into<S3Error>) -> bool {
        let document = String::from_utf8_lossy(&self.body);
        xml_texts(&document, "Message") == [error.into().message]
    }

    pub fn header(&self, name: &str) -> Option<String> {
        let found = self.head.headers.iter().find(|(field, _)| field == name);
        found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
    }
}
