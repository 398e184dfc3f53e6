//! Frames: the contents of records. No frame spans two records.
//!
//! A frame is a header (kind 1 byte, length of the body 2, stream 8; big-endian) and a body.
//! Receivers skip unknown kinds, so that later releases can add some.

use bytes::{Buf, BufMut, BytesMut};
use mews_base::time::Instant;

use super::{
    Priority, WireError,
    limits::{RECORD_MAX, RECORD_MIN, STREAMS_MAX, WINDOW_BYTES, WINDOW_MIN},
};

/// The length of a frame's header.
pub(super) const FRAME_HEADER_LEN: usize = 1 + 2 + 8;

/// The length of the additional fields in a message's first frame: class, length of the head,
/// length of the payload.
pub(super) const BEGIN_FIELDS_LEN: usize = 1 + 4 + 4;

/// Requests and responses have separate credit. Otherwise requests that wait for their responses
/// could block these, and two nodes could wait for each other for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Request,
    Response,
}

impl MessageKind {
    pub const ALL: [Self; 2] = [Self::Request, Self::Response];

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.get(usize::from(byte)).copied()
    }
}

pub(super) fn decode_priority(byte: u8) -> Option<Priority> {
    Priority::ALL.get(usize::from(byte)).copied()
}

const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const REQUEST_MORE: u8 = 3;
const RESPONSE_MORE: u8 = 4;
const CANCEL: u8 = 5;
const FAILED: u8 = 6;
const CREDIT: u8 = 7;
const PING: u8 = 8;
const PONG: u8 = 9;
const RATE: u8 = 10;

/// A decoded frame; `data` borrows from the record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    /// The first frame of a message, with its class and the lengths of its head and payload.
    Begin {
        kind: MessageKind,
        stream: u64,
        priority: Priority,
        head: u32,
        payload: u32,
        data: &'a [u8],
    },
    /// A later frame of a message.
    Continuation { kind: MessageKind, stream: u64, data: &'a [u8] },
    /// The requester no longer waits.
    Cancel { stream: u64 },
    /// There will be no response; the code says why.
    Failed { stream: u64, code: u8 },
    /// Messages of this kind and class with so many bytes have left the receiver's memory.
    Credit { kind: MessageKind, priority: Priority, bytes: u32 },
    /// A request for a pong with the same token.
    Ping { token: u64 },
    /// The response to a ping, and to all before it. It says when the ping arrived, by its
    /// receiver's clock.
    Pong { token: u64, arrived_at: Instant },
    /// The bytes per second at which the sender of this frame receives.
    Rate { bytes_per_second: u64 },
    /// A frame of a later release.
    Unknown,
}

/// The response is longer than [`MESSAGE_MAX`](super::limits::MESSAGE_MAX). So far the only code.
pub(super) const FAILED_TOO_LONG: u8 = 1;

/// Takes the next frame from a record's plain bytes.
pub(super) fn decode_frame<'a>(record: &mut &'a [u8]) -> Result<Frame<'a>, WireError> {
    const TRUNCATED: WireError = WireError::Protocol("a frame is cut off");
    let mut header = record.get(..FRAME_HEADER_LEN).ok_or(TRUNCATED)?;
    let code = header.get_u8();
    let len = usize::from(header.get_u16());
    let stream = header.get_u64();
    let mut body = record.get(FRAME_HEADER_LEN..FRAME_HEADER_LEN + len).ok_or(TRUNCATED)?;
    *record = &record[FRAME_HEADER_LEN + len..];
    let frame = match code {
        REQUEST | RESPONSE if len >= BEGIN_FIELDS_LEN => {
            let kind = if code == REQUEST { MessageKind::Request } else { MessageKind::Response };
            let class = decode_priority(body.get_u8())
                .ok_or(WireError::Protocol("a class there is not"))?;
            let head = body.get_u32();
            let payload = body.get_u32();
            Frame::Begin { kind, stream, priority: class, head, payload, data: body }
        }
        REQUEST_MORE => Frame::Continuation { kind: MessageKind::Request, stream, data: body },
        RESPONSE_MORE => Frame::Continuation { kind: MessageKind::Response, stream, data: body },
        CANCEL => Frame::Cancel { stream },
        FAILED if len >= 1 => Frame::Failed { stream, code: body.get_u8() },
        CREDIT if len >= 6 => {
            let kind = MessageKind::from_byte(body.get_u8());
            let class = decode_priority(body.get_u8());
            let (Some(kind), Some(priority)) = (kind, class) else {
                return Err(WireError::Protocol("credit for a class there is not"));
            };
            Frame::Credit { kind, priority, bytes: body.get_u32() }
        }
        PING => Frame::Ping { token: stream },
        PONG if len >= 8 => Frame::Pong { token: stream, arrived_at: Instant(body.get_u64()) },
        RATE => Frame::Rate { bytes_per_second: stream },
        REQUEST | RESPONSE | FAILED | CREDIT | PONG => return Err(TRUNCATED),
        _ => Frame::Unknown,
    };
    Ok(frame)
}

fn put_header(out: &mut BytesMut, code: u8, len: usize, stream: u64) {
    out.put_u8(code);
    out.put_u16(u16::try_from(len).expect("a frame fits into a record"));
    out.put_u64(stream);
}

