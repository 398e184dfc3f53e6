//! Object lock: the protection of versions from deletion.

use mews_base::{id::VersionId, time::Timestamp};
use serde::{Deserialize, Serialize};

/// The lock of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The ballot under which the last change was agreed on; the greatest wins. At first, the ID of
    /// the version. `None` in object rows, which do not have the present lock.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub ballot: Option<VersionId>,
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// A legal hold forbids the deletion until somebody ends it. `None` if there never was one.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
}

/// Forbids the deletion of a version until a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    #[serde(rename = "m")]
    pub mode: RetentionMode,
    #[serde(rename = "u")]
    pub until: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RetentionMode {
    /// An owner of the bucket can bypass it.
    #[serde(rename = "g")]
    Governance,
    /// Nobody can bypass it.
    #[serde(rename = "c")]
    Compliance,
}

/// The settings of a bucket with object lock.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ObjectLock {
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub default: Option<DefaultRetention>,
}

/// The retention of new versions in a bucket with object lock, unless their writers set another
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DefaultRetention {
    #[serde(rename = "m")]
    pub mode: RetentionMode,
    #[serde(rename = "p")]
    pub period: Period,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Period {
    #[serde(rename = "d")]
    Days(u32),
    #[serde(rename = "y")]
    Years(u32),
}
