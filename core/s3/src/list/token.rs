//! Continuation tokens: opaque to clients, with a checksum.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::error::S3Error;

/// The format version, the first byte of every token.
const FORMAT_VERSION: u8 = 1;

/// The checksum covers the listing's name, so other buckets refuse the token. `after` is the last
/// key of the page.
pub fn encode_token(listing: &str, after: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode([&[FORMAT_VERSION][..], &token_checksum(listing, after), after].concat())
}

/// Returns the key after which the listing continues.
pub fn decode_token(listing: &str, token: &str) -> Result<Vec<u8>, S3Error> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok();
    let after = bytes.as_deref().and_then(|bytes| {
        let (form, rest) = bytes.split_first()?;
        let (sum, after) = rest.split_at_checked(4)?;
        (*form == FORMAT_VERSION && sum == token_checksum(listing, after)).then(|| after.to_vec())
    });
    after.ok_or_else(|| {
        let message = "The continuation token provided is incorrect";
        S3Error::invalid_argument("continuation-token", token, message)
    })
}

/// Detects mistakes, not attacks: a client that may list can start at any key anyway.
fn token_checksum(listing: &str, after: &[u8]) -> [u8; 4] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(listing.as_bytes()).update(&[0]).update(after);
    let mut sum = [0; 4];
    hasher.finalize_xof().fill(&mut sum);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_token_is_valid_only_for_its_bucket() {
        let token = encode_token("bucket", b"a/\xc3\xa9");
        assert_eq!(decode_token("bucket", &token).ok().as_deref(), Some(&b"a/\xc3\xa9"[..]));
        assert!(decode_token("other", &token).is_err());
        assert!(decode_token("bucket", &token[1..]).is_err());
        assert!(decode_token("bucket", "").is_err());
        assert!(decode_token("bucket", "not base64!").is_err());
    }
}
