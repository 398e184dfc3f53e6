//! The undos that bring back earlier contents of lost objects. `mews lost` and the plans of
//! `mews fix` share their text.

use mews_base::shell::quote;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoOffers {
    /// Lost objects whose earlier contents are complete on reachable nodes.
    pub objects: Vec<UndoOffer>,
    /// Further lost objects that may have such contents: there are too many to check, or their
    /// check has failed.
    pub unchecked: u64,
}

/// An `UndoDeletions` with `overwrite`, and with the key as its `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UndoOffer {
    pub bucket: String,
    pub key: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub since: String,
    /// When the returning contents were written.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last_modified: String,
    /// Other keys begin with this one, so the undo would also revert their changes.
    pub has_longer_keys: bool,
}

impl UndoOffers {
    /// Each takes two or three lines of a message.
    pub const OBJECTS_MAX: usize = 100;

    pub fn add_page(&mut self, page: Self) {
        self.objects.extend(page.objects);
        let surplus = self.objects.len().saturating_sub(Self::OBJECTS_MAX);
        self.objects.truncate(Self::OBJECTS_MAX);
        self.unchecked += page.unchecked + surplus as u64;
    }

    /// Empty if no undo can help.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.objects.is_empty() {
            let heading = "An undo can restore earlier contents of these objects. Run it soon, \
                           unless the latest contents are in a backup or on an offline node:";
            lines.push(heading.to_owned());
        }
        lines.extend(self.objects.iter().flat_map(UndoOffer::describe));
        if self.unchecked > 0 {
            lines.push(format!(
                "Objects not checked for earlier contents: {}. To check one, run `mews undo BUCKET \
                 --since TIME --prefix KEY --overwrite --dry-run` with a time just before its last \
                 upload. This requires a quorum.",
                self.unchecked
            ));
        }
        lines
    }
}

impl UndoOffer {
    fn describe(&self) -> Vec<String> {
        let Self { bucket, key, since, last_modified, .. } = self;
        let name = format!("{bucket}/{key}");
        let mut lines = vec![format!("  {name:?}, as written at {last_modified}:")];
        let command = format!(
            "    mews undo {} --since {since} --prefix {} --overwrite",
            quote(bucket),
            quote(key)
        );
        if self.has_longer_keys {
            let warning = "    Without --dry-run, this also reverts other objects whose keys start \
                           with this prefix. If the dry run lists any, replace --dry-run with --to \
                           NEW_BUCKET.";
            lines.push(format!("{command} --dry-run"));
            lines.push(warning.to_owned());
        } else {
            lines.push(command);
        }
        lines
    }
}
