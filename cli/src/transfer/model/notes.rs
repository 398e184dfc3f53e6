//! The remarks that an import or a restore prints. They decide its exit code.

use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    /// Differences from the source that remain after the command. Each is printed with a `!`, and
    /// makes the exit code 1.
    pub omissions: Vec<String>,
    /// Remarks that do not change the exit code.
    pub hints: Vec<String>,
    /// The access that the user's consent would add. Each item also has an omission.
    pub withheld: Vec<String>,
}

impl Notes {
    /// Adds an omission, unless the same text is there already.
    pub fn report_omission(&mut self, text: impl Into<String>) {
        push_once(&mut self.omissions, text.into());
    }

    /// Reports access that is not given for lack of consent, such as "allow key K to write".
    pub fn withhold_access(&mut self, access: String) {
        self.report_omission(format!("{access}: only with --allow-access"));
        push_once(&mut self.withheld, access);
    }

    /// Adds a hint, unless the same text is there already.
    pub fn hint(&mut self, text: impl Into<String>) {
        push_once(&mut self.hints, text.into());
    }

    /// Adds all notes of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.omissions.extend_from_slice(&other.omissions);
        self.hints.extend_from_slice(&other.hints);
        self.withheld.extend_from_slice(&other.withheld);
    }

    /// Adds all notes of `other`, each with a prefix that names its subject, as in
    /// `bucket photos: …`.
    pub fn append(&mut self, subject: impl fmt::Display, other: &Self) {
        let add_subject = |text: &String| format!("{subject}: {text}");
        self.omissions.extend(other.omissions.iter().map(add_subject));
        self.hints.extend(other.hints.iter().map(add_subject));
        self.withheld.extend(other.withheld.iter().map(add_subject));
    }
}

fn push_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}
