//! Confirmation of destructive commands.

use std::io::{IsTerminal, stdin};

use super::Failure;
use crate::terminal;

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// Succeeds if `yes` is set, or if the user confirms at a terminal. `effect` is a sentence without
/// its full stop.
pub fn require_confirmation(yes: bool, effect: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !can_ask() {
        return Err(Failure::Unconfirmed(format!("{effect}; add --yes to confirm")));
    }
    if ask_yes_or_no(&format!("{effect}. Continue?")) { Ok(()) } else { Err(abort()) }
}

pub(super) fn abort() -> Failure {
    Failure::failed("aborted; nothing was changed")
}

pub fn ask_yes_or_no(question: &str) -> bool {
    ask_for_line(&format!("{question} [y/N] ")).is_some_and(|answer| is_yes(&answer))
}

/// The answer at a terminal; `None` if it is empty, or the input has ended.
pub(super) fn ask_for_line(question: &str) -> Option<String> {
    terminal::print_question(question);
    let mut answer = String::new();
    stdin().read_line(&mut answer).ok()?;
    Some(answer.trim().to_owned()).filter(|answer| !answer.is_empty())
}

pub fn can_ask() -> bool {
    stdin().is_terminal() && terminal::is_interactive()
}

#[cfg(test)]
mod tests {
    use super::is_yes;

    #[test]
    fn only_y_or_yes_confirms() {
        for yes in ["y\n", "Y", "yes\n", "YES"] {
            assert!(is_yes(yes), "{yes}");
        }
        for no in ["", "\n", "n", "no", "yess", "sure"] {
            assert!(!is_yes(no), "{no}");
        }
    }
}
