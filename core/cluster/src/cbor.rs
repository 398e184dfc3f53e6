//! Helpers for the CBOR of messages and state files.

use serde::Serialize;

/// `bytes`, followed by the CBOR of `value`.
pub(crate) fn append_encoded(mut bytes: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    ciborium::into_writer(value, &mut bytes).expect("plain data, and memory does not fail");
    bytes
}

/// For `skip_serializing_if`.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
