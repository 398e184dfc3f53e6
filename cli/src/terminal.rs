//! The only place where `mews` prints. Names, keys and metadata come from users, and a terminal
//! obeys the control characters in them.

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use mews_base::text::replace_controls;
pub use mews_base::text::{escape_json, is_control};
use rustix::termios::tcgetwinsize;

/// A text as a part of one line.
pub fn escape(text: &str) -> String {
    replace_controls(text, |c| c.escape_default().to_string())
}

/// Like [`escape`], but keeps the line breaks and tabs of the program's own texts.
pub fn escape_lines(text: &str) -> String {
    replace_controls(text, |c| match c {
        '\n' | '\t' => c.to_string(),
        _ => c.escape_default().to_string(),
    })
}

/// Writes a [page](crate::page::Page::render) or a [document](escape_json) to stdout.
pub fn print_escaped(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush())
}

/// Writes lines to stdout.
pub fn print_lines(text: &str) -> io::Result<()> {
    print_escaped(&escape_lines(text))
}

/// Writes a document to stdout.
pub fn print_json(document: &impl serde::Serialize) -> io::Result<()> {
    print_escaped(&escape_json(&(serde_json::to_string_pretty(document)? + "\n")))
}

/// Writes a message to stderr. Its further lines are indented, so that none can pass for a message
/// of its own.
pub fn print_message(text: &str) {
    write_stderr(&format!("{}\n", escape_lines(text.trim_end()).replace('\n', "\n  ")));
}

pub fn print_warning(text: &str) {
    print_message(&format!("mews: warning: {text}"));
}

/// Writes a page to stderr, where it does not mix with the result.
pub fn print_to_stderr(page: &crate::page::Page) {
    write_stderr(&page.render(crate::page::Screen::default()));
}

/// Writes a question to stderr, and leaves the cursor behind it.
pub fn print_question(text: &str) {
    write_stderr(&escape(text));
}

/// Writes a line to stderr. On a terminal, the next one replaces it.
pub fn replace_status_line(line: &str) {
    let line = escape(line);
    if !is_interactive() {
        return write_stderr(&format!("{line}\n"));
    }
    // Only the last row of a wrapped line would be replaced.
    let columns = tcgetwinsize(io::stderr()).ok().and_then(|size| size.ws_col.checked_sub(1));
    let line: String = line.chars().take(columns.map_or(usize::MAX, usize::from)).collect();
    write_stderr(&format!("\r\x1b[K{line}"));
}

/// A line of progress that is written only now and then.
pub struct StatusLine {
    interval: Duration,
    last_print: Cell<Instant>,
}

impl StatusLine {
    pub fn new() -> Self {
        let interval = Duration::from_millis(if is_interactive() { 250 } else { 10_000 });
        Self { interval, last_print: Cell::new(Instant::now()) }
    }

    pub fn next_print(&self) -> Instant {
        self.last_print.get() + self.interval
    }

    pub fn update(&self, format_line: impl FnOnce() -> String) {
        if Instant::now() >= self.next_print() {
            self.last_print.set(Instant::now());
            replace_status_line(&format_line());
        }
    }
}

pub fn clear_status_line() {
    if is_interactive() {
        write_stderr("\r\x1b[K");
    }
}

/// Whether stderr is a terminal.
pub fn is_interactive() -> bool {
    io::stderr().is_terminal()
}

fn write_stderr(text: &str) {
    // There is no other place to report that.
    let _unreported = io::stderr().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOSTILE: &str = "é\x1b[2J\n\u{9b}\u{202e}\x7f";

    #[test]
    fn control_characters_are_shown_as_text() {
        assert_eq!(escape(HOSTILE), "é\\u{1b}[2J\\n\\u{9b}\\u{202e}\\u{7f}");
        assert_eq!(escape_lines("a\tb\r\n"), "a\tb\\r\n");
    }

    #[test]
    fn json_keeps_its_values_and_has_no_control_characters() {
        let text = escape_json(&json!(HOSTILE).to_string());
        assert!(!text.trim_end().contains(is_control), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), HOSTILE);
    }
}
