//! Generates the manual page of a command.

use argh::{CommandInfoWithArgs, FlagInfo, FlagInfoKind, Optionality};

use crate::words::global_flags;

/// The page of a command, with the macros of man(7).
pub fn format_page(
    names: &[&str],
    command: &CommandInfoWithArgs,
    top: &CommandInfoWithArgs,
) -> String {
    let line = [&["mews"], names].concat();
    let title = line.join("-");
    let line = line.join(" ");
    let summary = command.description.split_once(". ").map_or(command.description, |(one, _)| one);
    let mut out = format!(
        ".TH {} 1 \"\" \"mews {}\" \"Mews\"\n.SH NAME\n{} \\- {}\n",
        escape_word(&title.to_uppercase()),
        env!("CARGO_PKG_VERSION"),
        escape_word(&title),
        escape_lines(summary.trim_end_matches('.')),
    );
    out += &format!(".SH SYNOPSIS\n.B {}\n{}", escape_word(&line), format_synopsis(command));
    out += &format!(".SH DESCRIPTION\n{}\n", escape_lines(command.description));
    for positional in command.positionals.iter().filter(|positional| !positional.hidden) {
        let name = escape_word(positional.name);
        out += &format!(".TP\n.I {name}\n{}\n", escape_lines(positional.description));
    }
    out += &format_options("OPTIONS", command.flags.iter());
    if !names.is_empty() {
        out += &format_options("GLOBAL OPTIONS", global_flags(top, command));
    }
    if !command.commands.is_empty() {
        out += ".SH COMMANDS\n";
        for sub in &command.commands {
            let page = escape_word(&format!("{title}-{}", sub.name));
            out += &format!(".TP\n.BR {page} (1)\n{}\n", escape_lines(sub.command.description));
        }
    }
    if !command.examples.is_empty() {
        out += ".SH EXAMPLES\n";
        for example in command.examples {
            out += &format!(".PP\n.nf\n{}\n.fi\n", escape_lines(&expand_example(example, &line)));
        }
    }
    if !command.notes.is_empty() {
        out += ".SH NOTES\n";
        for note in command.notes {
            out += &format!(".PP\n{}\n", escape_lines(&expand_example(note, &line)));
        }
    }
    let codes = if command.error_codes.is_empty() { top.error_codes } else { command.error_codes };
    out += ".SH EXIT STATUS\n";
    for code in codes {
        out += &format!(".TP\n.B {}\n{}\n", code.code, escape_lines(code.description));
    }
    out
}

fn format_synopsis(command: &CommandInfoWithArgs) -> String {
    let mut out = String::new();
    for flag in command.flags.iter().filter(|flag| !flag.hidden && flag.long != "--help") {
        let flag_text = format_flag(flag);
        out += &match flag.optionality {
            Optionality::Required => format!("{flag_text}\n"),
            Optionality::Optional => format!("[{flag_text}]\n"),
            Optionality::Repeating | Optionality::Greedy => format!("[{flag_text}]...\n"),
        };
    }
    for positional in command.positionals.iter().filter(|positional| !positional.hidden) {
        let name = format!("\\fI{}\\fR", escape_word(positional.name));
        out += &match positional.optionality {
            Optionality::Required => format!("{name}\n"),
            Optionality::Optional => format!("[{name}]\n"),
            Optionality::Repeating | Optionality::Greedy => format!("[{name}...]\n"),
        };
    }
    if !command.commands.is_empty() {
        out += "\\fIcommand\\fR ...\n";
    }
    out
}

/// The long name of an option, and its value.
fn format_flag(flag: &FlagInfo<'_>) -> String {
    let name = format!("\\fB{}\\fR", escape_word(flag.long));
    let FlagInfoKind::Option { arg_name } = flag.kind else { return name };
    format!("{name} \\fI{}\\fR", escape_word(arg_name))
}

fn format_options<'a>(heading: &str, flags: impl Iterator<Item = &'a FlagInfo<'static>>) -> String {
    let item = |flag: &FlagInfo<'_>| {
        let short = flag.short.map_or_default(|short| format!("\\fB\\-{short}\\fR, "));
        format!(".TP\n{short}{}\n{}\n", format_flag(flag), escape_lines(flag.description))
    };
    let items: String = flags.filter(|flag| !flag.hidden).map(item).collect();
    if items.is_empty() { items } else { format!(".SH {heading}\n{items}") }
}

/// An example as `--help` shows it. `argh` treats examples as format strings.
fn expand_example(text: &str, line: &str) -> String {
    text.replace("{command_name}", line).replace("{{", "{").replace("}}", "}")
}

/// Escapes a word for roff.
fn escape_word(word: &str) -> String {
    word.replace('\\', "\\e").replace('-', "\\-")
}

/// Escapes lines for roff: one that begins with a full stop or a quotation mark would be a command.
fn escape_lines(lines: &str) -> String {
    let line = |line: &str| {
        let guard = if line.starts_with(['.', '\'']) { "\\&" } else { "" };
        format!("{guard}{}", escape_word(line))
    };
    lines.lines().map(line).collect::<Vec<_>>().join("\n")
}
