//! A version of the cluster's layout: its nodes, their roles, and the assignment of partitions to
//! them.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{NodeId, Position};
use serde::{Deserialize, Serialize};

/// The role of a node in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Role {
    /// Groups nodes that are likely to fail together: a home, a rack, a datacenter.
    #[serde(rename = "z")]
    pub zone: String,
    /// The storage that the node offers, in bytes; `None` for a gateway, which serves requests but
    /// stores no sharded data.
    #[serde(rename = "c")]
    pub capacity: Option<u64>,
    /// Free text.
    #[serde(rename = "t", default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// The number of zones over which the replicas of a partition are spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Redundancy {
    /// At least this many zones.
    #[serde(rename = "n")]
    AtLeast(u16),
    /// As many zones as exist, up to the replication factor.
    #[serde(rename = "m")]
    Maximum,
}

impl Redundancy {
    /// The same, but no more than `limit` zones.
    #[must_use]
    pub(super) fn limit(self, limit: usize) -> Self {
        let limit = u16::try_from(limit).unwrap_or(u16::MAX).max(1);
        match self {
            Self::Maximum => self,
            Self::AtLeast(zones) => Self::AtLeast(zones.min(limit)),
        }
    }
}

/// The parameters of the layout computation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Parameters {
    /// The replication factor.
    #[serde(rename = "r")]
    pub replication: u16,
    #[serde(rename = "z")]
    pub redundancy: Redundancy,
    /// The base-2 logarithm of the number of partitions: 8 to 12, so 256 to 4096 partitions. Fixed
    /// for the cluster's life.
    #[serde(rename = "b")]
    pub bits: u8,
    /// The zone that holds a write quorum of every partition, and so works alone.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub primary_zone: Option<String>,
    /// The operator's choice, while too few nodes are left for it.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub wanted: Option<Wish>,
}

/// The parameters that a loss of nodes may lower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Wish {
    #[serde(rename = "r")]
    pub replication: u16,
    #[serde(rename = "z")]
    pub redundancy: Redundancy,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub primary_zone: Option<String>,
}

/// The zone of a node without a configured one.
pub const DEFAULT_ZONE: &str = "default";

/// The maximum length of a zone name or of a tag, in bytes.
pub const NAME_MAX: usize = 128;

/// The maximum number of tags of a node.
pub const TAGS_MAX: usize = 16;

/// The maximum number of nodes in a layout. Indices of nodes have 16 bits, and the solver's tables
/// grow with the square of this.
pub const NODES_MAX: usize = 1024;

/// The maximum replication factor: a greater one is a mistake.
pub const REPLICATION_MAX: u16 = 16;

/// The reason for which a layout, a role or parameters are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// The replication factor is 0 or above [`REPLICATION_MAX`].
    #[error("invalid replication factor {0}: must be from 1 to {REPLICATION_MAX}")]
    Replication(u16),
    /// The redundancy is 0 zones, or more zones than there are copies.
    #[error("invalid zone redundancy {0}: must be from 1 to the replication factor")]
    Redundancy(u16),
    /// The number of partitions is not a power of 2 from 2⁸ to 2¹².
    #[error("invalid number of partitions 2^{0}: must be from 2^8 to 2^12")]
    Bits(u8),
    /// A zone's name is empty or longer than [`NAME_MAX`].
    #[error("zone names must have 1 to {NAME_MAX} bytes")]
    Zone,
    /// More than [`TAGS_MAX`] tags, or a tag that is empty or longer than [`NAME_MAX`].
    #[error("too many or invalid tags: at most {TAGS_MAX}, each of 1 to {NAME_MAX} bytes")]
    Tags,
    /// A storage node has less than [`CAPACITY_MIN`] bytes.
    #[error("invalid capacity of {0} bytes: must be at least {CAPACITY_MIN}")]
    Capacity(u64),
    /// The layout has more than [`NODES_MAX`] nodes.
    #[error("too many nodes: {0}, but the maximum is {NODES_MAX}")]
    Nodes(usize),
    /// The assignment does not match the roles.
    #[error("the assignment of partitions contradicts the roles")]
    Assignment,
}

/// The minimum capacity of a storage node. With less, a partition could not hold a byte.
pub const CAPACITY_MIN: u64 = 4096;

