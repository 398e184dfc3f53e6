//! The preamble, which both ends send in plaintext to negotiate version and cipher.
//!
//! Each end immediately sends eight bytes: `MEWS`, its oldest and newest version, its ciphers as
//! bits (1 ChaChaPoly, 2 AES-GCM), and one reserved byte, which is ignored. Both preambles are the
//! prologue of the handshake, so it fails if either was changed on the way.

use mews_base::level::Level;

use super::{WireError, noise::Cipher};

/// The first protocol version that equals the [level](Level::of_protocol) of its release.
pub(super) const FIRST_LEVEL_VERSION: u8 = 3;

/// The oldest and the newest protocol version of this release. All have the same handshake. It
/// succeeds even with a release that is too old, so that the node learns which peer it refuses.
pub const PROTOCOL_VERSIONS: (u8, u8) = (FIRST_LEVEL_VERSION, Level::CURRENT.protocol());

pub const PREAMBLE_LEN: usize = 8;
const MAGIC: &[u8; 4] = b"MEWS";
const CHACHA_BIT: u8 = 1;
const AES_BIT: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Preamble {
    pub versions: (u8, u8),
    pub ciphers: u8,
    reserved: u8,
}

impl Preamble {
    pub fn new(versions: (u8, u8), aes: bool) -> Self {
        let ciphers = if aes { CHACHA_BIT | AES_BIT } else { CHACHA_BIT };
        Self { versions, ciphers, reserved: 0 }
    }

    pub fn encode(self) -> [u8; PREAMBLE_LEN] {
        let [m, e, w, s] = *MAGIC;
        [m, e, w, s, self.versions.0, self.versions.1, self.ciphers, self.reserved]
    }

    /// Decodes a preamble. `None` if it is incomplete, and the bytes so far are valid.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        let known = bytes.len().min(MAGIC.len());
        if bytes[..known] != MAGIC[..known] {
            return Err(WireError::NotMews);
        }
        match bytes {
            [_, _, _, _, oldest, newest, ciphers, later, ..] => {
                Ok(Some(Self { versions: (*oldest, *newest), ciphers: *ciphers, reserved: *later }))
            }
            _ => Ok(None),
        }
    }

    /// The newest version and the fastest cipher of both.
    pub fn negotiate(self, theirs: Self) -> Result<(u8, Cipher), WireError> {
        let newest = self.versions.1.min(theirs.versions.1);
        let fits = newest >= self.versions.0 && newest >= theirs.versions.0;
        let ciphers = self.ciphers & theirs.ciphers;
        // A release without ChaChaPoly would be a new version, so a peer of this version must have
        // it.
        if !fits || ciphers & CHACHA_BIT == 0 {
            return Err(WireError::Version { ours: self.versions.1, theirs: theirs.versions });
        }
        let cipher = if ciphers & AES_BIT != 0 { Cipher::AesGcm } else { Cipher::ChaChaPoly };
        Ok((newest, cipher))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_and_the_fastest_common_cipher_win() {
        let offer = Preamble::new;
        let agree = |a: Preamble, b: Preamble| {
            assert_eq!(a.negotiate(b).ok(), b.negotiate(a).ok(), "both ends must come to the same");
            a.negotiate(b).ok()
        };
        assert_eq!(agree(offer((1, 2), true), offer((1, 1), true)), Some((1, Cipher::AesGcm)));
        assert_eq!(agree(offer((1, 3), true), offer((2, 4), false)), Some((3, Cipher::ChaChaPoly)));
        assert_eq!(agree(offer((1, 1), true), offer((2, 3), true)), None);
        let none = Preamble { ciphers: 0, ..Preamble::new(PROTOCOL_VERSIONS, true) };
        assert_eq!(agree(none, Preamble::new(PROTOCOL_VERSIONS, true)), None);
        let nonsense = offer((9, 0), true);
        assert_eq!(agree(nonsense, Preamble::new(PROTOCOL_VERSIONS, true)), None);
    }

    #[test]
    fn invalid_preamble_is_rejected_at_its_first_wrong_byte() {
        assert_eq!(Preamble::decode(b""), Ok(None));
        assert_eq!(Preamble::decode(b"MEW"), Ok(None));
        assert_eq!(Preamble::decode(b"G"), Err(WireError::NotMews));
        assert_eq!(Preamble::decode(b"MEX"), Err(WireError::NotMews));
        let offer = Preamble::new(PROTOCOL_VERSIONS, true);
        assert_eq!(Preamble::decode(&offer.encode()), Ok(Some(offer)));
    }
}
