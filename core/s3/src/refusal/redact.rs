//! Removes secrets and signatures from texts that repeat a client's input.

use mews_base::secret::{hide_secrets, hide_signature};

/// Longer than any reason without a client's input.
const REASON_BYTES_MAX: usize = 600;

/// Enough to compare with a list of keys.
const SHOWN_ID_CHARS: usize = 6;

/// An unknown ID may be a secret in the wrong place. Shows at most a quarter, because imported
/// secrets can be short.
pub(crate) fn shorten_key_id(id: &str) -> String {
    let shown = id.chars().take(SHOWN_ID_CHARS.min(id.chars().count() / 4));
    let shown: String = shown.map(|c| if c.is_ascii_alphanumeric() { c } else { '?' }).collect();
    format!("{shown}...")
}

/// Whether a character shows as itself. Backticks mark commands, so no client may send its own.
pub(super) fn is_plain(c: char) -> bool {
    if c.is_ascii() { !c.is_ascii_control() && c != '`' } else { c.escape_debug().len() == 1 }
}

pub(super) fn clean_reason(reason: &str) -> String {
    const ELLIPSIS: &str = "...";
    let mut cleaned = String::new();
    for c in hide_secrets(&hide_signature(reason), |_| false).chars() {
        if cleaned.len() + c.len_utf8() + ELLIPSIS.len() > REASON_BYTES_MAX {
            return cleaned + ELLIPSIS;
        }
        cleaned.push(match c {
            '`' => '"',
            c if is_plain(c) => c,
            _ => '?',
        });
    }
    cleaned
}

/// Shortens, escapes and quotes a client's text, so that it cannot pass for a part of the sentence
/// around it.
pub(super) fn quote_value(value: &str) -> String {
    const VALUE_BYTES_MAX: usize = 80;
    let mut escaped = String::new();
    for c in hide_secrets(&hide_signature(value), |_| false).chars() {
        if escaped.len() >= VALUE_BYTES_MAX {
            return format!("\"{escaped}\"...");
        }
        match c {
            // `clean_reason` would turn it into a closing quote.
            '`' => escaped.extend(c.escape_unicode()),
            _ => escaped.extend(c.escape_default()),
        }
    }
    format!("\"{escaped}\"")
}

/// Advice repeats a `Host` header only if the value has the form of a host.
pub(super) fn show_host(host: &str) -> String {
    const HOST_BYTES_MAX: usize = 128;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte);
    if (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_allowed) {
        return hide_secrets(host, |_| false);
    }
    "(not shown)".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_key_id_shows_at_most_a_quarter() {
        assert_eq!(shorten_key_id("password"), "pa...");
        assert_eq!(shorten_key_id(&"ab".repeat(32)), "ababab...");
        assert_eq!(shorten_key_id("\né345678"), "??...");
    }

    #[test]
    fn reason_is_bounded_and_has_no_command_or_control_character() {
        assert_eq!(clean_reason("é `rm`\n\u{202e}"), "é \"rm\"??");
        assert!(clean_reason(&"é".repeat(1000)).len() <= REASON_BYTES_MAX);
    }
}
