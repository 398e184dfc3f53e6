//! Compatibility levels: the messages, rows and calls that the nodes of a release support.
//!
//! A cluster has the lowest level of its nodes. A node sends and stores an item only once the
//! cluster has its level, and understands all items up to its own level at any time.
//!
//! Code asks for a [`Feature`]. `testdata/encodings/level-N.txt` list the fields, tables and calls
//! of the two levels. A test fails for one that is in no list, and the simulator fails if one
//! reaches a node of a lower level.

#[cfg(feature = "testing")]
pub mod items;

use std::fmt;

use serde::{Deserialize, Serialize};

/// The release that has introduced each level, from level 1 on.
const RELEASES: [&str; 12] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0",
    "0.11.0", "0.12.0",
];

/// The way to upgrade a cluster whose level is below [`Level::OLDEST_PEER`].
pub const FULL_STOP_ADVICE: &str = "stop all nodes, upgrade them, and start them";

macro_rules! features {
    ($($(#[doc = $doc:literal])* $name:ident = $level:literal,)*) => {
        /// Something that nodes of the previous release do not understand. The next release deletes
        /// it together with its gates, because all its peers understand it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[doc = $doc])* $name,)*
        }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The lowest level of a cluster that may use it.
            pub fn level(self) -> Level {
                match self {
                    $(Self::$name => Level($level),)*
                }
            }
        }
    };
}

// Each entry is `Name = LEVEL,`.
features! {}

/// A compatibility level; see the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u8);

impl Level {
    /// The level of this release.
    pub const CURRENT: Self = Self(12);

    /// The level of the previous release, which is the oldest one that can share a cluster with
    /// this one. A node uses all features of this level, even if its cluster has saved a lower one.
    pub const OLDEST_PEER: Self = Self(Self::CURRENT.0 - 1);

    /// The newest protocol version that nodes of this level speak.
    pub const fn protocol(self) -> u8 {
        self.0
    }

    /// The level that both ends of a connection have at least.
    pub const fn of_protocol(version: u8) -> Self {
        Self(version)
    }

    /// The release that has introduced this level.
    pub fn release(self) -> &'static str {
        let known = usize::from(self.0).checked_sub(1).and_then(|at| RELEASES.get(at));
        known.copied().unwrap_or("an unknown release")
    }
}

/// The level in a layout file that names none. It is part of the stored format, so it never rises.
impl Default for Level {
    fn default() -> Self {
        Self(2)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The refusal of an item that needs a higher level than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this feature needs {} on all nodes: {obstacle}", needed.release())]
pub struct LevelTooLow {
    pub needed: Level,
    /// The reason why the level cannot rise, and the remedy.
    pub obstacle: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::VERSION;

    #[test]
    fn current_level_matches_release_version() {
        let minor = |version: &'static str| version.rsplit_once('.').map(|(minor, _)| minor);
        assert_eq!(minor(Level::CURRENT.release()), minor(VERSION));
    }
}
