//! Helpers for the CBOR of messages and state files.

pub(crate) use mews_store::cbor::{append_encoded, take_decoded};

/// For `skip_serializing_if`.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
