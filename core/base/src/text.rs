//! Text from outside: files as editors and shells save them, and input that a message quotes.

/// Decodes UTF-8, or UTF-16 with a byte order mark, which `>` of Windows PowerShell writes. Removes
/// the mark, and those of UTF-8 files that were joined with `cat`.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let text = match bytes {
        [0xFF, 0xFE, ..] => String::from_utf16le(bytes).ok(),
        [0xFE, 0xFF, ..] => String::from_utf16be(bytes).ok(),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.ok_or("its encoding is unknown; save it as UTF-8")?;
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

/// Like [`decode`], but leaves other encodings to the parser. PEM, for example, allows any bytes in
/// comments.
pub fn normalize(bytes: &[u8]) -> Vec<u8> {
    decode(bytes).map_or_else(|_| bytes.to_vec(), String::into_bytes)
}

/// Cuts a text to at most `bytes_max` bytes, including an ellipsis. A cut text gets a new
/// allocation, so it does not keep the memory of the long one.
pub fn shorten(text: String, bytes_max: usize) -> String {
    const ELLIPSIS: &str = "...";
    if text.len() <= bytes_max {
        return text;
    }
    let end = text.floor_char_boundary(bytes_max.saturating_sub(ELLIPSIS.len()));
    [&text[..end], ELLIPSIS].concat()
}

/// Whether a terminal would act on a character, or reorder the text around it.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a formatted document without a change of its meaning. JSON itself only escapes the
/// controls of ASCII.
pub fn escape_json(json: &str) -> String {
    replace_controls(json, |c| match c {
        '\n' => c.to_string(),
        _ => format!("\\u{:04x}", u32::from(c)),
    })
}

/// Replaces each character for which [`is_control`] holds.
pub fn replace_controls(text: &str, replace: impl Fn(char) -> String) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) { shown.push_str(&replace(c)) } else { shown.push(c) }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_between_characters_and_frees_its_memory() {
        assert_eq!(shorten("éééé".to_owned(), 8), "éééé");
        let cut = shorten("é".repeat(1000), 8);
        assert_eq!(cut, "éé...");
        assert!(cut.capacity() < 100);
    }

    #[test]
    fn byte_order_marks_select_the_encoding_and_are_removed() {
        let joined = "\u{feff}a\n\u{feff}é".as_bytes();
        for bytes in [joined, b"\xFF\xFEa\0\n\0\xE9\0", b"\xFE\xFF\0a\0\n\0\xE9"] {
            assert_eq!(decode(bytes).as_deref(), Ok("a\né"));
        }
        for bytes in [&b"\xE9"[..], b"\xFF\xFEa"] {
            assert!(decode(bytes).is_err() && normalize(bytes) == bytes);
        }
    }
}
