//! Names of nodes in texts for people.
//!
//! Most texts are written where only IDs are known. So the names replace the IDs in finished texts.
//!
//! During a replacement, two nodes have one host name. A sentence then says "the old office" or
//! "the new office". A command has the ID instead, because the name would be refused, or would mean
//! the successor.

use std::collections::BTreeMap;

use mews_cluster::node::status::{NodeStatus, Status};

use crate::{api::GetClusterStatusResponse, value::shorten_id};

/// The names of nodes, by their short IDs. A node without a plain host name is missing.
#[derive(Clone, Debug, Default)]
pub struct NodeNames(BTreeMap<String, NodeName>);

#[derive(Clone, Debug)]
struct NodeName {
    in_sentence: String,
    in_command: String,
}

/// The stages in the life of a node, which tell a predecessor from its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Gone,
    Leaving,
    InUse,
    Joining,
}

struct KnownNode<'a> {
    id: String,
    hostname: Option<&'a str>,
    stage: Stage,
}

impl NodeNames {
    fn new<'a>(nodes: impl Iterator<Item = KnownNode<'a>>) -> Self {
        let mut namesakes: BTreeMap<&str, Vec<(String, Stage)>> = BTreeMap::new();
        for KnownNode { id, hostname, stage } in nodes {
            if let Some(hostname) = hostname.filter(|name| is_argument(name)) {
                namesakes.entry(hostname).or_default().push((shorten_id(&id), stage));
            }
        }
        let mut names = BTreeMap::new();
        for (hostname, nodes) in namesakes {
            for (id, stage) in &nodes {
                let others = nodes.iter().filter(|(other, _)| other != id);
                let others: Vec<Stage> = others.map(|(_, stage)| *stage).collect();
                names.insert(id.clone(), choose_name(hostname, id, *stage, &others));
            }
        }
        Self(names)
    }

    /// Uses the names that the daemon has chosen.
    pub fn from_answer(status: &GetClusterStatusResponse) -> Self {
        let present = status.nodes.iter();
        let present = present.map(|it| (&it.id, &it.hostname, &it.display_name, Stage::InUse));
        let gone = status.gone_nodes.iter();
        let gone = gone.map(|it| (&it.id, &it.hostname, &it.display_name, Stage::Gone));
        let all = present.chain(gone);
        let mut names = Self::new(all.clone().map(|(id, hostname, _, stage)| KnownNode {
            id: id.clone(),
            hostname: hostname.as_deref(),
            stage,
        }));
        for (id, _, chosen, _) in all {
            if let Some(name) = names.0.get_mut(&shorten_id(id)) {
                name.in_sentence.clone_from(chosen);
            }
        }
        names
    }

    pub fn from_status(status: &Status) -> Self {
        let present = status.nodes.iter().map(|node| (node, find_stage(status, node)));
        let gone = status.gone_nodes.iter().map(|node| (node, Stage::Gone));
        Self::new(present.chain(gone).map(|(node, stage)| KnownNode {
            id: node.id.to_string(),
            hostname: node.hostname.as_deref(),
            stage,
        }))
    }

    /// The name of a node within a sentence, or else its short ID. Commands may refuse that name.
    pub fn get(&self, id: &str) -> String {
        let id = shorten_id(id);
        self.0.get(&id).map_or(id, |name| name.in_sentence.clone())
    }

    /// Replaces full and short IDs. One in parentheses stays, because it follows its name.
    pub fn replace_ids(&self, text: &str) -> String {
        let mut named = String::with_capacity(text.len());
        let mut position = 0;
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let before = &text[..position];
            let ends_text = position + word.len() == text.len();
            position += piece.len();
            let mut name = None;
            if is_id(word) && !before.ends_with('(') {
                name = self.0.get(&shorten_id(word));
            }
            match name {
                None => named.push_str(word),
                Some(name) if ends_in_command(before) => named.push_str(&name.in_command),
                // A cell of a table is no sentence.
                Some(name) if ends_text && before.is_empty() => named.push_str(&name.in_sentence),
                Some(name) => append_name(&mut named, &name.in_sentence),
            }
            named.push_str(&piece[word.len()..]);
        }
        named
    }
}

fn find_stage(status: &Status, node: &NodeStatus) -> Stage {
    let lineage = &status.lineage;
    if lineage.role(node.id).is_some() {
        Stage::InUse
    } else if lineage.find_last_role(node.id).is_some() || lineage.is_gone(node.id) {
        Stage::Leaving
    } else {
        Stage::Joining
    }
}

/// `namesakes` are the stages of the other nodes with this host name.
fn choose_name(hostname: &str, id: &str, stage: Stage, namesakes: &[Stage]) -> NodeName {
    let present: Vec<Stage> = namesakes.iter().copied().filter(|it| *it != Stage::Gone).collect();
    // For commands, a gone node keeps its name only until another takes it.
    if namesakes.is_empty() || (present.is_empty() && stage != Stage::Gone) {
        return NodeName { in_sentence: hostname.to_owned(), in_command: hostname.to_owned() };
    }
    let in_sentence = match (stage, &present[..]) {
        (Stage::Gone, [_]) if namesakes.len() == 1 => format!("the old {hostname}"),
        (Stage::Gone, _) => format!("an earlier {hostname}"),
        (_, [other]) if stage < *other => format!("the old {hostname}"),
        (_, [other]) if stage > *other => format!("the new {hostname}"),
        // These machines only happen to have one name.
        _ => format!("{hostname} ({id})"),
    };
    NodeName { in_sentence, in_command: id.to_owned() }
}

