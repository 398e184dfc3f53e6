//! Texts of a policy with wildcards and variables.

use std::{borrow::Cow, fmt};

use super::{
    budget::Budget,
    key::{ConditionKey, RequestValues},
};

/// A text in which `*` stands for any characters, `?` for one, and `${KEY}` for a value of the
/// request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pattern(Vec<PatternToken>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternToken {
    Text(String),
    /// `?`
    AnyChar,
    /// `*`
    AnyText,
    /// The value of a key, or this text if the request has none.
    Variable(Box<(ConditionKey, Option<String>)>),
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
        let mut tokens = Vec::new();
        let mut rest = text;
        while let Some(next) = rest.chars().next() {
            if has_variables && let Some(variable) = rest.strip_prefix("${") {
                let (inside, after) =
                    variable.split_once('}').ok_or_else(|| format!("{text}: `}}` is missing"))?;
                match inside {
                    "*" | "?" | "$" => push_text(&mut tokens, inside),
                    _ => tokens.push(parse_variable(inside)?),
                }
                rest = after;
                continue;
            }
            let (character, after) = rest.split_at(next.len_utf8());
            match (next, wildcards) {
                ('*', Wildcards::Yes) => tokens.push(PatternToken::AnyText),
                ('?', Wildcards::Yes) => tokens.push(PatternToken::AnyChar),
                _ => push_text(&mut tokens, character),
            }
            rest = after;
        }
        Ok(Self(tokens))
    }

    /// The pattern for all texts that begin with this one.
    pub(super) fn from_prefix(prefix: String) -> Self {
        Self(vec![PatternToken::Text(prefix), PatternToken::AnyText])
    }

    /// Whether it matches each text that `other` matches. In doubt, the answer is no.
    pub(super) fn covers(&self, other: &Self) -> bool {
        match &self.0[..] {
            [PatternToken::Text(prefix), PatternToken::AnyText] => {
                other.leading_text().starts_with(prefix)
            }
            _ => self == other,
        }
    }

    /// Whether no text matches both patterns. In doubt, the answer is no.
    pub(super) fn excludes(&self, other: &Self) -> bool {
        let own = self.leading_text();
        let others = other.leading_text();
        !own.starts_with(others) && !others.starts_with(own)
    }

    /// The text before the first wildcard or variable.
    fn leading_text(&self) -> &str {
        self.0.get(..1).and_then(read_fixed_text).unwrap_or_default()
    }

    /// The text of a pattern without wildcards and variables.
    pub(super) fn fixed_text(&self) -> Option<&str> {
        read_fixed_text(&self.0)
    }

    pub(super) fn is_fixed(&self) -> bool {
        self.fixed_text().is_some()
    }

    /// Whether it is the resource `BUCKET/*` or `BUCKET*`, without the bucket's name.
    pub(super) fn matches_all_objects(&self) -> bool {
        match &self.0[..] {
            [start @ .., PatternToken::AnyText] => matches!(read_fixed_text(start), Some("" | "/")),
            _ => false,
        }
    }

    /// Whether it matches only for a request with an access key.
    pub(super) fn needs_username(&self) -> bool {
        let is_username = |token: &PatternToken| {
            matches!(token, PatternToken::Variable(value)
                if **value == (ConditionKey::Username, None))
        };
        self.0.iter().any(is_username)
    }

    /// Whether it has a variable whose key passes `predicate`.
    pub(super) fn has_variable(&self, predicate: impl Fn(&ConditionKey) -> bool) -> bool {
        self.0.iter().any(|token| matches!(token, PatternToken::Variable(it) if predicate(&it.0)))
    }

    /// Matches the whole text. A variable without a value matches nothing.
    pub(super) fn matches(&self, text: &str, context: &dyn RequestValues) -> bool {
        let tokens = self.expand_variables(context, text.len());
        tokens.is_some_and(|tokens| match_tokens(&tokens, text, context.budget()).is_some())
    }

    /// Like [`Pattern::matches`] for a pattern without wildcards, but ignores case.
    pub(super) fn matches_any_case(&self, text: &str, context: &dyn RequestValues) -> bool {
        let tokens = self
            .expand_variables(context, text.len())
            .unwrap_or(Cow::Borrowed(&[PatternToken::AnyText]));
        read_fixed_text(&tokens).is_some_and(|wanted| wanted.eq_ignore_ascii_case(text))
    }

    /// `None` if a variable has no value, or if the values are longer than `len`, the length of the
    /// text to match.
    fn expand_variables(
        &self,
        context: &dyn RequestValues,
        mut len: usize,
    ) -> Option<Cow<'_, [PatternToken]>> {
        if !self.0.iter().any(|token| matches!(token, PatternToken::Variable(_))) {
            return Some(Cow::Borrowed(&self.0));
        }
        let mut tokens = Vec::with_capacity(self.0.len());
        for token in &self.0 {
            context.budget().spend(size_of::<PatternToken>())?;
            match token {
                PatternToken::Variable(variable) => {
                    let (key, default) = &**variable;
                    let values = context.values(key).into_known().filter(|all| all.len() == 1);
                    let value = values.as_ref().map(|all| &all[0]).or(default.as_ref())?;
                    len = len.checked_sub(value.len())?;
                    push_text(&mut tokens, value);
                }
                PatternToken::Text(text) => push_text(&mut tokens, text),
                PatternToken::AnyChar | PatternToken::AnyText => tokens.push(token.clone()),
            }
        }
        Some(Cow::Owned(tokens))
    }

    /// Treats variables as `*`. Has no budget, so the text must be a short constant.
    pub(super) fn may_match(&self, text: &str) -> bool {
        self.may_match_within(text, &Budget::new(usize::MAX))
    }

    /// Treats variables as `*`.
    pub(super) fn may_match_within(&self, text: &str, budget: &Budget) -> bool {
        match_tokens(&self.0, text, budget).is_some()
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|token| match token {
            PatternToken::Text(text) => f.write_str(text),
            PatternToken::AnyChar => f.write_str("?"),
            PatternToken::AnyText => f.write_str("*"),
            PatternToken::Variable(variable) => write!(f, "${{{}}}", variable.0.variable_name()),
        })
    }
}

