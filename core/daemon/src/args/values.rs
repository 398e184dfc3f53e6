//! Refuses the words that an unset variable leaves in a script, for `mews` and `mewsd`.
//!
//! With quotes, the variable becomes an empty word, and `--prefix ""` would select a whole bucket.
//! Without quotes it vanishes, and `--exclude --diff` would take `--diff` for a pattern.

use argh::{FlagInfo, FlagInfoKind};

/// Finds an option by its long or short form.
pub fn find_flag<'a>(flags: &'a [FlagInfo<'static>], word: &str) -> Option<&'a FlagInfo<'static>> {
    let is_short = |flag: &FlagInfo<'_>| flag.short.is_some_and(|it| word == format!("-{it}"));
    flags.iter().find(|flag| flag.long == word || is_short(flag))
}

pub fn takes_value(flag: &FlagInfo<'_>) -> bool {
    matches!(flag.kind, FlagInfoKind::Option { .. })
}

/// Fails with the reason for a usage error. `own` are the options of the selected command, and
/// `global` those of the program.
pub fn check_values(
    words: &[String],
    own: &[FlagInfo<'static>],
    global: &[FlagInfo<'static>],
) -> Result<(), String> {
    let mut words = words.iter();
    let mut have_options_ended = false;
    while let Some(word) = words.next() {
        if word.is_empty() {
            return Err("an argument is empty; give it a value".to_owned());
        }
        have_options_ended |= word == "--";
        let (name, assigned) = split_assignment(word);
        let own_option = find_flag(own, name);
        let option = own_option.or_else(|| find_flag(global, name));
        if have_options_ended || !option.is_some_and(takes_value) {
            continue;
        }
        let Some(value) = assigned.or_else(|| words.next().map(String::as_str)) else { continue };
        if value.is_empty() {
            return Err(format!("{name} is empty; give it a value"));
        }
        // Secrets and object keys may begin with hyphens, so only known options are refused.
        let (next, _) = split_assignment(value);
        let is_option = find_flag(own, next).is_some()
            || (own_option.is_none() && find_flag(global, next).is_some());
        if assigned.is_none() && is_option {
            return Err(format!("{name} is followed by the option {next}; give it a value"));
        }
    }
    Ok(())
}

fn split_assignment(word: &str) -> (&str, Option<&str>) {
    word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)))
}
