//! The name of a build: its release, and the commit that it was built from.

use std::fmt;

/// The version of this release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A program's release and commit. Prints as `0.3.0 (1a2b3c4)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build<'a> {
    pub version: &'a str,
    /// `None` if the program was built without Git.
    pub commit: Option<&'a str>,
}

impl<'a> Build<'a> {
    /// This release, built from this commit.
    pub const fn current(commit: Option<&'a str>) -> Self {
        Self { version: VERSION, commit }
    }

    /// The form in gossip, `0.3.0+1a2b3c4`. Release 0.2.0 shows it as the version.
    pub fn to_semver(self) -> String {
        let Self { version, commit } = self;
        commit.map_or_else(|| version.to_owned(), |commit| format!("{version}+{commit}"))
    }

    pub fn from_semver(text: &'a str) -> Self {
        match text.split_once('+') {
            Some((version, commit)) => Self { version, commit: Some(commit) },
            None => Self { version: text, commit: None },
        }
    }
}

impl fmt::Display for Build<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)?;
        self.commit.map_or(Ok(()), |commit| write!(f, " ({commit})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_round_trip_with_and_without_a_commit() {
        for (semver, shown) in [("0.3.0+1a2b3c4", "0.3.0 (1a2b3c4)"), ("0.3.0", "0.3.0")] {
            let build = Build::from_semver(semver);
            assert_eq!((&*build.to_semver(), &*build.to_string()), (semver, shown));
        }
    }
}
