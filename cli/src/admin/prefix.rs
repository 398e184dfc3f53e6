//! Recognises a key prefix that was probably meant as a path, a URL or a pattern. Keys can begin
//! like these, so no command refuses such a prefix.

use mews_base::shell;

use crate::terminal;

/// The prefix without a scheme, a leading slash and the bucket's name, up to its first wildcard.
pub fn simplify_prefix<'a>(bucket: &str, prefix: &'a str) -> &'a str {
    let path = prefix.trim_prefix("s3://");
    let path = path.trim_start_matches("./").trim_start_matches('/');
    let key = path.trim_prefix(&format!("{bucket}/"));
    key.split('*').next().unwrap_or_default()
}

pub fn warn_of_odd_prefixes<'a>(bucket: &str, prefixes: impl IntoIterator<Item = &'a String>) {
    for warning in prefixes.into_iter().filter_map(|prefix| describe_odd_prefix(bucket, prefix)) {
        terminal::print_warning(&terminal::escape(&warning));
    }
}

fn describe_odd_prefix(bucket: &str, prefix: &str) -> Option<String> {
    let plain = simplify_prefix(bucket, prefix);
    if plain == prefix {
        let warning = format!("{prefix} is taken as one prefix, with its comma");
        return prefix.contains(',').then_some(warning);
    }
    let warning = format!(
        "the prefix {prefix} is taken literally: it needs no bucket name, leading slash or wildcard"
    );
    // `logs/` would delete or publish more than `logs/*.tmp` was meant to.
    if plain.is_empty() || prefix.trim_end_matches('*').contains('*') {
        return Some(warning);
    }
    Some(format!("{warning}. Did you mean {}?", shell::quote(plain)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_prefix_gets_a_suggestion_unless_that_covers_more() {
        for prefix in ["files/logs/", "s3://files/logs/", "./logs/", "/logs/", "logs/*"] {
            let warning = describe_odd_prefix("files", prefix).expect(prefix);
            assert!(warning.ends_with("Did you mean logs/?"), "{warning}");
        }
        for prefix in ["*.log", "logs/*.tmp", "/", "files/"] {
            assert!(describe_odd_prefix("files", prefix).expect(prefix).ends_with("wildcard"));
        }
        assert!(describe_odd_prefix("files", "a/, b/").unwrap().contains("as one prefix"));
        for prefix in ["logs/", "files-2/", ".cache/", ""] {
            assert_eq!(describe_odd_prefix("files", prefix), None);
        }
    }
}