/// Whether the end of a text is within backticks, or within a command that fills the rest of its
/// line.
fn ends_in_command(text: &str) -> bool {
    let last_part = text.rsplit(['`', '\n']).next().unwrap_or_default();
    text.matches('`').count() % 2 == 1 || last_part.split(' ').any(|word| word == "mews")
}

/// Whether a name is a phrase such as "the old office". A plain host name has no space.
fn has_article(name: &str) -> bool {
    name.starts_with("the ") || name.starts_with("an ")
}

/// Continues a text with a name. "Node the old office" would be no English.
fn append_name(text: &mut String, name: &str) {
    let last_word = text.strip_suffix(' ').and_then(|text| text.rsplit(is_separator).next());
    let follows_noun = last_word.is_some_and(|word| word.eq_ignore_ascii_case("node"));
    if has_article(name) && follows_noun {
        text.truncate(text.len() - "node ".len());
    }
    let begins_sentence =
        text.is_empty() || [". ", "? ", "\n"].iter().any(|end| text.ends_with(end));
    if begins_sentence {
        text.push_str(&capitalize_name(name));
    } else {
        text.push_str(name);
    }
}

/// A name at the beginning of a sentence. A host name keeps its case.
pub fn capitalize_name(name: &str) -> String {
    let mut name = name.to_owned();
    if has_article(&name) {
        name[..1].make_ascii_uppercase();
    }
    name
}

/// Whether a text has a word of the form of a node's ID.
pub fn contains_id(text: &str) -> bool {
    text.split(is_separator).any(is_id)
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric()
}

fn is_id(word: &str) -> bool {
    matches!(word.len(), 16 | 64) && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a name can stand in a suggested command as it is.
fn is_argument(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && name != "self"
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "aaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbb";
    const C: &str = "cccccccccccccccc";

    /// The nodes have the IDs `A`, `B` and `C`.
    fn build_names(nodes: &[(&str, Stage)]) -> NodeNames {
        NodeNames::new(nodes.iter().zip([A, B, C]).map(|((hostname, stage), id)| KnownNode {
            id: id.repeat(4),
            hostname: Some(hostname),
            stage: *stage,
        }))
    }

    #[test]
    fn only_plain_host_names_replace_ids() {
        let names = build_names(&["attic", "x; y", ""].map(|name| (name, Stage::InUse)));
        let full = A.repeat(4);
        assert_eq!(
            names.replace_ids(&format!("{full}: «{A}», attic ({A}), {A}a, node {A}")),
            format!("attic: «attic», attic ({A}), {A}a, node attic")
        );
        for id in [B, C, "dddddddddddddddd"] {
            assert_eq!(names.replace_ids(id), id);
            assert_eq!(names.get(id), id);
        }
    }

    #[test]
    fn namesakes_are_told_apart_by_their_age() {
        use Stage::{Gone, InUse, Joining, Leaving};
        let twins = [format!("office ({A})"), format!("office ({B})")];
        let cases: [(&[Stage], &[&str]); 6] = [
            (&[Gone], &["office"]),
            (&[Gone, InUse], &["the old office", "office"]),
            (&[Leaving, InUse], &["the old office", "the new office"]),
            (&[Joining, InUse], &["the new office", "the old office"]),
            (&[Gone, Leaving, InUse], &["an earlier office", "the old office", "the new office"]),
            (&[InUse, InUse], &[&twins[0], &twins[1]]),
        ];
        for (stages, expected) in cases {
            let names = build_names(&Vec::from_iter(stages.iter().map(|it| ("office", *it))));
            assert_eq!([A, B, C].map(|id| names.get(id))[..stages.len()], *expected, "{stages:?}");
        }
    }

    #[test]
    fn commands_get_the_id_unless_the_name_means_that_node() {
        let names = build_names(&[("office", Stage::Gone), ("office", Stage::InUse)]);
        for (text, expected) in [
            (
                format!("Upgrade {A}, or run `mews node remove {A}` at {B}."),
                format!("Upgrade the old office, or run `mews node remove {A}` at office."),
            ),
            (format!("mews node remove {A} --yes"), format!("mews node remove {A} --yes")),
            (
                format!("Run: mews repair --node {A}\n{A} is down"),
                format!("Run: mews repair --node {A}\nThe old office is down"),
            ),
            (format!("`--node {A}`, `--node {B}`"), format!("`--node {A}`, `--node office`")),
        ] {
            assert_eq!(names.replace_ids(&text), expected);
        }
    }

    #[test]
    fn names_with_an_article_fit_their_sentence() {
        let names = build_names(&[("office", Stage::Leaving), ("office", Stage::InUse)]);
        for (text, expected) in [
            (
                format!("{A} is leaving. {B} is up."),
                "The old office is leaving. The new office is up.",
            ),
            (format!("Node {A} waits for node {B}"), "The old office waits for the new office"),
            (A.to_owned(), "the old office"),
        ] {
            assert_eq!(names.replace_ids(&text), expected);
        }
    }
}
