//! Texts of a policy with wildcards and variables.

use std::borrow::Cow;

use super::{budget::Budget, context::Context, key::Key};

/// A text in which `*` stands for any characters, `?` for one, and `${KEY}` for a value of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// `?`
    One,
    /// `*`
    Any,
    /// The value of a key, or this text if the request has none.
    Value(Box<(Key, Option<String>)>),
}

/// Whether `*` and `?` are wildcards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wildcards {
    Yes,
    No,
}

impl Pattern {
    pub(super) fn parse(
        text: &str,
        wildcards: Wildcards,
        has_variables: bool,
    ) -> Result<Self, String> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some(next) = rest.chars().next() {
            if has_variables && let Some(variable) = rest.strip_prefix("${") {
                let (inside, after) =
                    variable.split_once('}').ok_or_else(|| format!("{text}: `}}` is missing"))?;
                match inside {
                    "*" | "?" | "$" => push_text(&mut pieces, inside),
                    _ => pieces.push(parse_variable(inside)?),
                }
                rest = after;
                continue;
            }
            let (character, after) = rest.split_at(next.len_utf8());
            match (next, wildcards) {
                ('*', Wildcards::Yes) => pieces.push(Piece::Any),
                ('?', Wildcards::Yes) => pieces.push(Piece::One),
                _ => push_text(&mut pieces, character),
            }
            rest = after;
        }
        Ok(Self(pieces))
    }

    /// The text of a pattern without wildcards and variables.
    pub(super) fn fixed_text(&self) -> Option<&str> {
        read_fixed_text(&self.0)
    }

    pub(super) fn is_fixed(&self) -> bool {
        self.fixed_text().is_some()
    }

    /// Whether it matches only for a request with an access key.
    pub(super) fn needs_username(&self) -> bool {
        let is_username = |piece: &Piece| matches!(piece, Piece::Value(value) if **value == (Key::Username, None));
        self.0.iter().any(is_username)
    }

    /// Matches the whole text. A variable without a value matches nothing.
    pub(super) fn fits(&self, text: &str, context: &Context<'_>) -> bool {
        let pieces = self.insert_values(context, text.len());
        pieces.is_some_and(|pieces| match_pieces(&pieces, text, context.budget).is_some())
    }

    /// Like [`Pattern::fits`] for a pattern without wildcards, but ignores case.
    pub(super) fn fits_any_case(&self, text: &str, context: &Context<'_>) -> bool {
        let pieces =
            self.insert_values(context, text.len()).unwrap_or(Cow::Borrowed(&[Piece::Any]));
        read_fixed_text(&pieces).is_some_and(|wanted| wanted.eq_ignore_ascii_case(text))
    }

    /// `None` if a variable has no value, or if the values are longer than `len`, the length of the text to match.
    fn insert_values(&self, context: &Context<'_>, mut len: usize) -> Option<Cow<'_, [Piece]>> {
        if !self.0.iter().any(|piece| matches!(piece, Piece::Value(_))) {
            return Some(Cow::Borrowed(&self.0));
        }
        let mut pieces = Vec::with_capacity(self.0.len());
        for piece in &self.0 {
            context.budget.spend(size_of::<Piece>())?;
            match piece {
                Piece::Value(variable) => {
                    let (key, default) = &**variable;
                    let values = context.values(key).into_known().filter(|all| all.len() == 1);
                    let value = values.as_ref().map(|all| &all[0]).or(default.as_ref())?;
                    len = len.checked_sub(value.len())?;
                    push_text(&mut pieces, value);
                }
                Piece::Text(text) => push_text(&mut pieces, text),
                Piece::One | Piece::Any => pieces.push(piece.clone()),
            }
        }
        Some(Cow::Owned(pieces))
    }

    /// Treats variables as `*`. Has no budget, so the text must be a short constant.
    pub(super) fn may_fit(&self, text: &str) -> bool {
        match_pieces(&self.0, text, &Budget::new(usize::MAX)).is_some()
    }
}

fn push_text(pieces: &mut Vec<Piece>, text: &str) {
    match pieces.last_mut() {
        Some(Piece::Text(before)) => before.push_str(text),
        Some(_) | None => pieces.push(Piece::Text(text.to_owned())),
    }
}

fn read_fixed_text(pieces: &[Piece]) -> Option<&str> {
    match pieces {
        [] => Some(""),
        [Piece::Text(text)] => Some(text),
        _ => None,
    }
}

