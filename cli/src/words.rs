//! Preprocesses command-line arguments for `argh`.

use argh::{ArgsInfo, CommandInfoWithArgs, EarlyExit, FlagInfo, FromArgs};
use mews_base::spelling;
use mews_daemon::args::values::{check_values, find_flag, takes_value};

use crate::{command::TopLevel, help};

/// Habits from other programs, and the commands that they stand for.
const SYNONYMS: [(&str, &str); 3] = [("ls", "list"), ("rm", "delete"), ("rm", "remove")];

/// The command that a command line selects, and the state after its last word.
pub struct CommandPath<'a> {
    /// The names of the commands, without the program's.
    pub names: Vec<&'a str>,
    /// The index of the word that has selected each of them.
    positions: Vec<usize>,
    /// The last of these commands.
    pub command: &'a CommandInfoWithArgs,
    /// The number of positional arguments after it.
    pub positionals: usize,
    /// The option that expects a value next.
    pub pending_option: Option<&'a FlagInfo<'static>>,
    /// An unknown word where a subcommand was expected.
    pub unknown_command: Option<String>,
}

/// Parses a command line. `Err` contains a text to print, and whether the user has requested it.
pub fn parse_args(program: &str, given: Vec<String>) -> Result<TopLevel, EarlyExit> {
    let top = TopLevel::get_args_info();
    let mut words = split_assignments(given.clone());
    // `help` may also precede its command.
    let topic: Vec<String> = words.iter().filter(|word| !is_help(word)).cloned().collect();
    let topic = resolve_command(&top, &topic);
    let shows_all =
        topic.unknown_command.as_deref() == Some("all") && words.iter().any(|word| is_help(word));
    if shows_all {
        words = topic.names.iter().chain(&["--help"]).map(|word| (*word).to_owned()).collect();
    }
    let path = resolve_command(&top, &words);
    if let Some(word) = &path.unknown_command {
        return Err(EarlyExit::from(unknown_command_error(program, &path, word)));
    }
    // This check needs the words as they were given, because `split_assignments` makes
    // `--prefix=--diff` look like `--prefix --diff`.
    check_values(&given, path.command.flags, top.flags)?;
    for (name, at) in path.names.iter().zip(&path.positions) {
        words[*at] = (*name).to_owned();
    }
    let ordered = move_globals_first(&top, path.command, &words);
    let ordered: Vec<&str> = ordered.iter().map(String::as_str).collect();
    let asks_help = ordered.iter().any(|word| matches!(*word, "--help" | "help"));
    let lacks_command = !takes_positionals(path.command) && !path.names.is_empty();
    if lacks_command && !asks_help {
        return Err(EarlyExit::from(list_subcommands(program, &path)));
    }
    TopLevel::from_args(&[program], &ordered).map_err(|exit| match exit.status {
        Ok(()) => {
            let text = match shows_all {
                true => exit.output,
                false => help::shorten(exit.output, program, &topic.names),
            };
            let is_final = topic.command.commands.is_empty();
            let text = if is_final { text.replace("--help, help", "--help      ") } else { text };
            EarlyExit { output: text + &global_options_help(&top, &path), status: Ok(()) }
        }
        Err(()) => exit,
    })
}

/// The text of `mews --help`.
pub fn format_help(program: &str) -> String {
    parse_args(program, vec!["--help".to_owned()]).err().map_or_default(|exit| exit.output)
}

fn is_help(word: &str) -> bool {
    matches!(word, "help" | "--help" | "-h")
}

/// Splits `--name=value` into two words, as GNU programs do.
fn split_assignments(words: Vec<String>) -> Vec<String> {
    let mut ended = false;
    let mut separated = Vec::new();
    for word in words {
        ended |= word == "--";
        match word.split_once('=').filter(|_| !ended && word.starts_with("--")) {
            Some((name, value)) => separated.extend([name.to_owned(), value.to_owned()]),
            None => separated.push(word),
        }
    }
    separated
}

/// Whether a word that is no subcommand may follow, as in `mews backup DIR`.
fn takes_positionals(command: &CommandInfoWithArgs) -> bool {
    command.commands.is_empty() || !command.positionals.is_empty()
}

/// Follows a command line through its subcommands.
pub fn resolve_command<'a>(top: &'a CommandInfoWithArgs, words: &[String]) -> CommandPath<'a> {
    let mut path = CommandPath {
        names: Vec::new(),
        positions: Vec::new(),
        command: top,
        positionals: 0,
        pending_option: None,
        unknown_command: None,
    };
    let mut ended = false;
    for (at, word) in words.iter().enumerate() {
        if path.pending_option.take().is_some() {
            continue;
        }
        if !ended && word.len() > 1 && word.starts_with('-') {
            ended = word == "--";
            let known = find_flag(path.command.flags, word).or_else(|| find_flag(top.flags, word));
            path.pending_option = known.filter(|flag| takes_value(flag));
            continue;
        }
        let is_meant = |name: &str| name == word || SYNONYMS.contains(&(word.as_str(), name));
        match path.command.commands.iter().find(|command| is_meant(command.name)) {
            Some(found) => {
                path.positions.push(at);
                path.names.push(found.name);
                path.command = &found.command;
            }
            None if takes_positionals(path.command) => path.positionals += 1,
            None if word == "help" => return path,
            None => {
                path.unknown_command = Some(word.clone());
                return path;
            }
        }
    }
    path
}

