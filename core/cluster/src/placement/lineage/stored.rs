//! Encoding of lineages.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mews_base::{
    id::{ClusterId, Hash, NodeId},
    level::Level,
};
use serde::{Deserialize, Serialize, Serializer};

use super::Lineage;
use crate::{
    cbor::{append_encoded, is_default},
    placement::{
        layout::{Layout, NODES_MAX},
        staging::Staged,
        trackers::Trackers,
    },
};

/// The first byte of an encoded lineage.
const FORMAT: u8 = 1;

/// The greatest version to accept. At one version per second, it takes millions of years to reach,
/// and it is far from an overflow.
const VERSION_MAX: u64 = 1 << 48;

/// The maximum number of layouts to accept in a lineage. A node keeps a few less; see
/// [`ACTIVE_MAX`](super::ACTIVE_MAX) and [`RETIRED_MAX`](super::RETIRED_MAX).
pub(super) const LAYOUTS_MAX: usize = 32;

/// The maximum number of nodes with trackers to accept. Trackers of removed nodes stay until their
/// versions are forgotten.
const TRACKERS_MAX: usize = 4 * NODES_MAX;
impl Lineage {
    /// A format byte, then CBOR.
    pub fn encode(&self) -> Vec<u8> {
        let layouts = self.layouts.values().map(|layout| Cow::Borrowed(layout.as_ref()));
        self.encode_with(layouts.collect(), None)
    }

    /// The hash of all layouts in this lineage.
    pub fn layouts_hash(&self) -> Hash {
        let layouts: Vec<&Layout> = self.layouts.values().map(AsRef::as_ref).collect();
        Hash::of(&append_encoded(Vec::new(), &layouts))
    }

    /// The encoded lineage without its layouts, for a receiver with the same layouts. `hash` is
    /// their [hash](Self::layouts_hash). Layouts are by far the largest part, and change least.
    pub fn encode_delta(&self, hash: Hash) -> Vec<u8> {
        self.encode_with(Vec::new(), Some(hash))
    }

    fn encode_with(&self, layouts: Vec<Cow<'_, Layout>>, layouts_hash: Option<Hash>) -> Vec<u8> {
        let stored = StoredHistory {
            cluster: self.cluster,
            layouts,
            layouts_hash,
            floor: self.oldest_active,
            forgotten: self.oldest_kept,
            conflicts: self.conflicts.clone(),
            staged: self.staged.clone(),
            trackers: self.trackers.clone(),
            forced: self.forced_version,
            lost: self.lost_nodes.clone(),
            loss_version: self.loss_version,
            drained: self.drained_nodes.clone(),
            required_level: self.required_level,
            level: self.level,
        };
        append_encoded(vec![FORMAT], &stored)
    }

