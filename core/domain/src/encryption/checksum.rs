//! Checksums of objects with a client's key. They are stored encrypted, because a checksum confirms
//! a guess of the content.

use mews_base::checksum::Checksum;
use mews_store::table::{
    object::{Meta, SseKey},
    upload::PartRow,
};

use crate::encryption::{Decryptor, Encryptor, cipher::Salt};

fn has_customer_key(encryptor: &Encryptor) -> bool {
    matches!(encryptor.stored.key, SseKey::Customer(_))
}

/// The checksum to store with data that has this encryption and entity tag.
pub fn encrypt_checksum(
    encryptor: Option<&Encryptor>,
    etag: &str,
    checksum: Option<Checksum>,
) -> Option<Checksum> {
    let mut checksum = checksum?;
    if let Some(encryptor) = encryptor
        && has_customer_key(encryptor)
    {
        encryptor.secret.checksum_cipher(&encryptor.stored.salt, etag).apply(&mut checksum.value);
        checksum.is_encrypted = true;
    }
    Some(checksum)
}

/// The checksum of an object; `None` also if it is encrypted and there is no key.
pub fn object_checksum(decryptor: Option<&Decryptor>, meta: &Meta) -> Option<Checksum> {
    decrypt_checksum(decryptor, meta.sse.map(|sse| sse.salt), &meta.etag, meta.checksum.clone()?)
}

/// The checksum of a part; `None` also if it is encrypted and there is no key.
pub fn part_checksum(decryptor: Option<&Decryptor>, part: &PartRow) -> Option<Checksum> {
    decrypt_checksum(decryptor, part.salt, &part.etag, part.checksum.clone()?)
}

fn decrypt_checksum(
    decryptor: Option<&Decryptor>,
    salt: Option<Salt>,
    etag: &str,
    mut checksum: Checksum,
) -> Option<Checksum> {
    if checksum.is_encrypted {
        decryptor?.0.checksum_cipher(&salt?, etag).apply(&mut checksum.value);
        checksum.is_encrypted = false;
    }
    Some(checksum)
}
