//! Responses to unacceptable requests.

use bytes::Bytes;

use super::ResponseHead;

/// Why a request is refused before any handler sees it. The connection is closed afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{status}: {reason}")]
pub struct Reject {
    pub status: u16,
    /// What is wrong with the request.
    pub reason: &'static str,
}

impl Reject {
    /// `reason` is fixed text, because it is not escaped in the response.
    pub const fn new(status: u16, reason: &'static str) -> Self {
        Self { status, reason }
    }

    /// The S3 error code.
    pub fn code(self) -> &'static str {
        match self.status {
            408 => "RequestTimeout",
            431 => "RequestHeaderSectionTooLarge",
            500 => "InternalError",
            501 => "NotImplemented",
            503 => "SlowDown",
            _ => "InvalidRequest",
        }
    }

    /// The response, in the form that S3 clients show to their users.
    pub fn response(self) -> (ResponseHead, Bytes) {
        let code = self.code();
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <Error><Code>{code}</Code><Message>{}</Message></Error>",
            self.reason
        );
        let head = ResponseHead::new(self.status, body.len() as u64)
            .header("content-type", "application/xml");
        (head, body.into())
    }

    /// The bytes of the response, for connections whose request was never parsed. It is the last
    /// response on its connection, and has no date.
    pub fn to_wire(self) -> Vec<u8> {
        let (head, body) = self.response();
        let mut wire = format!("HTTP/1.1 {} \r\n", head.status).into_bytes();
        for (name, value) in &head.headers {
            wire.extend_from_slice(&[name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
        let rest = format!("content-length: {}\r\nconnection: close\r\n\r\n", head.len);
        wire.extend_from_slice(rest.as_bytes());
        wire.extend_from_slice(&body);
        wire
    }
}