impl Role {
    /// Checks that a layout may contain this role.
    pub fn check(&self) -> Result<(), LayoutError> {
        let is_valid_name = |name: &String| !name.is_empty() && name.len() <= NAME_MAX;
        if !is_valid_name(&self.zone) {
            return Err(LayoutError::Zone);
        }
        if self.tags.len() > TAGS_MAX || !self.tags.iter().all(is_valid_name) {
            return Err(LayoutError::Tags);
        }
        match self.capacity {
            Some(bytes) if bytes < CAPACITY_MIN => Err(LayoutError::Capacity(bytes)),
            Some(_) | None => Ok(()),
        }
    }
}

impl Parameters {
    /// Checks that a layout may have these parameters.
    pub fn check(&self) -> Result<(), LayoutError> {
        if !(1..=REPLICATION_MAX).contains(&self.replication) {
            return Err(LayoutError::Replication(self.replication));
        }
        if let Redundancy::AtLeast(zones) = self.redundancy
            && !(1..=self.replication).contains(&zones)
        {
            return Err(LayoutError::Redundancy(zones));
        }
        if !(8..=12).contains(&self.bits) {
            return Err(LayoutError::Bits(self.bits));
        }
        if self.primary_zone.as_ref().is_some_and(|zone| !(1..=NAME_MAX).contains(&zone.len())) {
            return Err(LayoutError::Zone);
        }
        self.wanted.as_ref().map_or(Ok(()), |_| self.to_wanted().check())
    }

    /// The parameters as the operator wants them.
    pub fn to_wanted(&self) -> Self {
        let Some(Wish { replication, redundancy, primary_zone }) = self.wanted.clone() else {
            return self.clone();
        };
        Self { replication, redundancy, bits: self.bits, primary_zone, wanted: None }
    }

    /// These parameters, with `wanted` as their wish unless they fulfil it.
    #[must_use]
    pub fn with_wish(self, wanted: Self) -> Self {
        let actual = Self { wanted: None, ..self };
        let is_fulfilled = actual == wanted;
        let Self { replication, redundancy, primary_zone, .. } = wanted;
        let wish = Wish { replication, redundancy, primary_zone };
        Self { wanted: (!is_fulfilled).then_some(wish), ..actual }
    }
}

/// A change of [`Parameters`]; `None` keeps the present value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParametersChange {
    pub replication: Option<u16>,
    pub redundancy: Option<Redundancy>,
    pub bits: Option<u8>,
    pub primary_zone: Option<Option<String>>,
}

impl ParametersChange {
    /// `old` with these changes. They change the wish too, whose other values stay.
    pub fn apply_to(self, old: Parameters) -> Parameters {
        let mut wanted = self.replace_values(old.to_wanted());
        if old.wanted.is_some() {
            wanted.redundancy = wanted.redundancy.limit(wanted.replication.into());
        }
        self.replace_values(old).with_wish(wanted)
    }

    fn replace_values(&self, old: Parameters) -> Parameters {
        Parameters {
            replication: self.replication.unwrap_or(old.replication),
            redundancy: self.redundancy.unwrap_or(old.redundancy),
            bits: self.bits.unwrap_or(old.bits),
            primary_zone: self.primary_zone.clone().unwrap_or(old.primary_zone),
            wanted: None,
        }
    }
}

