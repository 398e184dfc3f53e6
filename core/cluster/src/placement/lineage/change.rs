//! Versions that follow from a fact about machines, such as a loss or a join, instead of from
//! staged changes.

use std::collections::BTreeMap;

use mews_base::id::NodeId;

use super::{ApplyError, Draft, Lineage, wish::Occasion};
use crate::placement::{
    explain,
    layout::{Layout, Role},
};

/// The difference between the newest layout and the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Nodes that are gone for good. The others' quorums no longer need them.
    pub lost: Vec<NodeId>,
    /// `None` removes a node, which then hands over its data.
    pub roles: BTreeMap<NodeId, Option<Role>>,
    /// By default as many as before. There are never more than storage nodes.
    pub copies: Option<u16>,
    pub wanted_copies: Option<u16>,
}

impl Lineage {
    /// The copies that the operator has chosen; 0 before the first layout. A loss lowers only those
    /// of the layout.
    pub fn wanted_copies(&self) -> u16 {
        self.current().map_or(0, |layout| layout.parameters.to_wanted().replication)
    }

    /// The copies of the newest layout; 0 before the first one.
    pub fn copies(&self) -> u16 {
        self.current().map_or(0, |layout| layout.parameters.replication)
    }

    /// The newest role of a node among the kept layouts, with that layout's version.
    pub fn find_last_role(&self, node: NodeId) -> Option<(u64, &Role)> {
        let mut newest_first = self.layouts.values().rev();
        newest_first.find_map(|layout| Some((layout.version, layout.roles.get(&node)?)))
    }

    /// Whether a node is lost, or was removed and has handed over everything.
    pub fn is_gone(&self, node: NodeId) -> bool {
        let is_drained = |since: &u64| self.find_last_role(node).is_none_or(|it| it.0 < *since);
        self.is_left_out(node) || self.drained_nodes.get(&node).is_some_and(is_drained)
    }

    /// Records that a removed node has handed over everything. The caller has the proof.
    pub fn record_drained(&mut self, node: NodeId) {
        let last = self.find_last_role(node).map(|(version, _)| version);
        if let Some(last) = last.filter(|last| *last < self.oldest_active) {
            self.drained_nodes.insert(node, last + 1);
        }
    }

    /// Whether the `lost` nodes may have acknowledged writes that no reachable node has seen.
    /// `away` are all unreachable nodes.
    pub fn may_lose_writes_without(&self, lost: &[NodeId], away: &[NodeId]) -> bool {
        let has_lost_node = |set: &[NodeId]| set.iter().any(|node| lost.contains(node));
        self.may_have_written_apart(&[lost, away].concat(), has_lost_node)
    }

    /// The roles of the newest layout after a change.
    pub fn list_roles_after(&self, change: &Change) -> BTreeMap<NodeId, Role> {
        let mut roles = self.current().map_or_default(|layout| layout.roles.clone());
        for (node, role) in &change.roles {
            match role {
                Some(role) => roles.insert(*node, role.clone()),
                None => roles.remove(node),
            };
        }
        roles.retain(|node, _| !change.lost.contains(node));
        roles
    }

    /// The storage nodes of the newest layout after a change.
    pub fn count_storage_after(&self, change: &Change) -> u16 {
        let roles = self.list_roles_after(change);
        let count = roles.values().filter(|role| role.capacity.is_some()).count();
        u16::try_from(count).unwrap_or(u16::MAX)
    }

    /// Computes the version of `mews layout recover`. It is forced, and discards all staged
    /// changes.
    pub fn draft_without(&self, lost: Vec<NodeId>) -> Result<Draft, ApplyError> {
        let draft = self.draft_change(&Change { lost, ..Change::default() })?;
        let is_forced = !draft.lost.is_empty();
        Ok(Draft { staged: Some(self.staged.clone()), is_forced, ..draft })
    }

    /// Computes the next version, as close to the wanted parameters as its nodes allow. It is not
    /// forced.
    pub fn draft_change(&self, change: &Change) -> Result<Draft, ApplyError> {
        let base = self.current().cloned().ok_or(ApplyError::NothingStaged)?;
        let roles = self.list_roles_after(change);
        let mut wanted = base.parameters.to_wanted();
        wanted.replication = change.wanted_copies.unwrap_or(wanted.replication);
        wanted.redundancy = wanted.redundancy.limit(wanted.replication.into());
        let copies = change.copies.unwrap_or(base.parameters.replication);
        let replication = copies.min(self.count_storage_after(change)).max(1);
        let previous = self.find_layout_before_loss(change).unwrap_or(&base);
        let mut layout = self.solve_towards_wish(Some(previous), &roles, &wanted, replication)?;
        let occasion = Occasion {
            is_loss: !change.lost.is_empty(),
            has_chosen_copies: change.wanted_copies.is_some(),
        };
        self.pass_on_wish(&mut layout, occasion);
        let plan = explain::compare_layouts(Some(&base), &layout);
        let lost = change.lost.clone();
        Ok(Draft { base: Some(base), staged: None, lost, is_forced: false, layout, plan })
    }

