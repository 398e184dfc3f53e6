//! Suggestions for misspelled words.

/// The known word that is nearest to this one, the first of equals. `None` if no words are known.
pub fn find_nearest<'a>(known: impl IntoIterator<Item = &'a str>, word: &str) -> Option<&'a str> {
    // The word may be from a request, and the work grows with its length.
    let word: &String = &word.chars().take(256).collect();
    known.into_iter().min_by_key(|known| edit_distance(known, word))
}

/// Like [`find_nearest`], but only if at most a third of the letters differ. Otherwise a suggestion
/// would not help.
pub fn find_suggestion<'a>(
    known: impl IntoIterator<Item = &'a str>,
    word: &str,
) -> Option<&'a str> {
    find_nearest(known, word).filter(|known| edit_distance(known, word) <= known.len().max(3) / 3)
}

/// The number of letters to insert, delete or change to get from one to the other (Levenshtein,
/// 1966).
fn edit_distance(one: &str, other: &str) -> usize {
    let other = other.as_bytes();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (i, a) in one.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in other.iter().enumerate() {
            let change = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = change.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_distance_counts_changed_letters() {
        for (one, other, letters) in [
            ("", "", 0),
            ("abc", "abc", 0),
            ("", "abc", 3),
            ("kitten", "sitting", 3),
            ("ab", "ba", 2),
        ] {
            assert_eq!(edit_distance(one, other), letters, "{one} {other}");
            assert_eq!(edit_distance(other, one), letters, "{other} {one}");
        }
    }

    #[test]
    fn only_similar_words_are_suggested() {
        let known = ["list", "info", "create", "delete"];
        for (word, meant) in
            [("lst", Some("list")), ("craete", Some("create")), ("x", None), ("frobnicate", None)]
        {
            assert_eq!(find_suggestion(known, word), meant, "{word}");
        }
        assert_eq!(find_nearest(known, "frobnicate"), Some("create"));
        assert_eq!(find_nearest([], "list"), None);
    }
}
