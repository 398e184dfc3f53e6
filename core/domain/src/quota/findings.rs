//! The quotas that are nearly or wholly used up. One row has them all, so every node knows them
//! without asking another.

use std::{collections::BTreeMap, time::Duration};

use mews_base::{id::BucketId, size::RoundSize, time::Timestamp};
use mews_cluster::{
    node::turnover::QuotaHolder,
    problem::{Problem, Subject, code, fill},
    quorum::BucketUsage,
};
use mews_store::table::{access::Quotas, names::SettingPrefix};
use serde::{Deserialize, Serialize};

use super::limit_metadata;
use crate::setting::ClusterSetting;

/// By the [names](format_holder) of their holders.
pub type QuotaFindings = BTreeMap<String, QuotaFinding>;

pub const FINDINGS: ClusterSetting<QuotaFindings> =
    ClusterSetting::new(SettingPrefix::QuotaFindings, "findings about quotas");

/// A refusal counts for longer than the pause between two nightly backups.
const REFUSAL_LIFETIME: Duration = Duration::from_hours(2 * 24);

/// Further refusals change the row at most this often.
const REFUSAL_INTERVAL: Duration = Duration::from_hours(1);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaFinding {
    /// The name of the bucket or of the key.
    pub name: String,
    pub limits: Quotas,
    /// The [step](fill::find_step) that the fullest limit has reached.
    pub percent: Option<u8>,
    pub refusal: Option<QuotaRefusal>,
    pub since: Timestamp,
}

/// An upload that a quota has refused, and that still would not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRefusal {
    pub at: Timestamp,
    /// Its size, with that of all incomplete uploads. A client aborts its upload after a refused
    /// part, which cures nothing.
    pub bytes: u64,
}

impl QuotaRefusal {
    pub fn is_outdated(self, now: Timestamp) -> bool {
        now >= self.at.after(REFUSAL_LIFETIME) || self.at > now.after(REFUSAL_LIFETIME)
    }
}

pub fn format_holder(holder: &QuotaHolder) -> String {
    match holder {
        QuotaHolder::Bucket(id) => format!("bucket/{id}"),
        QuotaHolder::Key(id) => format!("key/{id}"),
    }
}

pub fn parse_holder(text: &str) -> Option<QuotaHolder> {
    match text.split_once('/')? {
        ("bucket", id) => BucketId::from_slice(&hex::decode(id).ok()?).map(QuotaHolder::Bucket),
        ("key", id) => Some(QuotaHolder::Key(id.to_owned())),
        _ => None,
    }
}

/// A quota with its present usage.
#[derive(Clone, Debug)]
pub struct Measurement {
    pub name: String,
    pub limits: Quotas,
    pub usage: BucketUsage,
    /// The size of an upload that it has refused since the last measurement.
    pub refused_bytes: Option<u64>,
    pub at: Timestamp,
}

impl Measurement {
    fn find_step(&self, before: Option<u8>) -> Option<u8> {
        let BucketUsage { objects, bytes, parts, metadata, .. } = self.usage;
        let Quotas { max_size, max_objects } = self.limits;
        let shares = [
            (objects, max_objects),
            (bytes.saturating_add(parts), max_size),
            (metadata, max_size.map(limit_metadata)),
        ];
        shares.into_iter().filter_map(|(used, max)| fill::find_step(used, max?, before)).max()
    }

    fn would_refuse(&self, size: u64) -> bool {
        let BucketUsage { objects, bytes, metadata, .. } = self.usage;
        let exceeds = |max| bytes.saturating_add(size) > max || metadata >= limit_metadata(max);
        self.limits.max_objects.is_some_and(|max| objects >= max)
            || self.limits.max_size.is_some_and(exceeds)
    }

    /// The finding that replaces `before`; `None` if the quota has no problem.
    pub fn judge(&self, before: Option<&QuotaFinding>) -> Option<QuotaFinding> {
        let is_valid = |it: &QuotaRefusal| !it.is_outdated(self.at) && self.would_refuse(it.bytes);
        let earlier = before.and_then(|it| it.refusal).filter(is_valid);
        let latest = self.refused_bytes.map(|bytes| QuotaRefusal { at: self.at, bytes });
        let refusal = match earlier {
            Some(earlier) if self.at < earlier.at.after(REFUSAL_INTERVAL) => Some(earlier),
            Some(_) | None => latest.filter(is_valid).or(earlier),
        };
        let percent = self.find_step(before.and_then(|it| it.percent));
        if percent.is_none() && refusal.is_none() {
            return None;
        }
        let same_problem = before.filter(|it| it.refusal.is_some() == refusal.is_some());
        let since = same_problem.map_or(self.at, |it| it.since);
        Some(QuotaFinding { name: self.name.clone(), limits: self.limits, percent, refusal, since })
    }
}

impl QuotaFinding {
    /// An acceptance ends with a change of the limits.
    pub fn to_problem(&self, holder: &QuotaHolder) -> Option<Problem> {
        let name = &self.name;
        let (subject, owner) = match holder {
            QuotaHolder::Bucket(_) => (Subject::Bucket(name.clone()), format!("the bucket {name}")),
            QuotaHolder::Key(id) => (Subject::Key(id.clone()), format!("the key {name}")),
        };
        let Quotas { max_size, max_objects } = self.limits;
        let size = max_size.map(|max| RoundSize(max).to_string());
        let objects = max_objects.map(|max| format!("{max} objects"));
        let limits = Vec::from_iter(size.into_iter().chain(objects)).join(", ");
        let extent = format!("{max_size:?} {max_objects:?}");
        let problem = if self.refusal.is_some() {
            let seen = format!("The quota of {owner} ({limits}) refuses uploads.");
            code::QUOTA_FULL.report(subject, seen).acceptable(extent)
        } else {
            let step = self.percent?;
            let seen =
                format!("The usage of {owner} has reached {step} % of its quota ({limits}).");
            let extent = format!("{extent} {}", fill::format_extent(step));
            code::NEARLY_FULL.report(subject, seen).acceptable(extent)
        };
        Some(problem.since(self.since))
    }
}