/// Parses the inside of `${…}`: a key, or a key with a default.
fn parse_variable(inside: &str) -> Result<Piece, String> {
    let (name, default) = match inside.split_once(',') {
        Some((name, default)) => {
            let default = default.trim();
            let quoted = default.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
            let quoted =
                quoted.ok_or_else(|| format!("${{{inside}}}: the default needs quotes"))?;
            (name.trim(), Some(quoted.to_owned()))
        }
        None => (inside, None),
    };
    let key = Key::parse(name)?;
    if key.is_of_tags() {
        return Err(format!("${{{inside}}}: tags cannot be variables in this store"));
    }
    Ok(Piece::Value(Box::new((key, default))))
}

/// `None` if the text does not match, or the budget is exceeded. The segments before the first `*` and after the last
/// one are anchored. For each other one, the earliest match is the best, so there is no backtracking.
fn match_pieces(pieces: &[Piece], text: &str, budget: &Budget) -> Option<()> {
    budget.spend(0)?;
    let mut segments = pieces.split(|piece| matches!(piece, Piece::Any | Piece::Value(_)));
    let mut rest = strip_start(segments.next()?, text, budget)?;
    let Some(last) = segments.next_back() else { return rest.is_empty().then_some(()) };
    for piece in last.iter().rev() {
        budget.spend(0)?;
        rest = match piece {
            Piece::Text(end) => rest.strip_suffix(end.as_str())?,
            Piece::One | Piece::Any | Piece::Value(_) => rest.strip_suffix(|_| true)?,
        };
    }
    segments.try_fold(rest, |rest, segment| skip_past(segment, rest, budget)).map(drop)
}

/// The text after a segment at its start.
fn strip_start<'a>(segment: &[Piece], text: &'a str, budget: &Budget) -> Option<&'a str> {
    segment.iter().try_fold(text, |rest, piece| match piece {
        Piece::Text(start) => {
            let rest = rest.strip_prefix(start.as_str())?;
            budget.spend(start.len()).map(|()| rest)
        }
        Piece::One | Piece::Any | Piece::Value(_) => {
            budget.spend(0)?;
            rest.strip_prefix(|_| true)
        }
    })
}

/// The text after the first occurrence of a segment.
fn skip_past<'a>(segment: &[Piece], mut text: &'a str, budget: &Budget) -> Option<&'a str> {
    // A failed comparison may have read all texts of the segment.
    let texts = segment.chunks(1).filter_map(read_fixed_text);
    let len: usize = texts.map(str::len).sum();
    loop {
        budget.spend(len)?;
        if let Some(Piece::Text(start)) = segment.first() {
            let found = text.find(start.as_str());
            budget.spend(found.unwrap_or(text.len()))?;
            text = &text[found?..];
        }
        if let Some(rest) = strip_start(segment, text, budget) {
            return Some(rest);
        }
        text = text.strip_prefix(|_| true)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, text: &str) -> bool {
        Pattern::parse(pattern, Wildcards::Yes, false).expect("a pattern").may_fit(text)
    }

    #[test]
    fn wildcards_stand_for_characters() {
        for (pattern, text) in [
            ("", ""),
            ("*", ""),
            ("a*", "a"),
            ("a*c*", "abcbc"),
            ("*a?", "aab"),
            ("é?", "éé"),
            ("*ab", "aab"),
        ] {
            assert!(fits(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in
            [("", "a"), ("a", ""), ("a?", "a"), ("*b", "abc"), ("a*c", "ab"), ("A", "a")]
        {
            assert!(!fits(pattern, text), "{pattern} {text}");
        }
    }

    /// The reference implementation.
    fn fits_by_recursion(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|at| fits_by_recursion(rest, &text[at..])),
            Some((wanted, rest)) => text.split_first().is_some_and(|(found, text)| {
                (*wanted == '?' || wanted == found) && fits_by_recursion(rest, text)
            }),
        }
    }

    proptest::proptest! {
        #[test]
        fn matching_agrees_with_the_definition(pattern in "[aé*?]{0,8}", text in "[aé]{0,8}") {
            let split = |text: &str| text.chars().collect::<Vec<_>>();
            assert_eq!(fits(&pattern, &text), fits_by_recursion(&split(&pattern), &split(&text)));
        }
    }

    #[test]
    fn the_steps_of_a_pattern_with_stars_grow_with_the_text() {
        let text = "a".repeat(16_000);
        for pattern in ["*a".repeat(500) + "*b*", format!("*{}b*", "a".repeat(5000))] {
            let Pattern(pieces) = Pattern::parse(&pattern, Wildcards::Yes, false).expect("valid");
            let budget = Budget::new(text.len());
            assert_eq!(match_pieces(&pieces, &text, &budget), None);
            assert!(!budget.is_exceeded());
        }
    }
}
