//! The remarks that an import or a restore prints. They decide its exit code.

use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    /// Differences from the source that remain after the command. Each is printed with a `!`, and
    /// makes the exit code 1.
    pub omissions: Vec<String>,
    /// Remarks that do not change the exit code.
    pub hints: Vec<String>,
}

impl Notes {
    /// Adds an omission, unless the same text is there already.
    pub fn report_omission(&mut self, text: impl Into<String>) {
        push_once(&mut self.omissions, text.into());
    }

    /// Adds a hint, unless the same text is there already.
    pub fn hint(&mut self, text: impl Into<String>) {
        push_once(&mut self.hints, text.into());
    }

    /// Adds all notes of `other`, each with a prefix that names its subject, as in
    /// `bucket photos: …`.
    pub fn append(&mut self, subject: impl fmt::Display, other: &Self) {
        self.omissions.extend(other.omissions.iter().map(|text| format!("{subject}: {text}")));
        self.hints.extend(other.hints.iter().map(|text| format!("{subject}: {text}")));
    }
}

fn push_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}
