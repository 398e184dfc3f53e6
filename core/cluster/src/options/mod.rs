//! The options of the store, which all nodes should have alike: what a node tells of them, and
//! their differences.

mod table;

use std::collections::BTreeMap;

use mews_base::id::NodeId;
use serde::{Deserialize, Serialize};
pub use table::{OPTIONS, ReadValue, Scope, Sharing, ValueType};

use crate::{
    node::status::Status,
    problem::{Problem, Subject, code, format_ids, join_some},
    view::Config,
};

/// The characters of a value that a message quotes.
const QUOTED_MAX: usize = 200;

/// The options that nodes tell each other.
pub fn list_compared() -> impl Iterator<Item = (&'static str, Sharing, ReadValue)> {
    OPTIONS.iter().filter_map(|(name, scope)| match *scope {
        Scope::Store(
            sharing @ (Sharing::Copied(_, read) | Sharing::Named(read) | Sharing::NamedIfSet(read)),
        ) => Some((*name, sharing, read)),
        Scope::Store(Sharing::Private | Sharing::ByCluster) | Scope::Machine => None,
    })
}

/// A node's values of those options, by name. Defaults are left out, and a later release may have
/// further names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoreOptions(pub BTreeMap<String, String>);

impl StoreOptions {
    pub fn from_config(config: &Config) -> Self {
        let defaults = Config::default();
        let values = list_compared().filter_map(|(name, _, read)| {
            let value = read(config).filter(|value| Some(value) != read(&defaults).as_ref())?;
            Some((name.to_owned(), value))
        });
        Self(values.collect())
    }

    /// `None` for the default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// It is 0 only if all options have their defaults.
    pub fn compute_digest(&self) -> u32 {
        if self.0.is_empty() {
            return 0;
        }
        let hash = blake3::hash(format!("{:?}", self.0).as_bytes());
        let [a, b, c, d, ..] = *hash.as_bytes();
        u32::from_le_bytes([a, b, c, d]).max(1)
    }
}

/// A value in a message, where `None` is the default. It may come from another node.
pub fn describe_value(name: &str, value: Option<&str>) -> String {
    if let Some(value) = value {
        return clean_text(value);
    }
    let option = list_compared().find(|(known, ..)| *known == name);
    let default = option.and_then(|(_, _, read)| read(&Config::default()));
    default.unwrap_or_else(|| "not set".to_owned())
}

/// Another node's text on one line. The console offers text in backticks as a command to copy.
pub fn clean_text(text: &str) -> String {
    let clean = |c: char| if c.is_control() || c == '`' { '?' } else { c };
    text.chars().take(QUOTED_MAX).map(clean).collect()
}

/// For each option, its value at each node. `None` is the default.
pub type Differences = BTreeMap<String, BTreeMap<NodeId, Option<String>>>;

impl Status {
    /// The options in which connected nodes differ, unless the operator has accepted the value of
    /// each node.
    pub fn find_differences(&self) -> Differences {
        let nodes = self.nodes.iter().filter(|node| node.up && !self.is_locked_out(node.id));
        let told: Vec<_> =
            nodes.filter_map(|node| Some((node.id, node.options.as_ref()?))).collect();
        let mut differences = Differences::new();
        for (name, sharing, _) in list_compared() {
            let is_optional = matches!(sharing, Sharing::NamedIfSet(_));
            let values: BTreeMap<NodeId, Option<String>> = told
                .iter()
                .map(|(node, options)| (*node, options.get(name).map(str::to_owned)))
                .filter(|(_, value)| value.is_some() || !is_optional)
                .collect();
            let first = values.values().next();
            let is_accepted = self.accepted_differences.get(name).is_some_and(|accepted| {
                values.iter().all(|(node, value)| accepted.get(node) == Some(value))
            });
            if !is_accepted && values.values().any(|value| Some(value) != first) {
                differences.insert(name.to_owned(), values);
            }
        }
        differences
    }
}

/// A sentence for each option, with its values and their nodes.
pub fn describe_differences(differences: &Differences) -> Vec<String> {
    let describe = |(name, values): (&String, &BTreeMap<NodeId, Option<String>>)| {
        let mut groups = BTreeMap::<_, Vec<NodeId>>::new();
        for (node, value) in values {
            groups.entry(value.as_deref()).or_default().push(*node);
        }
        let groups = groups.iter().rev().map(|(value, nodes)| {
            format!("{} (on {})", describe_value(name, *value), format_ids(nodes))
        });
        format!("{name} is {}.", join_some(&Vec::from_iter(groups)))
    };
    differences.iter().map(describe).collect()
}

pub(crate) fn find_problem(status: &Status) -> Option<Problem> {
    let sentences = describe_differences(&status.find_differences());
    (!sentences.is_empty()).then(|| {
        code::DIFFERENT_OPTIONS.report(
            Subject::Cluster,
            format!("The nodes have different options: {}", sentences.join(" ")),
        )
    })
}
