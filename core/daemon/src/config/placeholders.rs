//! Finds values that people expect a shell or a template to expand. The configuration takes them
//! literally.

/// Whether a text is a variable, a command or a template as a whole. A random secret may contain
/// any of their characters.
pub(super) fn is_placeholder(text: &str) -> bool {
    let is_between = |(start, end): (&str, &str)| text.starts_with(start) && text.ends_with(end);
    let is_name = |name: &str| {
        let is_letter =
            |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
        !name.is_empty() && name.bytes().all(is_letter)
    };
    let name = text.strip_prefix('$').or_else(|| text.strip_circumfix('%', '%'));
    [("${", "}"), ("$(", ")"), ("{{", "}}")].into_iter().any(is_between)
        || name.is_some_and(is_name)
}

/// The warning for a non-secret value with an unexpanded `~` or variable.
pub(super) fn find_mistake(text: &str) -> Option<&'static str> {
    if text.starts_with('~') {
        return Some("`~` is not expanded; write the full path");
    }
    let mut words = text.split(['/', ':', '@']);
    let has_variable = text.contains("${") || words.any(is_placeholder);
    has_variable.then_some("variables are not expanded; write the value itself")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_templates_are_placeholders_and_random_secrets_are_not() {
        for text in
            ["${TOKEN}", "${TOKEN:-x}", "$MEWS_ADMIN_TOKEN", "$(cat token)", "{{token}}", "%TOKEN%"]
        {
            assert!(is_placeholder(text), "{text}");
        }
        for text in ["$2b$12$R9h/cIPz0gi.URNNX3kh2O", "a${b}c", "$", "%%", "6f8a1c0e5b7d9324"] {
            assert!(!is_placeholder(text), "{text}");
        }
    }

    #[test]
    fn paths_and_addresses_with_variables_are_mistakes() {
        for text in ["~/mews", "~", "$HOME/mews", "/srv/${USER}x/data", "$HOST:3901"] {
            assert!(find_mistake(text).is_some(), "{text}");
        }
        for text in ["/srv/mews~old", "/mnt/disk$/data", "./data", "[::1]:3901"] {
            assert_eq!(find_mistake(text), None, "{text}");
        }
    }
}
