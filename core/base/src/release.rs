//! The name of a build: its release, its commit, and whether the compiler has optimised it.

use std::fmt;

/// The version of this release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The `Server` field in S3 responses of an unoptimised daemon. `mews bench` warns of it.
pub const UNOPTIMISED_SERVER: &str = "Mews (unoptimised)";

/// What a user of an unoptimised daemon should do.
pub const OPTIMISATION_ADVICE: &str =
    "For regular use, install the programs from `cargo build --release`.";

/// Ends the form in gossip.
const UNOPTIMISED_SUFFIX: &str = ".unoptimised";

/// A program's release and commit. Prints as `0.3.0 (1a2b3c4)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build<'a> {
    pub version: &'a str,
    /// `None` if the program was built without Git.
    pub commit: Option<&'a str>,
    /// The README's quick start is unoptimised: it compiles much sooner, and runs several times
    /// slower.
    pub is_unoptimised: bool,
}

impl<'a> Build<'a> {
    /// An optimised build.
    pub const fn new(version: &'a str, commit: Option<&'a str>) -> Self {
        Self { version, commit, is_unoptimised: false }
    }

    /// This release, built from this commit.
    pub const fn current(commit: Option<&'a str>, is_unoptimised: bool) -> Self {
        Self { version: VERSION, commit, is_unoptimised }
    }

    /// The form in gossip, `0.3.0+1a2b3c4`.
    pub fn to_semver(self) -> String {
        let mut text = self.version.to_owned();
        if let Some(commit) = self.commit {
            text += &format!("+{commit}");
        }
        if self.is_unoptimised {
            text += UNOPTIMISED_SUFFIX;
        }
        text
    }

    pub fn from_semver(text: &'a str) -> Self {
        let unmarked = text.strip_suffix(UNOPTIMISED_SUFFIX);
        let is_unoptimised = unmarked.is_some();
        let text = unmarked.unwrap_or(text);
        match text.split_once('+') {
            Some((version, commit)) => Self { version, commit: Some(commit), is_unoptimised },
            None => Self { version: text, commit: None, is_unoptimised },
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

    #[test]
    fn gossip_tells_whether_a_build_is_unoptimised() {
        for commit in [None, Some("1a2b3c4")] {
            for is_unoptimised in [false, true] {
                let build = Build::current(commit, is_unoptimised);
                assert_eq!(Build::from_semver(&build.to_semver()), build);
            }
        }
    }
}