/// Appends the header of a message's first frame, which carries `data` bytes of the message.
pub(super) fn put_begin(
    out: &mut BytesMut,
    kind: MessageKind,
    stream: u64,
    priority: Priority,
    lengths: (u32, u32),
    data: usize,
) {
    let code = match kind {
        MessageKind::Request => REQUEST,
        MessageKind::Response => RESPONSE,
    };
    put_header(out, code, BEGIN_FIELDS_LEN + data, stream);
    out.put_u8(priority as u8);
    out.put_u32(lengths.0);
    out.put_u32(lengths.1);
}

/// Appends the header of a later frame, which carries `data` bytes.
pub(super) fn put_continuation(out: &mut BytesMut, kind: MessageKind, stream: u64, data: usize) {
    let code = match kind {
        MessageKind::Request => REQUEST_MORE,
        MessageKind::Response => RESPONSE_MORE,
    };
    put_header(out, code, data, stream);
}

pub(super) fn put_cancel(out: &mut BytesMut, stream: u64) {
    put_header(out, CANCEL, 0, stream);
}

pub(super) fn put_failed(out: &mut BytesMut, stream: u64, code: u8) {
    put_header(out, FAILED, 1, stream);
    out.put_u8(code);
}

pub(super) fn put_credit(out: &mut BytesMut, kind: MessageKind, priority: Priority, bytes: u32) {
    put_header(out, CREDIT, 6, 0);
    out.put_u8(kind as u8);
    out.put_u8(priority as u8);
    out.put_u32(bytes);
}

pub(super) fn put_ping(out: &mut BytesMut, token: u64) {
    put_header(out, PING, 0, token);
}

pub(super) fn put_pong(out: &mut BytesMut, token: u64, arrived_at: Instant) {
    put_header(out, PONG, 8, token);
    out.put_u64(arrived_at.0);
}

pub(super) fn put_rate(out: &mut BytesMut, bytes_per_second: u64) {
    put_header(out, RATE, 0, bytes_per_second);
}

/// The limits that each end announces in the handshake. Receivers ignore additional bytes of later
/// releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    /// The longest record that it accepts, including the length field.
    pub record_max: u16,
    /// Requests of each class that may be open.
    pub streams: [u16; 4],
    /// Bytes in flight, by [`MessageKind`] and class.
    pub windows: [[u32; 4]; 2],
}

impl Hello {
    pub fn ours() -> Self {
        let record_max = u16::try_from(RECORD_MAX).expect("a record's length has two bytes");
        Self { record_max, streams: STREAMS_MAX, windows: [WINDOW_BYTES; 2] }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(48);
        out.put_u16(self.record_max);
        self.streams.iter().for_each(|streams| out.put_u16(*streams));
        self.windows.iter().flatten().for_each(|window| out.put_u32(*window));
        out
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Self, WireError> {
        let mut hello = Self { record_max: 0, streams: [0; 4], windows: [[0; 4]; 2] };
        if bytes.len() < 2 + 4 * 2 + 8 * 4 {
            return Err(WireError::Protocol("a hello is too short"));
        }
        hello.record_max = bytes.get_u16();
        hello.streams.iter_mut().for_each(|streams| *streams = bytes.get_u16());
        hello.windows.iter_mut().flatten().for_each(|window| *window = bytes.get_u32());
        let enough = usize::from(hello.record_max) >= RECORD_MIN
            && hello.streams.iter().all(|streams| *streams > 0)
            && hello.windows.iter().flatten().all(|window| *window >= WINDOW_MIN);
        if enough { Ok(hello) } else { Err(WireError::Protocol("a hello with too little room")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_frame_types_are_skipped() {
        let mut out = BytesMut::new();
        put_header(&mut out, 200, 3, 9);
        out.put_slice(b"new");
        put_ping(&mut out, 7);
        let mut record = &out[..];
        assert_eq!(decode_frame(&mut record), Ok(Frame::Unknown));
        assert_eq!(decode_frame(&mut record), Ok(Frame::Ping { token: 7 }));
        assert!(record.is_empty());
    }

    #[test]
    fn truncated_frames_are_errors() {
        let mut out = BytesMut::new();
        put_begin(&mut out, MessageKind::Request, 1, Priority::Bulk, (2, 3), 5);
        out.put_slice(b"hello");
        for cut in 0..out.len() {
            assert!(decode_frame(&mut &out[..cut]).is_err(), "{cut} bytes");
        }
        let kind = MessageKind::Request;
        let priority = Priority::Bulk;
        let data = &b"hello"[..];
        let whole = Frame::Begin { kind, stream: 1, priority, head: 2, payload: 3, data };
        assert_eq!(decode_frame(&mut &out[..]), Ok(whole));
    }

    #[test]
    fn hello_allows_trailing_bytes_and_rejects_too_small_limits() {
        let hello = Hello::ours();
        let mut bytes = hello.encode();
        assert!(Hello::decode(&bytes[..bytes.len() - 1]).is_err());
        bytes.extend_from_slice(b"more");
        assert_eq!(Hello::decode(&bytes), Ok(hello.clone()));
        for too_small in [
            Hello { record_max: 1023, ..hello.clone() },
            Hello { streams: [1, 1, 0, 1], ..hello.clone() },
            Hello { windows: [[1 << 20; 4], [1 << 20, 1 << 20, 1 << 20, 1]], ..hello },
        ] {
            assert!(Hello::decode(&too_small.encode()).is_err(), "{too_small:?}");
        }
    }
}