fn format_command(program: &str, path: &CommandPath<'_>) -> String {
    [&[program], &path.names[..]].concat().join(" ")
}

fn unknown_command_error(program: &str, path: &CommandPath<'_>, word: &str) -> String {
    let line = format_command(program, path);
    if path.names.is_empty() && SYNONYMS.iter().any(|(synonym, _)| *synonym == word) {
        return format!(
            "unknown command `{line} {word}`; did you mean `{line} bucket {word}`? For objects, \
             use an S3 client"
        );
    }
    let names = path.command.commands.iter().map(|command| command.name);
    match spelling::find_suggestion(names, word) {
        Some(name) => format!("unknown command `{line} {word}`; did you mean `{line} {name}`?"),
        None => format!("unknown command `{line} {word}`; {}", list_subcommands(program, path)),
    }
}

fn list_subcommands(program: &str, path: &CommandPath<'_>) -> String {
    let line = format_command(program, path);
    if let Some(visible) = help::list_visible(&path.names) {
        let names: Vec<&str> = visible.iter().map(|(name, _)| *name).collect();
        return format!("commands of `{line}`: {}; `{line} help all` has more", names.join(", "));
    }
    let names: Vec<&str> = path.command.commands.iter().map(|command| command.name).collect();
    format!("commands of `{line}`: {}", names.join(", "))
}

/// The global options, except for those that the command defines itself.
pub fn global_flags<'a>(
    top: &'a CommandInfoWithArgs,
    command: &'a CommandInfoWithArgs,
) -> impl Iterator<Item = &'a FlagInfo<'static>> {
    let own = move |long: &str| command.flags.iter().any(|flag| flag.long == long);
    let here = move |flag: &&FlagInfo<'_>| flag.long != "--version" && !own(flag.long);
    top.flags.iter().filter(here)
}

fn global_options_help(top: &CommandInfoWithArgs, path: &CommandPath<'_>) -> String {
    let names: Vec<&str> = global_flags(top, path.command).map(|flag| flag.long).collect();
    if path.names.is_empty() || names.is_empty() {
        return String::new();
    }
    format!("\nGlobal options (see `mews --help`): {}\n", names.join(", "))
}

/// Whether no subcommand can follow these words, so that `help` is a name like any other.
fn expects_argument(top: &CommandInfoWithArgs, words: &[String]) -> bool {
    let path = resolve_command(top, words);
    path.command.commands.is_empty() || path.positionals > 0
}

