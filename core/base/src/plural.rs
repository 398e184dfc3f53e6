//! Numbers with their nouns.

use std::fmt::Display;

/// A number with the right form of its noun: `1 copy`, `0 copies`.
pub fn format_count<N>(count: N, one: &str, several: &str) -> String
where
    N: Display + PartialEq + From<u8>,
{
    let noun = if count == N::from(1) { one } else { several };
    format!("{count} {noun}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_takes_the_singular() {
        let texts = [0, 1, 2].map(|count: u16| format_count(count, "copy", "copies"));
        assert_eq!(texts, ["0 copies", "1 copy", "2 copies"]);
    }
}