    /// The layout before the newest one, if that has lost one node, and the change only adds one in
    /// its zone. From there, the new node gets the same partitions, and the others need no more
    /// than they had.
    fn find_layout_before_loss(&self, change: &Change) -> Option<&Layout> {
        let before = self.layout(self.version().checked_sub(1)?)?;
        let lost = self.lost_nodes.iter().filter(|(_, since)| **since == self.version());
        let old: Vec<&Role> = lost.filter_map(|(node, _)| before.roles.get(node)).collect();
        let new: Vec<&Option<Role>> = change.roles.values().collect();
        let is_successor =
            matches!((&old[..], &new[..]), ([old], [Some(new)]) if old.zone == new.zone);
        (is_successor && change.lost.is_empty()).then_some(before.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use mews_base::{id::ClusterId, time::Timestamp};

    use super::*;
    use crate::{
        placement::{
            layout::{DEFAULT_ZONE, Parameters, ParametersChange, Redundancy},
            lineage::{RETIRED_MAX, Relation, ZoneGap},
            solve,
            trackers::Step,
        },
        testing::node_id,
        view::{Config, Consistency, Ring, View},
    };

    const NOW: Timestamp = Timestamp(1);

    fn build_role(zone: char) -> Role {
        Role { zone: zone.to_string(), capacity: Some(1 << 30), tags: Vec::new() }
    }

    /// One node for each letter, in that zone.
    fn build_lineage(zones: &str, parameters: Parameters) -> Lineage {
        let roles = zones.chars().enumerate().map(|(at, zone)| (node_id(at), build_role(zone)));
        let layout = solve::compute_layout(None, 1, roles.collect(), parameters).expect("a layout");
        let mut lineage = Lineage::new(ClusterId([1; 16]), layout);
        finish_change(&mut lineage);
        lineage
    }

    fn finish_change(lineage: &mut Lineage) {
        for node in lineage.members() {
            for step in [Step::Ack, Step::Sync, Step::Read] {
                lineage.record_step(step, node, lineage.version());
            }
        }
        lineage.retire_versions();
    }

    fn apply_change(lineage: &mut Lineage, change: &Change) {
        let draft = lineage.draft_change(change).expect("a layout");
        lineage.apply(draft, ClusterId::default(), NOW).expect("it is the next version");
        assert_eq!(Lineage::decode(&lineage.encode()).as_ref(), Ok(&*lineage));
    }

    fn lose_node(index: usize) -> Change {
        Change { lost: vec![node_id(index)], ..Change::default() }
    }

    fn add_node(index: usize, zone: char) -> Change {
        let roles = BTreeMap::from([(node_id(index), Some(build_role(zone)))]);
        Change { roles, copies: Some(3), ..Change::default() }
    }

    #[test]
    fn a_replacement_restores_copies_zones_and_primary_zone() {
        let primary_zone = Some("a".to_owned());
        let chosen = Parameters {
            redundancy: Redundancy::AtLeast(2),
            primary_zone,
            ..Parameters::default()
        };
        let mut lineage = build_lineage("aab", chosen.clone());
        apply_change(&mut lineage, &lose_node(2));
        assert_eq!((lineage.copies(), lineage.wanted_copies()), (2, 3));
        apply_change(&mut lineage, &add_node(3, 'b'));
        assert_eq!(lineage.current().map(|it| &it.parameters), Some(&chosen));
    }

    #[test]
    fn only_a_replication_factor_ends_the_wish_for_copies() {
        let mut lineage = build_lineage("abc", Parameters::default());
        apply_change(&mut lineage, &lose_node(2));
        let lowered = lineage.proposed().1;
        let zones =
            ParametersChange { redundancy: Some(Redundancy::AtLeast(1)), ..Default::default() };
        let wanted = zones.apply_to(lowered.clone()).to_wanted();
        assert_eq!((wanted.replication, wanted.redundancy), (3, Redundancy::AtLeast(1)));
        let copies = ParametersChange { replication: Some(2), ..Default::default() };
        assert_eq!(copies.apply_to(lowered).wanted, None);
    }

    fn remove_node(index: usize) -> Change {
        Change { roles: BTreeMap::from([(node_id(index), None)]), ..Change::default() }
    }

    fn find_gap(lineage: &Lineage) -> Option<(usize, usize)> {
        let ZoneGap { zones, wanted_zones, .. } = lineage.current()?.find_zone_gap()?;
        Some((zones, wanted_zones))
    }

    #[test]
    fn a_lost_zone_stays_wanted_when_a_cluster_with_a_primary_zone_keeps_two_copies() {
        let chosen = Parameters { primary_zone: Some("a".to_owned()), ..Parameters::default() };
        let mut lineage = build_lineage("aab", chosen);
        apply_change(&mut lineage, &lose_node(2));
        assert_eq!(find_gap(&lineage), Some((1, 2)));
        apply_change(&mut lineage, &Change { wanted_copies: Some(2), ..Change::default() });
        assert_eq!(find_gap(&lineage), Some((1, 2)));
    }

    #[test]
    fn a_lost_zone_stays_wanted_until_a_node_is_in_a_third_zone_again() {
        let mut lineage = build_lineage("aabc", Parameters::default());
        apply_change(&mut lineage, &lose_node(3));
        assert_eq!(find_gap(&lineage), Some((2, 3)));
        assert_eq!(lineage.list_vacancies(&[]), [(node_id(3), build_role('c'))]);
        apply_change(&mut lineage, &add_node(4, 'a'));
        assert_eq!(find_gap(&lineage), Some((2, 3)));
        apply_change(&mut lineage, &add_node(5, 'd'));
        assert_eq!((find_gap(&lineage), lineage.list_vacancies(&[])), (None, vec![]));
    }

    #[test]
    fn a_zone_that_the_operator_removes_is_no_longer_wanted() {
        let mut lineage = build_lineage("aabc", Parameters::default());
        apply_change(&mut lineage, &remove_node(3));
        assert_eq!(find_gap(&lineage), None);
    }

    #[test]
    fn missing_copies_alone_are_no_gap_of_zones() {
        let mut lineage = build_lineage("abc", Parameters::default());
        apply_change(&mut lineage, &lose_node(2));
        assert_eq!(find_gap(&lineage), None);
        apply_change(&mut lineage, &add_node(3, 'a'));
        assert_eq!(find_gap(&lineage), Some((2, 3)));
    }

    #[test]
    fn staged_changes_start_from_the_wish() {
        let chosen = Parameters { redundancy: Redundancy::AtLeast(2), ..Parameters::default() };
        let mut lineage = build_lineage("aaab", chosen.clone());
        apply_change(&mut lineage, &lose_node(3));
        assert_eq!(find_gap(&lineage), Some((1, 2)));
        let copies = ParametersChange { replication: Some(3), ..Default::default() };
        lineage.stage_parameters(copies.apply_to(lineage.proposed().1), NOW).expect("valid");
        lineage.stage_role(node_id(4), Some(build_role('b')), NOW).expect("a valid role");
        assert_eq!(lineage.draft().expect("a layout").layout.parameters, chosen);
    }

    #[test]
    fn one_copy_stays_unchosen_when_the_store_moves() {
        let role = Role { zone: DEFAULT_ZONE.to_owned(), ..build_role('a') };
        let mut lineage =
            Lineage::new(ClusterId([1; 16]), Layout::single(node_id(0), role.clone()));
        let find_holder = |lineage: &Lineage| Some(lineage.current()?.find_unchosen_holder()?.0);
        let roles = BTreeMap::from([(node_id(0), None), (node_id(1), Some(role))]);
        apply_change(&mut lineage, &Change { roles, ..Change::default() });
        assert_eq!(find_holder(&lineage), Some(node_id(1)));
        apply_change(&mut lineage, &Change { wanted_copies: Some(1), ..Change::default() });
        assert_eq!(find_holder(&lineage), None);
    }

    #[test]
    fn a_successor_gets_the_partitions_of_the_lost_node() {
        let mut lineage = build_lineage("abcde", Parameters::default());
        let list_partitions = |lineage: &Lineage, index| -> Vec<usize> {
            let layout = lineage.current().expect("a layout");
            (0..256).filter(|at| layout.replicas(*at).contains(&node_id(index))).collect()
        };
        let before = list_partitions(&lineage, 1);
        apply_change(&mut lineage, &lose_node(1));
        finish_change(&mut lineage);
        apply_change(&mut lineage, &add_node(7, 'b'));
        let after = list_partitions(&lineage, 7);
        // Equal nodes differ by a partition, and the order of their IDs decides which have more.
        assert!(after.iter().filter(|at| !before.contains(at)).count() <= 1, "{after:?}");
    }

    #[test]
    fn a_loss_leaves_the_changes_of_others_staged() {
        let mut lineage = build_lineage("abc", Parameters::default());
        lineage.stage_drain(node_id(2), NOW).expect("it has a role");
        lineage.stage_role(node_id(5), Some(build_role('x')), NOW).expect("a valid role");
        apply_change(&mut lineage, &lose_node(2));
        let staged: Vec<NodeId> = lineage.staged().roles().map(|(node, _)| node).collect();
        assert_eq!((staged, lineage.role(node_id(5))), (vec![node_id(5)], None));
    }

    #[test]
    fn two_losses_in_a_row_count_as_one_write_quorum() {
        let mut lineage = build_lineage("abc", Parameters::default());
        assert!(!lineage.may_lose_writes_without(&[node_id(2)], &[]));
        assert!(lineage.may_lose_writes_without(&[node_id(2)], &[node_id(1)]));
        apply_change(&mut lineage, &lose_node(2));
        assert!(lineage.may_lose_writes_without(&[node_id(1)], &[]));
        finish_change(&mut lineage);
        assert!(!lineage.may_lose_writes_without(&[node_id(1)], &[]), "each write needs both");
    }

    #[test]
    fn reads_stay_with_a_leaving_node_if_the_others_are_lost_before_they_sync() {
        let mut lineage = build_lineage("abc", Parameters::default());
        apply_change(&mut lineage, &remove_node(0));
        apply_change(&mut lineage, &add_node(3, 'd'));
        apply_change(&mut lineage, &lose_node(1));
        apply_change(&mut lineage, &lose_node(2));
        assert_eq!(lineage.read_version(), 1);
        finish_change(&mut lineage);
        assert_eq!(lineage.read_version(), lineage.version());
    }

    #[test]
    fn new_nodes_answer_each_other_if_all_earlier_ones_are_lost() {
        let mut lineage = build_lineage("a", Parameters { replication: 1, ..Default::default() });
        apply_change(&mut lineage, &add_node(1, 'b'));
        apply_change(&mut lineage, &add_node(2, 'c'));
        apply_change(&mut lineage, &lose_node(0));
        let active: Vec<&Layout> = lineage.active().map(AsRef::as_ref).collect();
        let read = lineage.read_version();
        let ring = Ring::new(&active, read, &[], Consistency::Consistent, &|node| (0, node))
            .without_lost(&|node, version| lineage.is_lost(node, version), &lineage.members());
        let view = View::single(node_id(1), 1, Config::default());
        assert!(View { ring, complete_version: 0, ..view }.vouches_for(read));
    }

    #[test]
    fn a_lost_node_makes_no_quorum_with_the_last_one() {
        let mut lineage = build_lineage("abc", Parameters::default());
        let pair = [node_id(0), node_id(1)].into();
        assert!(lineage.has_quorum_among(&pair));
        apply_change(&mut lineage, &lose_node(1));
        apply_change(&mut lineage, &lose_node(2));
        assert!(!lineage.has_quorum_among(&pair));
    }

    #[test]
    fn a_pruned_loss_is_no_fork() {
        let mut lineage = build_lineage("abcd", Parameters::default());
        apply_change(&mut lineage, &lose_node(3));
        let lagging = lineage.clone();
        for _ in 0..=RETIRED_MAX {
            apply_change(&mut lineage, &Change::default());
            finish_change(&mut lineage);
        }
        assert_eq!((lineage.has_recovery(), lineage.forced_version()), (false, 0));
        assert_eq!(lineage.compare(&lagging, node_id(0)), Relation::Same);
    }

    #[test]
    fn a_drained_node_is_gone_until_it_has_a_role_again() {
        let mut lineage = build_lineage("abcd", Parameters::default());
        let roles = BTreeMap::from([(node_id(3), None)]);
        apply_change(&mut lineage, &Change { roles, ..Change::default() });
        lineage.record_drained(node_id(3));
        assert!(!lineage.is_gone(node_id(3)), "its layout is still in force");
        finish_change(&mut lineage);
        lineage.record_drained(node_id(3));
        assert!(lineage.is_gone(node_id(3)));
        apply_change(&mut lineage, &add_node(3, 'd'));
        assert!(!lineage.is_gone(node_id(3)));
    }
}
