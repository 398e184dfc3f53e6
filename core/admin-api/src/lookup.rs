//! The one rule by which a user's word selects a bucket, an access key, an admin token or a node.
//!
//! A script may name an item that no longer exists. That name must never select another item, so
//! names are exact, and only a generated ID may be abbreviated. The parameter `search` of the Admin
//! API is looser, because Garage's tools rely on it.

use mews_base::spelling;
use serde::Deserialize;

/// An item that a user can name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct NamedItem {
    /// The ID in the Admin API.
    pub id: String,
    pub names: Vec<String>,
    /// The item is a bucket without a global alias, and `names` are its local aliases.
    pub is_local: bool,
}

impl NamedItem {
    pub fn new(id: String, name: Option<String>) -> Self {
        Self { id, names: Vec::from_iter(name.filter(|name| !name.is_empty())), is_local: false }
    }

    /// A bucket's names are its global aliases, or else its local ones.
    pub fn from_bucket(id: String, global: Vec<String>, local: Vec<String>) -> Self {
        let is_local = global.is_empty();
        Self { id, names: if is_local { local } else { global }, is_local }
    }

    pub fn has_name(&self, wanted: &str) -> bool {
        self.names.iter().any(|name| name == wanted)
    }

    /// Whether `wanted` is only a local alias. The key's holder has chosen that name, so it may
    /// equal the name of a deleted bucket that the operator means.
    pub fn has_local_name(&self, wanted: &str) -> bool {
        self.is_local && self.id != wanted && self.has_name(wanted)
    }
}

/// The form of the generated IDs of one kind: a marker, followed by hexadecimal digits.
#[derive(Clone, Copy, Debug)]
pub struct IdFormat {
    marker: &'static str,
    digits: usize,
    /// A shorter abbreviation could be a name, such as `cafe` or `a7f`.
    abbreviation_min: usize,
}

impl IdFormat {
    pub const BUCKET: Self = Self { marker: "", digits: 32, abbreviation_min: 8 };
    pub const KEY: Self = Self { marker: "GK", digits: 24, abbreviation_min: 8 };
    pub const TOKEN: Self = Self { marker: "", digits: 24, abbreviation_min: 8 };
    pub const NODE: Self = Self { marker: "", digits: 64, abbreviation_min: 4 };

    /// The ID of an imported access key is often a name, such as `user12`.
    fn is_generated(self, id: &str) -> bool {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let digits = id.strip_prefix(self.marker);
        digits.is_some_and(|digits| digits.len() == self.digits && digits.bytes().all(is_digit))
    }

    fn is_abbreviation(self, wanted: &str, id: &str) -> bool {
        wanted.len() >= self.marker.len() + self.abbreviation_min
            && self.is_generated(id)
            && starts_with_any_case(id, wanted)
    }
}

/// Why a word selects no single item.
#[derive(Debug, PartialEq, Eq)]
pub enum LookupError<'a> {
    /// With the name or ID that the user has probably meant.
    Unknown(Option<&'a str>),
    Ambiguous(Vec<&'a NamedItem>),
}

/// Finds the item with this full ID, or else with this exact name, or else with this abbreviation
/// of a generated ID. A global alias hides equal local ones.
pub fn find_item<'a>(
    format: IdFormat,
    all: &'a [NamedItem],
    wanted: &str,
) -> Result<&'a NamedItem, LookupError<'a>> {
    let rules: [&dyn Fn(&NamedItem) -> bool; 4] = [
        &|item| item.id == wanted,
        &|item| !item.is_local && item.has_name(wanted),
        &|item| item.has_name(wanted),
        &|item| format.is_abbreviation(wanted, &item.id),
    ];
    for rule in rules {
        let found: Vec<&NamedItem> = all.iter().filter(|item| rule(item)).collect();
        match found[..] {
            [] => {}
            [item] => return Ok(item),
            _ => return Err(LookupError::Ambiguous(found)),
        }
    }
    Err(LookupError::Unknown(find_near_match(all, wanted)))
}

/// A similar name or ID, or else the shortest one that begins with `wanted`.
fn find_near_match<'a>(all: &'a [NamedItem], wanted: &str) -> Option<&'a str> {
    let words = all.iter().flat_map(|item| item.names.iter().chain([&item.id])).map(String::as_str);
    let longer = words.clone().filter(|word| starts_with_any_case(word, wanted));
    spelling::find_suggestion(words, wanted).or_else(|| longer.min_by_key(|word| word.len()))
}

fn starts_with_any_case(text: &str, start: &str) -> bool {
    !start.is_empty() && text.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const GENERATED: &str = "GK0123456789abcdef01234567";

    fn list_keys() -> Vec<NamedItem> {
        let keys = [
            (GENERATED, "photos"),
            ("GK01234567ffffffffffffffff", "twin"),
            ("user12", "twin"),
            ("Alice", "GK01234567ff"),
            ("GK99999999999", "user12"),
        ];
        keys.map(|(id, name)| NamedItem::new(id.to_owned(), Some(name.to_owned()))).into()
    }

    #[test]
    fn full_id_comes_before_a_name_and_a_name_before_an_abbreviation() {
        let keys = list_keys();
        for (wanted, id) in [
            ("user12", "user12"),
            ("photos", GENERATED),
            ("GK01234567ff", "Alice"),
            ("GK012345678", GENERATED),
            ("GK0123456789AB", GENERATED),
        ] {
            assert_eq!(find_item(IdFormat::KEY, &keys, wanted).map(|it| &*it.id), Ok(id));
        }
        for wanted in ["twin", "GK01234567"] {
            let found = find_item(IdFormat::KEY, &keys, wanted);
            assert_matches!(found, Err(LookupError::Ambiguous(all)) if all.len() == 2);
        }
    }

    #[test]
    fn abbreviated_names_and_imported_ids_are_only_suggested() {
        let keys = list_keys();
        for (wanted, meant) in [
            ("pho", Some("photos")),
            ("phtos", Some("photos")),
            ("user1", Some("user12")),
            ("alice", Some("Alice")),
            ("GK99999999", Some("GK99999999999")),
            ("zzz", None),
            ("", None),
        ] {
            assert_eq!(find_item(IdFormat::KEY, &keys, wanted), Err(LookupError::Unknown(meant)));
        }
    }

    #[test]
    fn abbreviation_needs_eight_digits_or_four_for_a_node() {
        for (format, id, length) in [
            (IdFormat::BUCKET, "a7".repeat(16), 8),
            (IdFormat::KEY, GENERATED.to_owned(), 10),
            (IdFormat::TOKEN, "a7".repeat(12), 8),
            (IdFormat::NODE, "a7".repeat(32), 4),
        ] {
            let all = [NamedItem::new(id.clone(), None)];
            assert_eq!(find_item(format, &all, &id[..length]), Ok(&all[0]));
            let shorter = find_item(format, &all, &id[..length - 1]);
            assert_eq!(shorter, Err(LookupError::Unknown(Some(&id))));
        }
    }

    #[test]
    fn global_alias_hides_an_equal_local_one() {
        let cache = || vec!["cache".to_owned()];
        let all = [
            NamedItem::from_bucket("tenant".to_owned(), Vec::new(), cache()),
            NamedItem::from_bucket("operator".to_owned(), cache(), Vec::new()),
        ];
        assert_eq!(find_item(IdFormat::BUCKET, &all, "cache"), Ok(&all[1]));
        assert_eq!(find_item(IdFormat::BUCKET, &all[..1], "cache"), Ok(&all[0]));
        assert_eq!(all.map(|bucket| bucket.has_local_name("cache")), [true, false]);
    }
}