fn push_text(tokens: &mut Vec<PatternToken>, text: &str) {
    match tokens.last_mut() {
        Some(PatternToken::Text(before)) => before.push_str(text),
        Some(_) | None => tokens.push(PatternToken::Text(text.to_owned())),
    }
}

fn read_fixed_text(tokens: &[PatternToken]) -> Option<&str> {
    match tokens {
        [] => Some(""),
        [PatternToken::Text(text)] => Some(text),
        _ => None,
    }
}

/// Parses the inside of `${…}`: a key, or a key with a default.
fn parse_variable(inside: &str) -> Result<PatternToken, String> {
    let (name, default) = match inside.split_once(',') {
        Some((name, default)) => {
            let default = default.trim();
            let quoted = default.strip_circumfix('\'', '\'');
            let quoted =
                quoted.ok_or_else(|| format!("${{{inside}}}: the default needs quotes"))?;
            (name.trim(), Some(quoted.to_owned()))
        }
        None => (inside, None),
    };
    let key = ConditionKey::parse(name)?;
    if key.is_tag_key() {
        return Err(format!("${{{inside}}}: tags cannot be variables in this store"));
    }
    if key.is_condition_only() {
        return Err(format!("${{{inside}}}: {name} cannot be a variable in this store"));
    }
    Ok(PatternToken::Variable(Box::new((key, default))))
}

/// `None` if the text does not match, or the budget is exceeded. The segments before the first `*`
/// and after the last one are anchored. For each other one, the earliest match is the best, so
/// there is no backtracking.
fn match_tokens(tokens: &[PatternToken], text: &str, budget: &Budget) -> Option<()> {
    budget.spend(0)?;
    let mut segments =
        tokens.split(|token| matches!(token, PatternToken::AnyText | PatternToken::Variable(_)));
    let mut rest = strip_start(segments.next()?, text, budget)?;
    let Some(last) = segments.next_back() else { return rest.is_empty().then_some(()) };
    for token in last.iter().rev() {
        budget.spend(0)?;
        rest = match token {
            PatternToken::Text(end) => rest.strip_suffix(end.as_str())?,
            PatternToken::AnyChar | PatternToken::AnyText | PatternToken::Variable(_) => {
                rest.strip_suffix(|_| true)?
            }
        };
    }
    segments.try_fold(rest, |rest, segment| skip_past(segment, rest, budget)).map(drop)
}

/// The text after a segment at its start.
fn strip_start<'a>(segment: &[PatternToken], text: &'a str, budget: &Budget) -> Option<&'a str> {
    segment.iter().try_fold(text, |rest, token| match token {
        PatternToken::Text(start) => {
            let rest = rest.strip_prefix(start.as_str())?;
            budget.spend(start.len()).map(|()| rest)
        }
        PatternToken::AnyChar | PatternToken::AnyText | PatternToken::Variable(_) => {
            budget.spend(0)?;
            rest.strip_prefix(|_| true)
        }
    })
}

/// The text after the first occurrence of a segment.
fn skip_past<'a>(segment: &[PatternToken], mut text: &'a str, budget: &Budget) -> Option<&'a str> {
    // A failed comparison may have read all texts of the segment.
    let texts = segment.chunks(1).filter_map(read_fixed_text);
    let len: usize = texts.map(str::len).sum();
    loop {
        budget.spend(len)?;
        if let Some(PatternToken::Text(start)) = segment.first() {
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

    fn is_match(pattern: &str, text: &str) -> bool {
        Pattern::parse(pattern, Wildcards::Yes, false).expect("a pattern").may_match(text)
    }

    #[test]
    fn star_and_question_mark_match_characters() {
        for (pattern, text) in [
            ("", ""),
            ("*", ""),
            ("a*", "a"),
            ("a*c*", "abcbc"),
            ("*a?", "aab"),
            ("é?", "éé"),
            ("*ab", "aab"),
        ] {
            assert!(is_match(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in
            [("", "a"), ("a", ""), ("a?", "a"), ("*b", "abc"), ("a*c", "ab"), ("A", "a")]
        {
            assert!(!is_match(pattern, text), "{pattern} {text}");
        }
    }

    /// The reference implementation.
    fn is_match_recursive(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|at| is_match_recursive(rest, &text[at..])),
            Some((wanted, rest)) => text.split_first().is_some_and(|(found, text)| {
                (*wanted == '?' || wanted == found) && is_match_recursive(rest, text)
            }),
        }
    }

    proptest::proptest! {
        #[test]
        fn matching_agrees_with_recursive_reference(pattern in "[aé*?]{0,8}", text in "[aé]{0,8}") {
            let split = |text: &str| text.chars().collect::<Vec<_>>();
            assert_eq!(is_match(&pattern, &text), is_match_recursive(&split(&pattern), &split(&text)));
        }
    }

    #[test]
    fn matching_many_stars_takes_linear_steps() {
        let text = "a".repeat(16_000);
        for pattern in ["*a".repeat(500) + "*b*", format!("*{}b*", "a".repeat(5000))] {
            let Pattern(tokens) = Pattern::parse(&pattern, Wildcards::Yes, false).expect("valid");
            let budget = Budget::new(text.len());
            assert_eq!(match_tokens(&tokens, &text, &budget), None);
            assert!(!budget.is_exceeded());
        }
    }
}
