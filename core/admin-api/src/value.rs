//! Formats fields of this API's answers, for sentences about them.

/// The number of characters of an id to show. Enough to distinguish thousands, and accepted as an
/// argument.
pub const SHORT_ID_LEN: usize = 16;

pub fn shorten_id(id: &str) -> String {
    id.chars().take(SHORT_ID_LEN).collect()
}

/// A time without fractions of a second; `-` if it is missing.
pub fn format_time(text: &str) -> String {
    match text.split_once('.') {
        Some((seconds, _)) if text.ends_with('Z') => format!("{seconds}Z"),
        _ if text.is_empty() => "-".to_owned(),
        _ => text.to_owned(),
    }
}
