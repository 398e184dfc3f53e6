//! Checksums of objects with a client's key. They are stored encrypted, because a checksum confirms a guess of the content.

use super::{Opener, Salt, Seal};
use crate::{
    checksum::Checksum,
    level::Item,
    table::{
        object::{Meta, SseKey},
        upload::PartRow,
    },
    view::View,
};

/// The checksum to store with data that has this encryption and entity tag.
pub(in crate::s3) fn seal_checksum(
    view: &View,
    seal: Option<&Seal>,
    etag: &str,
    checksum: Option<Checksum>,
) -> Option<Checksum> {
    let mut checksum = checksum?;
    // A node of 0.2.0 would send the encrypted value to clients.
    let is_understood = || view.check_level(Item::Field { of: "Checksum", name: "e" }).is_ok();
    if let Some(seal) = seal
        && matches!(seal.stored.key, SseKey::Customer(_))
        && is_understood()
    {
        seal.secret.checksum_cipher(&seal.stored.salt, etag).apply(&mut checksum.value);
        checksum.is_encrypted = true;
    }
    Some(checksum)
}

/// The checksum of an object; `None` also if it is encrypted and there is no key.
pub(in crate::s3) fn open_checksum(opener: Option<&Opener>, meta: &Meta) -> Option<Checksum> {
    decrypt_checksum(opener, meta.sse.map(|sse| sse.salt), &meta.etag, meta.checksum.clone()?)
}

/// The checksum of a part; `None` also if it is encrypted and there is no key.
pub(in crate::s3) fn open_part_checksum(
    opener: Option<&Opener>,
    part: &PartRow,
) -> Option<Checksum> {
    decrypt_checksum(opener, part.salt, &part.etag, part.checksum.clone()?)
}

fn decrypt_checksum(
    opener: Option<&Opener>,
    salt: Option<Salt>,
    etag: &str,
    mut checksum: Checksum,
) -> Option<Checksum> {
    if checksum.is_encrypted {
        opener?.0.checksum_cipher(&salt?, etag).apply(&mut checksum.value);
        checksum.is_encrypted = false;
    }
    Some(checksum)
}
