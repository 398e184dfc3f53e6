//! Reads fields of this API's answers, for sentences about them.

use serde_json::Value;

use crate::placement::explain::{BinarySize, RoundSize};

/// The number of characters of an id to show. Enough to distinguish thousands, and accepted as an argument.
const SHORT_ID_LEN: usize = 16;

/// A field as text; `-` if it is missing.
pub fn to_text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other @ (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => {
            other.to_string()
        }
    }
}

/// A shortened id.
pub fn short_id(value: &Value) -> String {
    shorten_id(&to_text(value))
}

/// A shortened id.
pub fn shorten_id(id: &str) -> String {
    id.chars().take(SHORT_ID_LEN).collect()
}

pub fn format_bytes(value: &Value) -> String {
    value.as_u64().map_or("-".to_owned(), |bytes| BinarySize(bytes).to_string())
}

/// A size that an operator has chosen, in the unit that was given.
pub fn format_capacity(value: &Value) -> String {
    value.as_u64().map_or("-".to_owned(), |bytes| RoundSize(bytes).to_string())
}

/// The elements; none if it is no list.
pub fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