impl Default for Parameters {
    fn default() -> Self {
        Self {
            replication: 3,
            redundancy: Redundancy::Maximum,
            bits: 8,
            primary_zone: None,
            wanted: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Increases by one with each version, starting at 1.
    #[serde(rename = "v")]
    pub version: u64,
    /// The parameters that the layout was computed for.
    #[serde(rename = "p")]
    pub parameters: Parameters,
    /// All nodes with a role, including gateways.
    #[serde(rename = "n")]
    pub roles: BTreeMap<NodeId, Role>,
    /// All nodes that hold partitions, in order of id. [`Layout::assignment`] refers to them by
    /// index.
    #[serde(rename = "s")]
    pub storage: Vec<NodeId>,
    /// For each partition, as many indices into [`Layout::storage`] as there are copies.
    #[serde(rename = "a")]
    pub assignment: Vec<u16>,
    /// The zones that stored data before a loss, while [`Redundancy::Maximum`] gets fewer of them.
    #[serde(rename = "z", default, skip_serializing_if = "Option::is_none")]
    pub wanted_zones: Option<u16>,
    /// The store still has the one copy that it began with, and nobody has chosen that.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_one_copy_unchosen: bool,
}

impl Layout {
    /// The layout of a single-node cluster: version 1, one copy of everything.
    pub fn single(node: NodeId, role: Role) -> Self {
        let parameters =
            Parameters { replication: 1, redundancy: Redundancy::Maximum, ..Parameters::default() };
        Self {
            version: 1,
            assignment: vec![0; 1 << parameters.bits],
            parameters,
            roles: BTreeMap::from([(node, role)]),
            storage: vec![node],
            wanted_zones: None,
            is_one_copy_unchosen: false,
        }
    }

    /// Checks the invariants that the rest of the program relies on.
    pub fn check(&self) -> Result<(), LayoutError> {
        self.parameters.check()?;
        self.roles.values().try_for_each(Role::check)?;
        if self.roles.len() > NODES_MAX {
            return Err(LayoutError::Nodes(self.roles.len()));
        }
        let copies = usize::from(self.parameters.replication);
        let stores =
            |node: &NodeId| self.roles.get(node).is_some_and(|role| role.capacity.is_some());
        let distinct = |indices: &[u16]| {
            let mut seen = indices.to_vec();
            seen.sort_unstable();
            seen.array_windows().all(|[one, next]| one < next)
                && seen.last().is_none_or(|last| usize::from(*last) < self.storage.len())
        };
        let fits = self.version > 0
            && self.storage.iter().all(stores)
            && self.storage.array_windows().all(|[one, next]| one < next)
            && self.assignment.len() == self.partitions() * copies
            && self.assignment.chunks(copies).all(distinct);
        if fits { Ok(()) } else { Err(LayoutError::Assignment) }
    }

    /// The number of partitions of each node in [`Layout::storage`].
    pub fn partitions_per_node(&self) -> Vec<u64> {
        let mut loads = vec![0; self.storage.len()];
        for index in &self.assignment {
            if let Some(load) = loads.get_mut(usize::from(*index)) {
                *load += 1;
            }
        }
        loads
    }

    /// The bytes that a partition can hold before the first node is full.
    pub fn partition_size(&self) -> u64 {
        let room =
            self.storage.iter().zip(self.partitions_per_node()).filter(|(_, load)| *load > 0);
        let size = room.map(|(node, load)| {
            let capacity = self.roles.get(node).and_then(|role| role.capacity);
            capacity.unwrap_or(0) / load
        });
        size.min().unwrap_or(0)
    }

    pub fn partitions(&self) -> usize {
        1 << self.parameters.bits
    }

    pub fn partition_of(&self, position: Position) -> usize {
        usize::from(position.0 >> (16 - self.parameters.bits))
    }

    /// The nodes that hold a partition, as indices into [`Layout::storage`].
    pub fn replica_indices(&self, partition: usize) -> &[u16] {
        let copies = usize::from(self.parameters.replication);
        self.assignment.get(partition * copies..(partition + 1) * copies).unwrap_or_default()
    }

    /// The nodes that hold a partition, in order of id.
    pub fn replicas(&self, partition: usize) -> Vec<NodeId> {
        let indices = self.replica_indices(partition).iter();
        let mut nodes: Vec<NodeId> =
            indices.filter_map(|index| self.storage.get(usize::from(*index)).copied()).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The zones with storage nodes.
    pub fn list_storage_zones(&self) -> BTreeSet<&str> {
        let roles = self.storage.iter().filter_map(|node| self.roles.get(node));
        roles.map(|role| role.zone.as_str()).collect()
    }

    /// The least number of zones that the copies of an object are in.
    pub fn count_zones_of_copies(&self) -> usize {
        let count = |partition| {
            let roles = self.replicas(partition).into_iter().filter_map(|id| self.roles.get(&id));
            roles.map(|role| &role.zone).collect::<BTreeSet<_>>().len()
        };
        (0..self.partitions()).map(count).min().unwrap_or(0)
    }
}
