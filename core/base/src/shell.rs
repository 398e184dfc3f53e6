//! Commands that Mews prints for people to paste.

/// Quotes a text, so that a POSIX shell takes it as one word, unchanged.
pub fn quote(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=_-.:@".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_with_special_characters_get_quotes() {
        assert_eq!(quote("5e/c+2"), "5e/c+2");
        assert_eq!(quote(""), "''");
        assert_eq!(quote("$(id)"), "'$(id)'");
        assert_eq!(quote("a'b c"), "'a'\\''b c'");
    }
}
