//! The short help, with only the commands of an ordinary operator. `help all`, manual pages and
//! completions have the rest.

/// Names and summaries.
type Commands = &'static [(&'static str, &'static str)];

const TOP_COMMANDS: Commands = &[
    ("status", "Show whether your data is safe, and what to do if not"),
    ("fix", "Explain each problem and fix it interactively"),
    ("console", "Open the web console"),
    ("bucket", "Manage buckets, permissions and websites"),
    ("key", "Manage access keys"),
    ("node", "Invite, replace, remove, set, list or ban nodes"),
    ("backup", "Back up objects to a folder"),
    ("restore", "Restore objects from a backup"),
    ("undo", "Recover deleted objects"),
    ("alert", "Send alerts when something fails"),
    ("history", "Show who deleted or changed what"),
    ("trace", "Show recent requests and why any were refused"),
    ("settings", "List or change copies, undo, rates and hours"),
    ("import", "Migrate from Garage, MinIO or S3"),
];

const NODE_COMMANDS: Commands = &[
    ("invite", "Print the join command for a new machine"),
    ("replace", "Replace a running or destroyed node with a new machine"),
    ("remove", "Remove a running or destroyed node"),
    ("set", "Change a node's zone or capacity"),
    ("list", "List the nodes"),
    ("ban", "Lock out a stolen node"),
];

/// The commands that the help shows below this one; `None` if it shows all.
pub fn list_visible(names: &[&str]) -> Option<Commands> {
    match names {
        [] => Some(TOP_COMMANDS),
        ["node"] => Some(NODE_COMMANDS),
        _ => None,
    }
}

/// Replaces the list of commands in a help text of `argh`.
pub fn shorten(help: String, program: &str, names: &[&str]) -> String {
    const HEADING: &str = "\nCommands:\n";
    let Some((visible, (before, rest))) = list_visible(names).zip(help.split_once(HEADING)) else {
        return help;
    };
    let after = rest.find("\n\n").map_or("", |end| &rest[end + 1..]);
    let lines: Vec<String> =
        visible.iter().map(|(name, summary)| format!("  {name:18}{summary}\n")).collect();
    let command = [&[program], names].concat().join(" ");
    let hint = format!("`{command} help all` lists all commands.");
    format!("{before}{HEADING}{}\n{hint}\n{after}", lines.concat())
}
