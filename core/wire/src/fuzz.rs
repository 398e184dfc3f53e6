//! A peer that knows the cluster's secret, for fuzzing: without it, no input would pass the
//! decryption.

use bytes::BytesMut;
use mews_base::{seed::Seed, time::Now};

use crate::{Connection, Identity, WireError, cipher::RecordCipher};

/// An established connection, and the key of its other end.
pub struct FuzzPeer {
    pub victim: Connection,
    encrypt: RecordCipher,
}

impl FuzzPeer {
    /// # Errors
    /// [`WireError`] if the handshake fails, which would be a bug.
    pub fn connect(now: Now) -> Result<Self, WireError> {
        let identity = |name| Identity::new([name; 32], [42; 32], true);
        let mut dialer = Connection::dial(&identity(1), None, Seed::new([1; 32]), now);
        let mut victim = Connection::accept(&identity(2), Seed::new([2; 32]), now);
        let mut to_victim = BytesMut::new();
        let mut to_dialer = BytesMut::new();
        while dialer.poll_output(now, &mut to_victim) | victim.poll_output(now, &mut to_dialer) {
            victim.handle_input(now, &mut to_victim)?;
            dialer.handle_input(now, &mut to_dialer)?;
        }
        let _established = victim.poll_event();
        Ok(Self { victim, encrypt: dialer.into_send_cipher() })
    }

    /// Sends one record with these frames.
    ///
    /// # Errors
    /// [`WireError`] if the connection ends.
    pub fn send(&mut self, now: Now, frames: &[u8]) -> Result<(), WireError> {
        let mut record = BytesMut::from(&[0, 0][..]);
        record.extend_from_slice(frames);
        self.encrypt.encrypt(&mut record, 0);
        self.victim.handle_input(now, &mut record)
    }
}
