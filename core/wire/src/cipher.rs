//! Encrypts records in the output buffer and decrypts them in the input buffer, without a copy.
//!
//! This is the transport phase of Noise (§5.1, §12.3, §12.4): an AEAD with a counter as the nonce
//! and no associated data. snow has one too, but only from one buffer into another.

use bytes::BytesMut;
use ring::aead::{
    AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey,
};

use super::{
    WireError,
    limits::{LENGTH_FIELD_LEN, RECORDS_PER_KEY},
    noise::Cipher,
};

/// The length of the AEAD tag.
pub(super) const TAG_LEN: usize = MAX_TAG_LEN;

pub(super) struct AeadKey {
    cipher: Cipher,
    key: LessSafeKey,
}

impl AeadKey {
    pub fn new(cipher: Cipher, key: &[u8; 32]) -> Self {
        let algorithm = match cipher {
            Cipher::ChaChaPoly => &CHACHA20_POLY1305,
            Cipher::AesGcm => &AES_256_GCM,
        };
        let key = UnboundKey::new(algorithm, key).expect("both ciphers have keys of 32 bytes");
        Self { cipher, key: LessSafeKey::new(key) }
    }

    pub fn cipher(&self) -> Cipher {
        self.cipher
    }

    fn nonce(&self, count: u64) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        // Noise §12.3 and §12.4: one is little-endian, the other big-endian.
        nonce[4..].copy_from_slice(&match self.cipher {
            Cipher::ChaChaPoly => count.to_le_bytes(),
            Cipher::AesGcm => count.to_be_bytes(),
        });
        Nonce::assume_unique_for_key(nonce)
    }

    pub fn encrypt(&self, count: u64, ad: &[u8], bytes: &mut [u8]) -> [u8; TAG_LEN] {
        let sealed = self.key.seal_in_place_separate_tag(self.nonce(count), Aad::from(ad), bytes);
        let tag = sealed.expect("a record is shorter than any cipher's limit");
        tag.as_ref().try_into().expect("both ciphers have tags of 16 bytes")
    }

    /// Decrypts in place and returns the length of the plain bytes. `None` if the bytes were not
    /// encrypted with this key and count.
    pub fn decrypt(&self, count: u64, ad: &[u8], bytes: &mut [u8]) -> Option<usize> {
        let plain = self.key.open_in_place(self.nonce(count), Aad::from(ad), bytes);
        plain.ok().map(|plain| plain.len())
    }

    /// The key after this one (Noise §4.2).
    fn rekey(&self) -> Self {
        let mut key = [0; 32];
        self.encrypt(u64::MAX, &[], &mut key);
        Self::new(self.cipher, &key)
    }
}

/// One direction of a session.
pub(super) struct RecordCipher {
    key: AeadKey,
    record_count: u64,
    rekey_every: u64,
}

impl RecordCipher {
    pub fn new(key: AeadKey) -> Self {
        Self { key, record_count: 0, rekey_every: RECORDS_PER_KEY }
    }

    pub fn cipher(&self) -> Cipher {
        self.key.cipher()
    }

    /// Encrypts the record whose length field is at `start` and whose plain bytes are the rest of
    /// `out`.
    pub fn encrypt(&mut self, out: &mut BytesMut, start: usize) {
        let count = self.next_nonce();
        let tag = self.key.encrypt(count, &[], &mut out[start + LENGTH_FIELD_LEN..]);
        out.extend_from_slice(&tag);
        let len =
            u16::try_from(out.len() - start - LENGTH_FIELD_LEN).expect("records are below 64 KiB");
        out[start..start + LENGTH_FIELD_LEN].copy_from_slice(&len.to_be_bytes());
    }

    /// Decrypts a record, without its length field, and returns its plain bytes.
    pub fn decrypt<'a>(&mut self, record: &'a mut [u8]) -> Result<&'a [u8], WireError> {
        let count = self.next_nonce();
        let plain = self.key.decrypt(count, &[], record).ok_or(WireError::Damaged)?;
        Ok(&record[..plain])
    }

    /// The next record's number, after a change of keys if one is due. Both ends count, so no
    /// number is sent. The count continues under a new key (Noise §11.3); 2⁶⁴ records are out of
    /// reach.
    fn next_nonce(&mut self) -> u64 {
        let count = self.record_count;
        if count > 0 && count.is_multiple_of(self.rekey_every) {
            self.key = self.key.rekey();
        }
        self.record_count += 1;
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cipher_pair(cipher: Cipher, rekey_every: u64) -> (RecordCipher, RecordCipher) {
        let new_cipher =
            || RecordCipher { rekey_every, ..RecordCipher::new(AeadKey::new(cipher, &[7; 32])) };
        (new_cipher(), new_cipher())
    }

    fn encrypt_record(cipher: &mut RecordCipher, plain: &[u8]) -> Vec<u8> {
        let mut out = BytesMut::from(&b"before"[..]);
        let start = out.len();
        out.extend_from_slice(&[0; LENGTH_FIELD_LEN]);
        out.extend_from_slice(plain);
        cipher.encrypt(&mut out, start);
        assert_eq!(&out[..start], b"before");
        assert_eq!(
            out[start..start + LENGTH_FIELD_LEN],
            u16::to_be_bytes((plain.len() + TAG_LEN) as u16)
        );
        out[start + LENGTH_FIELD_LEN..].to_vec()
    }

    #[test]
    fn both_ends_rekey_at_the_same_record() {
        for cipher in [Cipher::ChaChaPoly, Cipher::AesGcm] {
            let (mut ours, mut theirs) = cipher_pair(cipher, 3);
            let (mut fixed, _) = cipher_pair(cipher, u64::MAX);
            for record in 0..10u8 {
                let plain = [record; 40];
                let mut bytes = encrypt_record(&mut ours, &plain);
                assert_eq!(
                    bytes == encrypt_record(&mut fixed, &plain),
                    record < 3,
                    "record {record}"
                );
                assert_eq!(theirs.decrypt(&mut bytes), Ok(&plain[..]), "record {record}");
            }
        }
    }

    #[test]
    fn replayed_and_reordered_records_fail_to_decrypt() {
        let (mut ours, mut theirs) = cipher_pair(Cipher::AesGcm, 100);
        let first = encrypt_record(&mut ours, b"first");
        let second = encrypt_record(&mut ours, b"second");
        assert!(theirs.decrypt(&mut second.clone()).is_err());
        let (mut ours, mut theirs) = cipher_pair(Cipher::AesGcm, 100);
        assert_eq!(encrypt_record(&mut ours, b"first"), first);
        assert!(theirs.decrypt(&mut first.clone()).is_ok());
        assert!(theirs.decrypt(&mut first.clone()).is_err());
    }
}
