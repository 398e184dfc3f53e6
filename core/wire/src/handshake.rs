//! The beginning of a connection: preambles, then the three messages of the handshake.

use bytes::{Buf, BytesMut};
use mews_base::{id::NodeId, seed::Seed};

use super::{
    Identity, WireError,
    cipher::RecordCipher,
    frame::Hello,
    limits::{HANDSHAKE_MAX, LENGTH_FIELD_LEN},
    noise::{Handshake, name_secret},
    preamble::{PREAMBLE_LEN, Preamble},
};

/// Runs the handshake of a new connection.
pub(super) struct Handshaker {
    identity: Identity,
    is_dialer: bool,
    expected_peer: Option<NodeId>,
    seed: Seed,
    /// Set once the peer's preamble has arrived.
    progress: Option<HandshakeProgress>,
}

struct HandshakeProgress {
    handshake: Handshake,
    version: u8,
    /// Whether the next message has the peer's key and hello: the second for the dialer, the third
    /// for the acceptor.
    expects_last_message: bool,
    preferred_secret: Option<[u8; 32]>,
}

pub(super) struct HandshakeResult {
    pub peer: NodeId,
    pub hello: Hello,
    pub preferred_secret: Option<[u8; 32]>,
    pub version: u8,
    pub encrypt: RecordCipher,
    pub decrypt: RecordCipher,
}

impl Handshaker {
    /// Heap memory of snow's handshake: its boxed state and primitives.
    pub const NOISE_STATE_BYTES: usize = 4 << 10;

    /// Writes the preamble of this end to `output`.
    pub fn new(
        identity: &Identity,
        is_dialer: bool,
        expected_peer: Option<NodeId>,
        seed: Seed,
        output: &mut BytesMut,
    ) -> Self {
        output.extend_from_slice(&Preamble::new(identity.versions, identity.has_aes).encode());
        Self { identity: identity.clone(), is_dialer, expected_peer, seed, progress: None }
    }

    /// Whether this end has accepted the connection, and has told the dialer its ID.
    pub fn awaits_dialer_proof(&self) -> bool {
        !self.is_dialer && self.progress.as_ref().is_some_and(|it| it.expects_last_message)
    }

    /// Handles all complete messages in `input` and writes the responses to `output`. Returns the
    /// result at the end of the handshake, and must not be called after that.
    pub fn handle_input(
        &mut self,
        input: &mut BytesMut,
        output: &mut BytesMut,
    ) -> Result<Option<HandshakeResult>, WireError> {
        let Some(mut progress) = self.progress.take() else {
            let Some(theirs) = Preamble::decode(input)? else { return Ok(None) };
            input.advance(PREAMBLE_LEN);
            self.progress = Some(self.begin(theirs, output)?);
            return self.handle_input(input, output);
        };
        let Some(message) = take_message(input)? else {
            self.progress = Some(progress);
            return Ok(None);
        };
        if progress.expects_last_message {
            return self.finish(progress, &message, output).map(Some);
        }
        let mut payload = [0; HANDSHAKE_MAX];
        let mut hello = Hello::ours().encode();
        let name = progress.handshake.read(&message, &mut payload)?;
        let mut secrets = self.identity.preferred_secrets.iter();
        if let Some(secret) = secrets.find(|secret| name_secret(secret) == name) {
            progress.handshake.set_secret(secret);
            progress.preferred_secret = Some(*secret);
            hello.extend_from_slice(name);
        }
        progress.handshake.write(&hello, output);
        progress.expects_last_message = true;
        self.progress = Some(progress);
        self.handle_input(input, output)
    }

    fn begin(
        &self,
        theirs: Preamble,
        output: &mut BytesMut,
    ) -> Result<HandshakeProgress, WireError> {
        let ours = Preamble::new(self.identity.versions, self.identity.has_aes);
        let (version, cipher) = ours.negotiate(theirs)?;
        let (first, second) = if self.is_dialer { (ours, theirs) } else { (theirs, ours) };
        let prologue = [first.encode(), second.encode()].concat();
        let identity = &self.identity;
        let seed = self.seed.clone();
        let mut handshake = Handshake::new(identity, seed, cipher, &prologue, self.is_dialer);
        if self.is_dialer {
            let offer = identity.preferred_secrets.first().map(name_secret);
            handshake.write(&offer.unwrap_or_default(), output);
        }
        Ok(HandshakeProgress {
            handshake,
            version,
            expects_last_message: self.is_dialer,
            preferred_secret: None,
        })
    }

    fn finish(
        &self,
        progress: HandshakeProgress,
        message: &[u8],
        output: &mut BytesMut,
    ) -> Result<HandshakeResult, WireError> {
        let HandshakeProgress { mut handshake, version, mut preferred_secret, .. } = progress;
        let mut payload = [0; HANDSHAKE_MAX];
        // The secret is mixed into the third message: only a peer that knows it can make that
        // message.
        let error = if self.is_dialer { WireError::Handshake } else { WireError::Secret };
        let hello = handshake.read(message, &mut payload).map_err(|_| error)?;
        let offer = self.identity.preferred_secrets.first().filter(|_| self.is_dialer);
        if let Some(secret) = offer.filter(|secret| hello.ends_with(&name_secret(secret))) {
            handshake.set_secret(secret);
            preferred_secret = Some(*secret);
        }
        let hello = Hello::decode(hello)?;
        let peer = handshake.peer().ok_or(WireError::Handshake)?;
        if peer == self.identity.id {
            return Err(WireError::Myself);
        }
        if let Some(expected) = self.expected_peer.filter(|expected| *expected != peer) {
            return Err(WireError::WrongPeer { expected, found: peer });
        }
        if self.is_dialer {
            handshake.write(&Hello::ours().encode(), output);
        }
        let (encrypt, decrypt) = handshake.split();
        Ok(HandshakeResult { peer, hello, preferred_secret, version, encrypt, decrypt })
    }
}

/// The first message in `input`, without its length field; `None` if it is incomplete.
fn take_message(input: &mut BytesMut) -> Result<Option<BytesMut>, WireError> {
    let [high, low, ..] = &input[..] else { return Ok(None) };
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    if len > HANDSHAKE_MAX {
        return Err(WireError::Handshake);
    }
    if input.len() < LENGTH_FIELD_LEN + len {
        return Ok(None);
    }
    input.advance(LENGTH_FIELD_LEN);
    Ok(Some(input.split_to(len)))
}