/// Moves global options to the front, where `argh` expects them, because people write them
/// anywhere. Arguments that `argh` would take for an option, a lone `-` and `help`, go to the end
/// after a `--`.
fn move_globals_first(
    top: &CommandInfoWithArgs,
    command: &CommandInfoWithArgs,
    words: &[String],
) -> Vec<String> {
    let global = |word: &String| global_flags(top, command).find(|flag| flag.long == word);
    let mut front = Vec::new();
    let mut rest = Vec::new();
    let mut last = Vec::new();
    let is_argument = |word: &str, remaining: usize| {
        word == "-"
            || (word == "help" && expects_argument(top, &words[..words.len() - remaining - 1]))
    };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            last.extend(words.by_ref().cloned());
        } else if let Some(flag) = global(word) {
            front.push(word.clone());
            if takes_value(flag) {
                front.extend(words.next().cloned());
            }
        } else if word == "-h" {
            rest.push("--help".to_owned());
        } else if is_argument(word, words.len()) || (!last.is_empty() && !word.starts_with('-')) {
            last.push(word.clone());
        } else {
            rest.push(word.clone());
            // The value of an option is no option.
            if find_flag(command.flags, word).is_some_and(takes_value) {
                rest.extend(words.next().cloned());
            }
        }
    }
    front.extend(rest);
    if !last.is_empty() {
        front.push("--".to_owned());
        front.extend(last);
    }
    front
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<TopLevel, EarlyExit> {
        parse_args("mews", line.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn global_options_are_accepted_in_any_position() {
        for line in [
            "--json --admin http://h:1 status",
            "status --json --admin http://h:1",
            "status --admin=http://h:1 --json",
        ] {
            let top = parse_line(line).expect(line);
            assert!(top.json && top.admin.as_deref() == Some("http://h:1"), "{line}");
        }
        let top = parse_line("bench put --json --dir d").expect("bench has its own");
        assert!(!top.json && top.dir.is_none());
        let top = parse_line("json-api ConnectClusterNodes -- --json").expect("it ended");
        assert!(!top.json);
        let top =
            parse_line("layout assign n --zone --json --gateway").expect("a zone of that name");
        assert!(!top.json);
    }

    #[test]
    fn lone_hyphen_is_a_positional_argument() {
        for line in [
            "json-api ListWorkers - --node self --json",
            "json-api ListWorkers --node self -",
            "json-api --node self -- ListWorkers -",
        ] {
            let command = parse_line(line).expect(line).command;
            let Some(crate::command::Command::JsonApi(args)) = command else { panic!("{line}") };
            let words = (args.call.as_str(), args.body.as_deref(), args.node.as_deref());
            assert_eq!(words, ("ListWorkers", Some("-"), Some("self")), "{line}");
        }
    }

    #[test]
    fn mistyped_command_gets_a_suggestion() {
        for (line, says) in [
            ("lyout show", "did you mean `mews layout`?"),
            ("layout shw", "unknown command `mews layout shw`; did you mean `mews layout show`?"),
            ("worker frobnicate", "commands of `mews worker`: list"),
            ("layout", "commands of `mews layout`: show, assign"),
            ("layout show --frob", "--frob"),
        ] {
            let exit = parse_line(line).expect_err(line);
            assert!(exit.status.is_err() && exit.output.contains(says), "{}", exit.output);
        }
    }

    #[test]
    fn subcommand_help_lists_global_options() {
        for line in ["layout assign --help", "layout --help", "layout help"] {
            let exit = parse_line(line).expect_err(line);
            assert!(
                exit.status.is_ok() && exit.output.contains("--admin, --token"),
                "{}",
                exit.output
            );
        }
        let exit = parse_line("bench --help").expect_err("help");
        assert!(exit.output.ends_with("--admin, --token, --config\n"), "{}", exit.output);
    }

    #[test]
    fn short_options_print_the_help_and_the_version() {
        for command in ["", "bucket ", "bucket create photos "] {
            let short = parse_line(&format!("{command}-h")).expect_err("help");
            assert!(short.status.is_ok(), "{}", short.output);
            assert_eq!(short, parse_line(&format!("{command}--help")).expect_err("help"));
        }
        assert!(parse_line("-V").expect("valid").version);
        assert_eq!(parse_line("status --token -h").expect("a value").token.as_deref(), Some("-h"));
    }

    #[test]
    fn ls_and_rm_stand_for_list_and_delete() {
        let parse = |line| format!("{:?}", parse_line(line).expect(line));
        assert_eq!(parse("--dir ls bucket ls"), parse("--dir ls bucket list"));
        assert_eq!(parse("key rm rm --yes"), parse("key delete rm --yes"));
        assert_eq!(parse("layout rm attic"), parse("layout remove attic"));
        let hint = parse_line("ls").expect_err("no command").output;
        assert!(hint.contains("did you mean `mews bucket ls`?"), "{hint}");
    }

    #[test]
    fn no_option_takes_a_flag_of_its_command_unless_it_is_assigned() {
        let top = TopLevel::get_args_info();
        let mut commands = vec![(String::new(), &top)];
        while let Some((names, command)) = commands.pop() {
            let children = command.commands.iter();
            commands.extend(children.map(|it| (format!("{names}{} ", it.name), &it.command)));
            let options = command.flags.iter().chain(top.flags).filter(|flag| takes_value(flag));
            for (option, flag) in options.flat_map(|it| command.flags.iter().map(move |f| (it, f)))
            {
                let line = format!("{names}{} {}", option.long, flag.long);
                let exit = parse_line(&line).expect_err(&line);
                assert!(exit.output.contains("followed by the option"), "{line}: {}", exit.output);
            }
        }
        let command = parse_line("restore d --prefix=--diff --exclude --x").expect("valid").command;
        let Some(crate::command::Command::Restore(args)) = command else { panic!("{command:?}") };
        assert_eq!((args.prefix.as_deref(), args.diff), (Some("--diff"), false));
        assert!(parse_line("restore d --prefix=").expect_err("empty").output.contains("is empty"));
    }

    #[test]
    fn help_after_a_final_command_is_an_argument() {
        for line in ["key create help", "key rename app help", "key rename help app --json"] {
            let parsed = format!("{:?}", parse_line(line).expect(line));
            assert!(parsed.contains("\"help\""), "{parsed}");
        }
        for line in ["status help", "backup usb help"] {
            assert!(parse_line(line).expect_err(line).status.is_err(), "{line}");
        }
        for line in ["help key create", "key help create", "backup help", "backup help verify"] {
            assert!(parse_line(line).expect_err(line).status.is_ok(), "{line}");
        }
    }
}