    /// Decodes and checks a lineage: a peer or a disk may return anything.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let lineage = Self::decode_delta(bytes, |_| None)?;
        lineage.ok_or_else(|| "layout history: its layouts are not in it".to_owned())
    }

    /// The same for a lineage that may come [without its layouts](Self::encode_delta). `known`
    /// returns a lineage with layouts of this hash. `None` if there is none.
    pub fn decode_delta<'a>(
        bytes: &[u8],
        known: impl FnOnce(Hash) -> Option<&'a Self>,
    ) -> Result<Option<Self>, String> {
        let stored = StoredHistory::decode(bytes)?;
        let layouts = match stored.layouts_hash {
            None => None,
            Some(hash) => match known(hash) {
                Some(known) => Some(known.layouts.clone()),
                None => return Ok(None),
            },
        };
        let checked = stored.into_lineage(layouts);
        checked.map(Some).map_err(|error| format!("layout history: {error}"))
    }

    /// Passes the fields of an encoded lineage to a serializer. With this, the simulator checks
    /// their levels.
    pub fn serialize_encoded<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        StoredHistory::decode(bytes).map_err(serde::ser::Error::custom)?.serialize(to)
    }

    /// Checks the invariants that the rest of the program relies on. Layouts and staged changes
    /// have been checked separately. Call this for the result of a merge too: one confused member
    /// must not stop all others.
    pub fn check(&self) -> Result<(), String> {
        let first = self.layouts.first_key_value().map_or(0, |(version, _)| *version);
        let last = self.version();
        if last.max(self.oldest_kept) > VERSION_MAX {
            let version = last.max(self.oldest_kept);
            return Err(format!("version {version}: no cluster gets so far"));
        }
        if self.layouts.len() > LAYOUTS_MAX {
            return Err(format!("{} versions at once", self.layouts.len()));
        }
        let expected = self.oldest_kept..self.oldest_kept + self.layouts.len() as u64;
        if let Some(missing) = expected.into_iter().find(|v| !self.layouts.contains_key(v)) {
            return Err(format!("version {missing} is missing"));
        }
        if self.oldest_active < first
            || self.oldest_active > last
            || self.layouts.is_empty() != self.cluster.is_none()
        {
            return Err("it contradicts itself".to_owned());
        }
        let mut bits = self.layouts.values().map(|layout| layout.parameters.bits);
        if bits.next().is_some_and(|first| bits.any(|other| other != first)) {
            return Err("its versions differ in the number of partitions".to_owned());
        }
        let void = self.conflicts.iter().find(|version| !(first..=last).contains(*version));
        if let Some(version) = void.copied().or_else(|| self.trackers.find_above(last)) {
            return Err(format!("it refers to version {version}, but has only {first} to {last}"));
        }
        let mut gone = self.lost_nodes.values().chain(self.drained_nodes.values());
        if let Some(version) = gone.find(|version| **version > last) {
            return Err(format!(
                "nodes were lost before version {version}, and the last is {last}"
            ));
        }
        if !(Level::default()..=self.required_level).contains(&self.level) {
            let Self { level, required_level, .. } = self;
            return Err(format!("it has level {level}, and requires {required_level}"));
        }
        let gone = self.lost_nodes.len().max(self.drained_nodes.len());
        if gone > TRACKERS_MAX {
            return Err(format!("{gone} nodes are lost"));
        }
        if self.trackers.len() > TRACKERS_MAX {
            return Err(format!("{} nodes have claims", self.trackers.len()));
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct StoredHistory<'a> {
    #[serde(rename = "c")]
    cluster: Option<ClusterId>,
    #[serde(rename = "l")]
    layouts: Vec<Cow<'a, Layout>>,
    /// The hash of the layouts, if they are omitted.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    layouts_hash: Option<Hash>,
    #[serde(rename = "f")]
    floor: u64,
    #[serde(rename = "g")]
    forgotten: u64,
    #[serde(rename = "x", default)]
    conflicts: BTreeSet<u64>,
    #[serde(rename = "s")]
    staged: Staged,
    #[serde(rename = "t")]
    trackers: Trackers,
    #[serde(rename = "k", default, skip_serializing_if = "is_default")]
    forced: u64,
    #[serde(rename = "o", default, skip_serializing_if = "BTreeMap::is_empty")]
    lost: BTreeMap<NodeId, u64>,
    #[serde(rename = "e", default, skip_serializing_if = "is_default")]
    loss_version: u64,
    #[serde(rename = "d", default, skip_serializing_if = "BTreeMap::is_empty")]
    drained: BTreeMap<NodeId, u64>,
    /// The default level is left out: lineages are compared by their hashes, so a stored one that
    /// names no level must keep its bytes.
    #[serde(rename = "q", default, skip_serializing_if = "is_default")]
    required_level: Level,
    #[serde(rename = "v", default, skip_serializing_if = "is_default")]
    level: Level,
}

impl StoredHistory<'_> {
    fn decode(bytes: &[u8]) -> Result<Self, String> {
        let Some((&FORMAT, mut body)) = bytes.split_first() else {
            let format = bytes.first().map_or("none".to_owned(), u8::to_string);
            return Err(format!("layout history: unknown format {format}, expected {FORMAT}"));
        };
        let stored =
            ciborium::from_reader(&mut body).map_err(|error| format!("layout history: {error}"))?;
        if body.is_empty() {
            Ok(stored)
        } else {
            Err("layout history: bytes after its end".to_owned())
        }
    }

    /// The lineage, checked. `known` are its layouts, if they were omitted.
    fn into_lineage(self, known: Option<BTreeMap<u64, Arc<Layout>>>) -> Result<Lineage, String> {
        let mut layouts = known.unwrap_or_default();
        for layout in self.layouts {
            let version = layout.version;
            layout.check().map_err(|error| format!("version {version}: {error}"))?;
            if layouts.insert(version, Arc::new(layout.into_owned())).is_some() {
                return Err(format!("duplicate version {version}"));
            }
        }
        self.staged.check()?;
        let lineage = Lineage {
            cluster: self.cluster,
            layouts,
            oldest_active: self.floor,
            oldest_kept: self.forgotten,
            conflicts: self.conflicts,
            staged: self.staged,
            trackers: self.trackers,
            forced_version: self.forced,
            lost_nodes: self.lost,
            loss_version: self.loss_version,
            drained_nodes: self.drained,
            required_level: self.required_level,
            level: self.level,
        };
        lineage.check()?;
        Ok(lineage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{
        layout::{Parameters, Role},
        trackers::Step,
    };
    use mews_base::time::Timestamp;

    const NODE: NodeId = NodeId([1; 32]);

    fn test_role() -> Role {
        Role { zone: "z".to_owned(), capacity: Some(1 << 30), tags: Vec::new() }
    }

    fn build_layout(version: u64) -> Layout {
        Layout { version, ..Layout::single(NODE, test_role()) }
    }

    /// A lineage with these versions, all in force.
    fn build_lineage(versions: &[u64]) -> Lineage {
        let mut lineage = Lineage::new(ClusterId([9; 16]), build_layout(versions[0]));
        // The recorded encoding names no level.
        lineage.cap_levels(Level::default());
        for version in versions {
            lineage.layouts.insert(*version, Arc::new(build_layout(*version)));
        }
        lineage
    }

    fn decode_error(lineage: &Lineage) -> String {
        Lineage::decode(&lineage.encode()).expect_err("it must not be believed")
    }

    #[test]
    fn decode_accepts_only_consecutive_bounded_versions() {
        let good = build_lineage(&[3, 4, 5]);
        assert_eq!(Lineage::decode(&good.encode()), Ok(good));
        assert_eq!(Lineage::decode(&Lineage::default().encode()), Ok(Lineage::default()));
        assert!(decode_error(&build_lineage(&[1, 4, 6])).contains("version 2 is missing"));
        assert!(decode_error(&build_lineage(&[u64::MAX])).contains("no cluster gets"));
        assert!(decode_error(&build_lineage(&(1..40).collect::<Vec<_>>())).contains("39 versions"));
        let mut gap = build_lineage(&[4]);
        gap.oldest_kept = 2;
        assert!(decode_error(&gap).contains("version 2 is missing"));
        let mut bits = build_lineage(&[1, 2]);
        let mut other = build_layout(2);
        other.parameters.bits = 9;
        other.assignment = vec![0; 512];
        bits.layouts.insert(2, Arc::new(other));
        assert!(decode_error(&bits).contains("partitions"));
        let mut twice = Vec::from([FORMAT]);
        let stored = StoredHistory {
            cluster: Some(ClusterId([9; 16])),
            layouts: vec![Cow::Owned(build_layout(1)), Cow::Owned(build_layout(1))],
            layouts_hash: None,
            floor: 1,
            forgotten: 1,
            conflicts: BTreeSet::new(),
            staged: Staged::default(),
            trackers: Trackers::default(),
            forced: 0,
            lost: BTreeMap::new(),
            loss_version: 0,
            drained: BTreeMap::new(),
            required_level: Level::default(),
            level: Level::default(),
        };
        ciborium::into_writer(&stored, &mut twice).expect("it encodes");
        assert!(Lineage::decode(&twice).is_err_and(|error| error.contains("duplicate")));
    }

    #[test]
    fn delta_encoding_omits_shared_layouts() {
        let mut ours = build_lineage(&[1, 2, 3]);
        let old = build_lineage(&[1, 2]);
        let bytes = ours.encode_delta(ours.layouts_hash());
        ours.trackers.raise(Step::Ack, NODE, 2);
        let claims = ours.encode_delta(ours.layouts_hash());
        assert!(bytes.len() < ours.encode().len() / 4, "{} bytes", bytes.len());
        let known = |hash| [&old, &ours].into_iter().find(|known| known.layouts_hash() == hash);
        assert_eq!(Lineage::decode_delta(&bytes, known), Ok(Some(build_lineage(&[1, 2, 3]))));
        assert_eq!(Lineage::decode_delta(&claims, known), Ok(Some(ours.clone())));
        assert_eq!(Lineage::decode_delta(&bytes, |_| None), Ok(None), "nobody has them");
        assert!(Lineage::decode(&bytes).is_err(), "nothing is saved so");
    }

    #[test]
    fn decode_rejects_trackers_and_conflicts_of_unknown_versions() {
        let mut claims = build_lineage(&[1]);
        claims.trackers.raise(Step::Read, NODE, 7);
        assert!(decode_error(&claims).contains("version 7"));
        let mut conflict = build_lineage(&[1]);
        conflict.conflicts.insert(9);
        assert!(decode_error(&conflict).contains("version 9"));
    }

    #[test]
    fn decode_rejects_invalid_staged_changes() {
        let mut bits = build_lineage(&[1]);
        let parameters = Parameters { bits: 200, ..Parameters::default() };
        bits.staged.stage_parameters(parameters, Timestamp(1));
        assert!(decode_error(&bits).contains("2^200"));
        let mut zone = build_lineage(&[1]);
        zone.staged.stage(NODE, Some(Role { zone: String::new(), ..test_role() }), Timestamp(1));
        assert!(decode_error(&zone).contains("zone"));
        let mut late = build_lineage(&[1]);
        late.staged.clear(Timestamp(u64::MAX >> 16));
        assert!(decode_error(&late).contains("clock"));
    }

    #[test]
    fn staged_partition_count_is_ignored_once_a_layout_exists() {
        let mut lineage = build_lineage(&[1]);
        let parameters = Parameters { replication: 1, bits: 12, ..Parameters::default() };
        lineage.staged.stage_parameters(parameters.clone(), Timestamp(1));
        assert_eq!(lineage.proposed().1, Parameters { bits: 8, ..parameters });
    }
}
