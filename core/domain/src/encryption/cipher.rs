//! The cipher of encrypted objects: AES-256 in counter mode, with a key of its own for each object
//! and each part. The hashes of their blocks, which are those of the encrypted bytes, protect the
//! data from changes.

use aes::{
    Aes256,
    cipher::{KeyIvInit, StreamCipher, StreamCipherSeek},
};
use bytes::{Bytes, BytesMut};
use ctr::Ctr128BE;
use ring::hmac;

/// A random number that is stored with the data.
pub type Salt = [u8; 16];

/// A key of a client or of the cluster. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    pub fn new(key: [u8; 32]) -> Self {
        Self(key)
    }

    /// A value by which a request's key is compared with the key of an object. It does not reveal
    /// the key.
    pub fn key_fingerprint(&self, salt: &Salt) -> [u8; 16] {
        first_half(&self.derive(b"check", salt))
    }

    /// The entity tag of data with this MD5, which would reveal the content. A retry of the same
    /// upload has the same one.
    pub(crate) fn entity_tag(&self, md5: &[u8; 16]) -> [u8; 16] {
        first_half(&self.derive(b"etag", md5))
    }

    pub(crate) fn cipher(&self, salt: &Salt) -> Cipher {
        Cipher(Ctr128BE::<Aes256>::new(&self.derive(b"data", salt).into(), &[0; 16].into()))
    }

    /// For the checksum of data with this salt and entity tag. All completions of an upload have
    /// one salt.
    pub(crate) fn checksum_cipher(&self, salt: &Salt, etag: &str) -> Cipher {
        let key = self.derive(b"checksum", &[salt, etag.as_bytes()].concat());
        Cipher(Ctr128BE::<Aes256>::new(&key.into(), &[0; 16].into()))
    }

    fn derive(&self, purpose: &[u8], input: &[u8]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let tag = hmac::sign(&key, &[purpose, b"\0", input].concat());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

fn first_half(bytes: &[u8; 32]) -> [u8; 16] {
    bytes[..16].try_into().expect("16 of 32 bytes")
}

/// Encrypts and decrypts, which is the same.
pub struct Cipher(Ctr128BE<Aes256>);

impl std::fmt::Debug for Cipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Cipher")
    }
}

impl Cipher {
    /// Continues after the last bytes.
    pub fn apply(&mut self, bytes: &mut [u8]) {
        self.0.apply_keystream(bytes);
    }

    /// Converts a copy of the bytes that begin at this offset in their data.
    pub(crate) fn apply_at(mut self, offset: u64, bytes: &[u8]) -> Bytes {
        let mut bytes = BytesMut::from(bytes);
        self.0.seek(offset);
        self.apply(&mut bytes);
        bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_byte_range_decrypts_independently() {
        let secret = Secret::new([7; 32]);
        let plain: Vec<u8> = (0..100).collect();
        let mut sealed = plain.clone();
        let mut cipher = secret.cipher(&[1; 16]);
        let (first, rest) = sealed.split_at_mut(33);
        cipher.apply(first);
        cipher.apply(rest);
        assert_ne!(sealed, plain);
        for (from, until) in [(0, 100), (0, 1), (31, 33), (50, 99)] {
            let piece = secret.cipher(&[1; 16]).apply_at(from as u64, &sealed[from..until]);
            assert_eq!(piece[..], plain[from..until]);
        }
        let mut other = sealed.clone();
        secret.cipher(&[2; 16]).apply(&mut other);
        assert_ne!(other, plain, "each salt has a key of its own");
    }

    /// The NIST example F.5.5 (SP 800-38A) has this key, and the counter that follows 2^128 - 256.
    #[test]
    fn aes_ctr_matches_nist_test_vector() {
        let key = hex::decode("603deb1015ca71be2b73aef0857d77811f352c073b6108d72d9810a30914dff4");
        let key: [u8; 32] = key.expect("hexadecimal").try_into().expect("32 bytes");
        let iv = hex::decode("f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff").expect("hexadecimal");
        let iv: [u8; 16] = iv.try_into().expect("16 bytes");
        let mut block = hex::decode("6bc1bee22e409f96e93d7e117393172a").expect("hexadecimal");
        Ctr128BE::<Aes256>::new(&key.into(), &iv.into()).apply_keystream(&mut block);
        assert_eq!(hex::encode(block), "601ec313775789a5b7a7f504bbf3d228");
    }
}
