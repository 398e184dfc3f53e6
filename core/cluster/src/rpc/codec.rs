//! Encoding of messages.

use bytes::Bytes;
use mews_wire::Message;
use serde::{Serialize, de::DeserializeOwned};

use super::{Reply, Request};
use crate::{cbor, effect::PeerError};

/// The first byte of every head. A later format takes the next number; the wire's version handshake
/// tells which ones the other side reads.
pub const FORMAT: u8 = 1;

pub fn encode_request(request: &Request, payload: Bytes) -> Message {
    Message { head: encode_head(request), payload }
}

pub fn encode_reply(reply: &Reply, payload: Bytes) -> Message {
    Message { head: encode_head(reply), payload }
}

pub fn decode_request(message: &Message) -> Result<Request, PeerError> {
    decode_head(&message.head)
}

pub fn decode_reply(message: &Message) -> Result<Reply, PeerError> {
    decode_head(&message.head)
}

/// Whether a request is gossip, a probe or a meeting, which the node's state machine answers
/// itself. Its first bytes tell: a map with one entry, and the entry's key.
pub fn is_for_node(message: &Message) -> bool {
    matches!(message.head[..], [FORMAT, 0xa1, 0x61, b'm' | b'p' | b't', ..])
}

fn encode_head<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(FORMAT);
    cbor::append_encoded(bytes, value).into()
}

/// The peer may lie about lengths in the head. The decoder reads piece by piece and never allocates
/// for more than has arrived (4 KiB at a time for strings, at most 1 MiB ahead for lists, as serde
/// bounds its size hints).
fn decode_head<T: DeserializeOwned>(head: &[u8]) -> Result<T, PeerError> {
    let malformed = |reason: &dyn std::fmt::Display| {
        log::warn!("invalid message from a peer: {reason}");
        PeerError::Malformed
    };
    let Some((&FORMAT, mut body)) = head.split_first() else {
        return Err(malformed(&"it is of another format"));
    };
    let value = ciborium::from_reader(&mut body).map_err(|error| malformed(&error))?;
    if body.is_empty() { Ok(value) } else { Err(malformed(&"it goes on after its end")) }
}
