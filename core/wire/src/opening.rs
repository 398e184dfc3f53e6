//! The beginning of a connection: preambles, then the three messages of the handshake.

use bytes::{Buf, BytesMut};
use mews_base::{id::NodeId, seed::Seed};

use super::{
    Identity, WireError,
    cipher::Half,
    frame::Hello,
    limits::{HANDSHAKE_MAX, LENGTH},
    noise::Handshake,
    preamble::{PREAMBLE, Preamble},
};

/// Runs the handshake of a new connection.
pub(super) struct Opening {
    identity: Identity,
    dialer: bool,
    expected: Option<NodeId>,
    seed: Seed,
    /// Set once the peer's preamble has arrived.
    shaking: Option<Shaking>,
}

struct Shaking {
    handshake: Handshake,
    version: u8,
    /// Whether the next message has the peer's key and hello: the second for the dialer, the third for the acceptor.
    last: bool,
}

pub(super) struct Opened {
    pub peer: NodeId,
    pub hello: Hello,
    pub version: u8,
    pub encrypt: Half,
    pub open: Half,
}

impl Opening {
    /// Heap memory of snow's handshake: its boxed state and primitives.
    pub const HANDSHAKE: usize = 4 << 10;

    /// Writes the preamble of this end to `pending`.
    pub fn new(
        identity: &Identity,
        dialer: bool,
        expected: Option<NodeId>,
        seed: Seed,
        pending: &mut BytesMut,
    ) -> Self {
        pending.extend_from_slice(&Preamble::new(identity.versions, identity.aes).encode());
        Self { identity: identity.clone(), dialer, expected, seed, shaking: None }
    }

    /// Handles all complete messages in `input` and writes the responses to `pending`. Returns the result at the end of
    /// the handshake, and must not be called after that.
    pub fn handle_input(
        &mut self,
        input: &mut BytesMut,
        pending: &mut BytesMut,
    ) -> Result<Option<Opened>, WireError> {
        let Some(mut shaking) = self.shaking.take() else {
            let Some(theirs) = Preamble::decode(input)? else { return Ok(None) };
            input.advance(PREAMBLE);
            self.shaking = Some(self.begin(theirs, pending)?);
            return self.handle_input(input, pending);
        };
        let Some(message) = complete(input)? else {
            self.shaking = Some(shaking);
            return Ok(None);
        };
        if shaking.last {
            return self.finish(shaking, &message, pending).map(Some);
        }
        shaking.handshake.read(&message, &mut [0; HANDSHAKE_MAX])?;
        shaking.handshake.write(&Hello::ours().encode(), pending);
        shaking.last = true;
        self.shaking = Some(shaking);
        self.handle_input(input, pending)
    }

    fn begin(&self, theirs: Preamble, pending: &mut BytesMut) -> Result<Shaking, WireError> {
        let ours = Preamble::new(self.identity.versions, self.identity.aes);
        let (version, cipher) = ours.agree(theirs)?;
        let (first, second) = if self.dialer { (ours, theirs) } else { (theirs, ours) };
        let prologue = [first.encode(), second.encode()].concat();
        let (identity, seed) = (&self.identity, self.seed.clone());
        let mut handshake = Handshake::new(identity, seed, cipher, &prologue, self.dialer);
        if self.dialer {
            handshake.write(&[], pending);
        }
        Ok(Shaking { handshake, version, last: self.dialer })
    }

    fn finish(
        &self,
        shaking: Shaking,
        message: &[u8],
        pending: &mut BytesMut,
    ) -> Result<Opened, WireError> {
        let Shaking { mut handshake, version, .. } = shaking;
        let mut payload = [0; HANDSHAKE_MAX];
        // The secret is mixed into the third message: only a peer that knows it can make that message.
        let wrong = if self.dialer { WireError::Handshake } else { WireError::Secret };
        let hello = handshake.read(message, &mut payload).map_err(|_| wrong)?;
        let hello = Hello::decode(hello)?;
        let peer = handshake.peer().ok_or(WireError::Handshake)?;
        if peer == self.identity.id {
            return Err(WireError::Myself);
        }
        if let Some(expected) = self.expected.filter(|expected| *expected != peer) {
            return Err(WireError::WrongPeer { expected, found: peer });
        }
        if self.dialer {
            handshake.write(&Hello::ours().encode(), pending);
        }
        let (encrypt, open) = handshake.split();
        Ok(Opened { peer, hello, version, encrypt, open })
    }
}

/// The first message in `input`, without its length field; `None` if it is incomplete.
fn complete(input: &mut BytesMut) -> Result<Option<BytesMut>, WireError> {
    let [high, low, ..] = &input[..] else { return Ok(None) };
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    if len > HANDSHAKE_MAX {
        return Err(WireError::Handshake);
    }
    if input.len() < LENGTH + len {
        return Ok(None);
    }
    input.advance(LENGTH);
    Ok(Some(input.split_to(len)))
}
