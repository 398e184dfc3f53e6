//! Confirmation of destructive commands.

use std::io::{IsTerminal, stdin};

use super::Failure;
use crate::terminal;

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// Succeeds if `yes` is set, or if the user confirms at a terminal. `effect` is a sentence without its full stop.
pub fn require_confirmation(yes: bool, effect: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !can_ask() {
        return Err(Failure::Unconfirmed(format!("{effect}; add --yes to confirm")));
    }
    terminal::print_question(&format!("{effect}. Continue? [y/N] "));
    let mut answer = String::new();
    let read = stdin().read_line(&mut answer);
    if read.is_ok() && is_yes(&answer) {
        return Ok(());
    }
    Err(Failure::Failed("aborted; nothing was changed".to_owned()))
}

/// Asks at a terminal, and only warns elsewhere: scripts of earlier releases have no flag for this.
pub fn confirm_or_warn(effect: &str) -> Result<(), Failure> {
    if can_ask() {
        return require_confirmation(false, effect);
    }
    terminal::print_warning(effect);
    Ok(())
}

fn can_ask() -> bool {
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
