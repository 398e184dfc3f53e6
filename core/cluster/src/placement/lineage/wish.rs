//! The operator's wish: copies, zones and the primary zone. A loss lowers what a layout has, and
//! never the wish.
//!
//! Each draft starts from the wish, and comes as close to it as its nodes allow. Chosen values are
//! in [`Parameters::wanted`]. Nobody chooses a number of zones under the default redundancy, "as
//! many as there are". So a cluster wants the zones that it has had, until the operator removes
//! one.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::NodeId;

use super::Lineage;
use crate::placement::{
    layout::{DEFAULT_ZONE, Layout, Parameters, Role},
    solve::{self, SolveError, zone_redundancy},
};

/// With fewer copies, a primary zone would have all of them.
const PRIMARY_ZONE_COPIES_MIN: u16 = 3;

/// What a layout lacks of the wanted zones, although it has enough copies for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneGap {
    /// The zones over which each object is spread.
    pub zones: usize,
    pub wanted_zones: usize,
    /// The wanted primary zone, if the layout does without it.
    pub primary_zone: Option<String>,
}

impl ZoneGap {
    /// Whether a layout has a smaller gap than this one, or none.
    pub fn is_narrowed_by(&self, layout: &Layout) -> bool {
        layout.find_zone_gap().is_none_or(|gap| {
            gap.zones > self.zones || (gap.primary_zone.is_none() && self.primary_zone.is_some())
        })
    }
}

/// The zones over which the `wanted` parameters spread each object, if so many `zones` have
/// storage. A wanted primary zone does not count with too few copies: the layout then does without
/// it, and spreads the copies.
fn count_wanted_spread(wanted: &Parameters, zones: usize) -> usize {
    let mut wanted = wanted.clone();
    if wanted.replication < PRIMARY_ZONE_COPIES_MIN {
        wanted.primary_zone = None;
    }
    zone_redundancy(&wanted, zones)
}

impl Layout {
    pub fn find_zone_gap(&self) -> Option<ZoneGap> {
        let copies = self.parameters.replication;
        let wanted = self.parameters.to_wanted();
        let zones = zone_redundancy(&self.parameters, self.list_storage_zones().len());
        let wanted_zones =
            count_wanted_spread(&wanted, self.count_wanted_zones()).min(copies.into());
        let lacks_primary =
            self.parameters.primary_zone.is_none() && copies >= PRIMARY_ZONE_COPIES_MIN;
        let primary_zone = if lacks_primary { wanted.primary_zone } else { None };
        if zones >= wanted_zones && primary_zone.is_none() {
            return None;
        }
        Some(ZoneGap { zones, wanted_zones, primary_zone })
    }

    /// The zones that should have storage nodes.
    fn count_wanted_zones(&self) -> usize {
        self.list_storage_zones().len().max(self.wanted_zones.unwrap_or(0).into())
    }

    /// The only storage node of a store whose one copy nobody has chosen. A first layout shows that
    /// without a mark.
    pub fn find_unchosen_holder(&self) -> Option<(NodeId, &Role)> {
        let [node] = self.storage[..] else { return None };
        let role = self.roles.get(&node)?;
        let is_new_store = self.version == 1 && self.roles.len() == 1 && role.zone == DEFAULT_ZONE;
        (is_new_store || self.is_one_copy_unchosen).then_some((node, role))
    }
}

/// The facts about a change that decide which parts of the wish outlast it.
#[derive(Clone, Copy)]
pub(super) struct Occasion {
    /// Nodes are gone for good, against the operator's will.
    pub is_loss: bool,
    /// The operator has named a number of copies.
    pub has_chosen_copies: bool,
}

impl Lineage {
    /// The next layout with `replication` copies, as close to the `wanted` zones as its nodes
    /// allow.
    pub(super) fn solve_towards_wish(
        &self,
        previous: Option<&Layout>,
        roles: &BTreeMap<NodeId, Role>,
        wanted: &Parameters,
        replication: u16,
    ) -> Result<Layout, SolveError> {
        let stores = roles.values().filter(|role| role.capacity.is_some());
        let zones: BTreeSet<&str> = stores.map(|role| role.zone.as_str()).collect();
        let redundancy = wanted.redundancy.limit(zones.len().min(replication.into()));
        let solve_with = |primary_zone| {
            let actual = Parameters { replication, redundancy, primary_zone, ..wanted.clone() };
            let parameters = actual.with_wish(wanted.clone());
            solve::compute_layout(previous, self.version() + 1, roles.clone(), parameters)
        };
        // Too little may be left of the primary zone, or of the others.
        solve_with(wanted.primary_zone.clone()).or_else(|_| solve_with(None))
    }

    /// Gives the next layout those parts of the wish that are no parameters.
    pub(super) fn pass_on_wish(&self, next: &mut Layout, occasion: Occasion) {
        let Some(base) = self.current() else { return };
        next.is_one_copy_unchosen = base.find_unchosen_holder().is_some()
            && next.storage.len() == 1
            && !occasion.has_chosen_copies;
        let wanted = next.parameters.to_wanted();
        let zones = next.list_storage_zones().len();
        let is_shrunk = zones < base.list_storage_zones().len() && !occasion.is_loss;
        let is_chosen_anew = wanted.redundancy != base.parameters.to_wanted().redundancy;
        let goal = base.count_wanted_zones();
        let is_short = count_wanted_spread(&wanted, zones) < count_wanted_spread(&wanted, goal);
        if is_short && !is_shrunk && !is_chosen_anew {
            next.wanted_zones = u16::try_from(goal).ok();
        }
    }

    /// The newest version that has gone on without lost nodes; 0 if there was none.
    pub fn last_loss_version(&self) -> u64 {
        self.loss_version.max(self.forced_version)
    }

    /// The storage nodes that have left, and whose places in their zones are still free, the latest
    /// first. Empty while the wish is fulfilled: a new node is then no successor. The `absent`
    /// nodes have a staged role, but may never return.
    pub fn list_vacancies(&self, absent: &[NodeId]) -> Vec<(NodeId, Role)> {
        let has_zone_gap = self.current().is_some_and(|layout| layout.find_zone_gap().is_some());
        if !has_zone_gap && self.copies() >= self.wanted_copies() {
            return Vec::new();
        }
        let count_in = |roles: &BTreeMap<NodeId, Role>, zone: &str| {
            roles.values().filter(|role| role.capacity.is_some() && role.zone == zone).count()
        };
        // A staged node has taken its place already.
        let (mut filled, _) = self.proposed();
        filled.retain(|node, _| !absent.contains(node));
        let mut vacancies = Vec::new();
        for layout in self.layouts.values().rev() {
            for (node, role) in layout.roles.iter().filter(|(_, role)| role.capacity.is_some()) {
                let has_left = self.role(*node).is_none() && !filled.contains_key(node);
                if has_left && count_in(&filled, &role.zone) < count_in(&layout.roles, &role.zone) {
                    filled.insert(*node, role.clone());
                    vacancies.push((*node, role.clone()));
                }
            }
        }
        vacancies
    }
}
