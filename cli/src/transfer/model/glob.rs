//! Patterns in which `*` stands for any text, slashes included, and `?` for one character.

use std::collections::BTreeSet;

/// Matches the beginning of a pattern against `prefix`, and returns each possible rest of the
/// pattern.
///
/// For `ph*/a` and `photos/`, the rests are `a`, if the star has ended before the slash, and `*/a`,
/// if the star goes on. A text that begins with `prefix` matches if its rest matches one of these.
pub fn strip_prefix<'a>(pattern: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let mut rests = BTreeSet::from([pattern]);
    for letter in prefix.chars() {
        let mut next = BTreeSet::new();
        for rest in rests {
            // A leading star can consume the letter, and stays.
            if rest.starts_with('*') {
                next.insert(rest);
            }
            // Or the stars are empty, and the next character of the pattern matches the letter.
            next.extend(rest.trim_start_matches('*').strip_prefix([letter, '?']));
        }
        rests = next;
    }
    rests
}

/// Whether the pattern matches the whole text: after the text, at most stars are left of the
/// pattern.
pub fn matches(pattern: &str, text: &str) -> bool {
    strip_prefix(pattern, text).iter().any(|rest| rest.bytes().all(|byte| byte == b'*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_match_slashes_and_question_marks_one_character() {
        for (pattern, text) in [("*", ""), ("a*c", "a/b/c"), ("?*.tmp", "é.tmp"), ("a**", "a")] {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a", "ab"), ("?", ""), ("a*c", "a/b/cd"), ("", "a")] {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn star_in_a_bucket_name_may_extend_into_the_key() {
        assert!(strip_prefix("ph*/a/*", "photos/").into_iter().eq(["*/a/*", "a/*"]));
        assert!(strip_prefix("logs/*", "photos/").is_empty());
    }
}
