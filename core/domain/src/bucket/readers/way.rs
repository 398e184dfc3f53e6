//! One way in which somebody has access to a bucket, and its description for people.

use std::collections::{BTreeMap, BTreeSet};

use super::rules::{Allow, Requester, Rules};
use crate::{bucket::public::join_prefixes, policy::action::ActionSet};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// Also without an access key.
    Anybody,
    EveryKey,
    /// Every access key, but only for names that contain its ID, as in `home/${aws:username}/*`.
    KeysById,
    /// The access key with this ID.
    Key(String),
    /// Access keys that have some permission for the bucket.
    PermittedKeys,
}

/// The setting that opens a way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaySetting {
    /// Those of `mews bucket public`.
    Prefixes,
    Policy,
    BucketAcl,
    /// A website that no policy limits. A limited one serves only objects that have another way.
    Website,
    /// The ACLs of single objects. A bucket does not know whether any object has a public one.
    ObjectAcl,
}

/// The objects that a way leads to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Objects {
    All,
    /// Those whose keys match any of these patterns, such as `web/*`.
    Matching(BTreeSet<String>),
    /// The one to which the readers are narrowed.
    Selected,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    pub who: Who,
    pub setting: WaySetting,
    pub actions: ActionSet,
    pub objects: Objects,
    /// Whether a condition, a `Deny` or a `NotResource` may keep some of these requests out.
    pub is_limited: bool,
}

/// The verbs for the actions on objects that people ask about.
const VERBS: [(&str, &[&str]); 4] = [
    ("read", &["GetObject", "GetObjectVersion"]),
    ("list", &["ListBucket", "ListBucketVersions"]),
    ("write", &["PutObject"]),
    ("delete", &["DeleteObject", "DeleteObjectVersion"]),
];

/// The actions that must not hide among other changes of settings.
const POWERS: [(&str, &str); 2] =
    [("PutBucketPolicy", "replace the policy"), ("DeleteBucket", "delete the bucket")];

/// The patterns that a description names. It counts the others.
const PATTERNS_SHOWN_MAX: usize = 5;

impl Way {
    /// Whether it is open to everybody, or to every access key.
    pub fn is_public(&self) -> bool {
        matches!(self.who, Who::Anybody | Who::EveryKey)
    }

    /// A sentence without a full stop, such as "the policy lets everybody read web/*".
    pub fn describe(&self) -> String {
        match &self.who {
            Who::Anybody => self.describe_for("everybody"),
            Who::EveryKey | Who::KeysById => self.describe_for("every access key"),
            Who::Key(id) => self.describe_for(&format!("key {id}")),
            Who::PermittedKeys => self.describe_for("keys with a permission"),
        }
    }

    /// Like [`Self::describe`], with another name for those who have the access.
    pub fn describe_for(&self, who: &str) -> String {
        let cause = match (self.setting, &self.objects) {
            (WaySetting::Prefixes, _) => "public read access lets",
            (WaySetting::Policy, _) => "the policy lets",
            (WaySetting::BucketAcl, _) => "the bucket's ACL lets",
            (WaySetting::Website, _) => "the website lets",
            (WaySetting::ObjectAcl, Objects::Selected) => "its ACL lets",
            (WaySetting::ObjectAcl, Objects::All | Objects::Matching(_)) => {
                return format!("{who} can read objects with a public ACL of their own");
            }
        };
        let limit = if self.is_limited { ", with conditions or exceptions" } else { "" };
        let powers =
            POWERS.iter().filter(|(name, _)| self.actions.list_names().any(|it| it == *name));
        let powers = String::from_iter(powers.map(|(_, text)| format!(", and {text}")));
        format!("{cause} {who} {}{powers}{limit}", self.describe_actions())
    }

    fn describe_actions(&self) -> String {
        let is_allowed = |names| self.actions.intersects(ActionSet::from_names(names));
        let verbs: Vec<_> =
            VERBS.iter().filter(|(_, names)| is_allowed(names)).map(|(verb, _)| *verb).collect();
        let has_verb = |action: &&str| VERBS.iter().any(|(_, names)| names.contains(action));
        let is_change = |action: &str| action.starts_with("Put") || action.starts_with("Delete");
        let changes_settings = self.actions.list_names().filter(|it| !has_verb(it)).any(is_change);
        let objects = self.describe_objects();
        let uses = match &verbs[..] {
            [] if changes_settings => return format!("change the settings of {objects}"),
            [] => return format!("see the settings of {objects}"),
            [only] => (*only).to_owned(),
            [first @ .., last] => format!("{} and {last}", first.join(", ")),
        };
        let settings = if changes_settings { ", and change settings" } else { "" };
        format!("{uses} {objects}{settings}")
    }

    fn describe_objects(&self) -> String {
        match &self.objects {
            Objects::All if self.actions.has_only_bucket_actions() => "the bucket".to_owned(),
            Objects::All => "all objects".to_owned(),
            Objects::Selected => "the object".to_owned(),
            Objects::Matching(patterns) => {
                let shown = join_prefixes(patterns.iter().take(PATTERNS_SHOWN_MAX));
                match patterns.len().saturating_sub(PATTERNS_SHOWN_MAX) {
                    0 => shown,
                    more => format!("{shown} and {more} more"),
                }
            }
        }
    }
}

/// Merges single clauses into as few ways as possible.
pub(super) struct WayCollector {
    is_narrowed: bool,
    /// The objects by who, setting, whether the way is limited, and actions.
    found: BTreeMap<(Who, WaySetting, bool, ActionSet), Objects>,
}

impl WayCollector {
    pub(super) fn new(is_narrowed: bool) -> Self {
        Self { is_narrowed, found: BTreeMap::new() }
    }

    /// Adds the access of `allow`, which is among these `rules`.
    pub(super) fn add(
        &mut self,
        requester: Requester<'_>,
        actions: ActionSet,
        allow: &Allow<'_>,
        rules: &Rules<'_>,
    ) {
        let clause = &allow.clause;
        let pattern = clause.print_pattern();
        let is_limited = clause.has_conditions()
            || clause.has_exceptions()
            || rules.may_deny(allow)
            || (self.is_narrowed && pattern.is_some());
        let whole = self.name_whole();
        let group = (requester.name_group(allow), allow.setting, is_limited, actions);
        let objects = self.found.entry(group).or_insert(Objects::Matching(BTreeSet::new()));
        match (objects, pattern) {
            (Objects::Matching(patterns), Some(pattern)) if !self.is_narrowed => {
                patterns.insert(pattern);
            }
            (objects, _) => *objects = whole,
        }
    }

    pub(super) fn finish(self) -> Vec<Way> {
        let mut merged: BTreeMap<_, ActionSet> = BTreeMap::new();
        for ((who, setting, is_limited, actions), objects) in self.found {
            let all = merged.entry((who, setting, is_limited, objects)).or_default();
            *all = all.union(actions);
        }
        let build_way = |((who, setting, is_limited, objects), actions)| Way {
            who,
            setting,
            actions,
            objects,
            is_limited,
        };
        merged.into_iter().map(build_way).collect()
    }

    /// The safe answer for a policy that cannot be analysed.
    pub(super) fn assume_everybody(&self) -> Way {
        Way {
            who: Who::Anybody,
            setting: WaySetting::Policy,
            actions: ActionSet::select(|_, _| true),
            objects: self.name_whole(),
            is_limited: true,
        }
    }

    fn name_whole(&self) -> Objects {
        if self.is_narrowed { Objects::Selected } else { Objects::All }
    }
}
