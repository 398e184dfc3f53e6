//! The merge laws of lineages, and a version's way from applied to retired.

use std::{collections::BTreeSet, sync::Arc};

use mews_base::{
    id::{ClusterId, NodeId},
    time::Timestamp,
};
use mews_golden::search;
use proptest::prelude::*;

use super::{
    explain::LayoutPlan,
    layout::{Layout, Parameters, Redundancy, Role},
    lineage::{
        ACTIVE_MAX, ApplyError, ClusterMismatch, Lineage, PendingStep, RETIRED_MAX, StageError,
    },
    trackers::Step,
};

const CLUSTER: ClusterId = ClusterId([9; 16]);
const STEPS: [Step; 4] = [Step::Ack, Step::Sync, Step::Read, Step::Offload];

fn node_id(n: u8) -> NodeId {
    NodeId([n; 32])
}

fn build_role(zone: &str, capacity: u64) -> Role {
    Role { zone: zone.to_owned(), capacity: Some(capacity), tags: Vec::new() }
}

fn single_node_lineage() -> Lineage {
    Lineage::new(CLUSTER, Layout::single(node_id(1), build_role("a", 1 << 30)))
}

/// A command executed at some node.
#[derive(Clone, Debug)]
enum LineageCommand {
    Stage(u8, Option<u64>),
    Forget(u8),
    Parameters(u16),
    Apply,
    Revert,
    Reach(usize, u8, u64),
    Advance,
}

fn arbitrary_command() -> impl Strategy<Value = LineageCommand> {
    prop_oneof![
        (1_u8..5, proptest::option::of(1_u64..4)).prop_map(|(n, c)| LineageCommand::Stage(n, c)),
        (1_u8..5).prop_map(LineageCommand::Forget),
        (1_u16..3).prop_map(LineageCommand::Parameters),
        Just(LineageCommand::Apply),
        Just(LineageCommand::Revert),
        (0_usize..4, 1_u8..5, 1_u64..5).prop_map(|(s, n, v)| LineageCommand::Reach(s, n, v)),
        Just(LineageCommand::Advance),
    ]
}

/// Computes the next version and applies it.
fn apply_staged(
    lineage: &mut Lineage,
    version: u64,
    now: Timestamp,
) -> Result<LayoutPlan, ApplyError> {
    lineage.check_can_apply(version)?;
    let draft = lineage.draft()?;
    lineage.apply(draft, CLUSTER, now)
}

fn run_commands(lineage: &mut Lineage, commands: &[LineageCommand], at: u64) {
    for (n, command) in commands.iter().enumerate() {
        let now = Timestamp(at + n as u64);
        // A refused command changes nothing, which is a valid lineage too.
        let _refused = match command {
            LineageCommand::Stage(n, c) => {
                let role = c.map(|c| build_role(if *n < 3 { "a" } else { "b" }, c << 20));
                lineage.stage_role(node_id(*n), role, now).is_ok()
            }
            LineageCommand::Forget(n) => lineage.forget_node(node_id(*n), now).is_ok(),
            LineageCommand::Parameters(replication) => {
                let new = Parameters { replication: *replication, ..Parameters::default() };
                lineage.stage_parameters(new, now).is_ok()
            }
            LineageCommand::Apply => {
                let next = lineage.version() + 1;
                apply_staged(lineage, next, now).is_ok()
            }
            LineageCommand::Revert => {
                lineage.revert(now);
                true
            }
            LineageCommand::Reach(step, n, version) => {
                lineage.record_step(STEPS[*step], node_id(*n), *version)
            }
            LineageCommand::Advance => lineage.retire_versions(),
        };
    }
}

fn merge_lineages(a: &Lineage, b: &Lineage) -> Lineage {
    let mut a = a.clone();
    a.merge(b).expect("the same cluster");
    a
}

fn fork_three_lineages(commands: &[Vec<LineageCommand>; 4]) -> [Lineage; 3] {
    let mut common = single_node_lineage();
    run_commands(&mut common, &commands[0], 1);
    [1, 2, 3].map(|n| {
        let mut lineage = common.clone();
        run_commands(&mut lineage, &commands[n], 100 + n as u64);
        lineage
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search::size(16, 64)))]

    /// Includes conflicting layouts: each of the three lineages applies its own.
    #[test]
    fn merging_is_commutative_associative_and_idempotent(
        commands in proptest::array::uniform4(proptest::collection::vec(arbitrary_command(), 0..8))
    ) {
        let [a, b, c] = fork_three_lineages(&commands);
        prop_assert_eq!(merge_lineages(&a, &a), a.clone());
        prop_assert_eq!(merge_lineages(&a, &b), merge_lineages(&b, &a));
        prop_assert_eq!(merge_lineages(&merge_lineages(&a, &b), &c), merge_lineages(&a, &merge_lineages(&b, &c)));
        prop_assert_eq!(Lineage::decode(&a.encode()), Ok(a));
    }
}

/// Three nodes in three zones. Version 2 is applied to a cluster of one.
fn grow_to_three_nodes() -> Lineage {
    let mut lineage = single_node_lineage();
    let now = Timestamp(1000);
    lineage.stage_role(node_id(2), Some(build_role("b", 1 << 30)), now).expect("staged");
    lineage.stage_role(node_id(3), Some(build_role("c", 1 << 30)), now).expect("staged");
    let parameters = Parameters { replication: 3, ..Parameters::default() };
    lineage.stage_parameters(parameters, now).expect("staged");
    let plan = apply_staged(&mut lineage, 2, now).expect("applied");
    assert_eq!((plan.copies_moved(), plan.tolerance.writes.zones), (512, 1));
    lineage
}

#[test]
fn draft_is_rejected_if_the_staged_changes_differ() {
    let mut lineage = single_node_lineage();
    let early = Timestamp(5);
    let late = Timestamp(9);
    lineage.stage_role(node_id(2), Some(build_role("b", 1 << 30)), early).expect("staged");
    let draft = lineage.draft().expect("a plan");
    lineage.stage_role(node_id(3), Some(build_role("b", 1 << 30)), late).expect("staged");
    let changed = Err(ApplyError::Changed);
    assert_eq!(lineage.apply(draft.clone(), CLUSTER, late), changed, "more is staged");
    lineage.revert(late);
    assert_eq!(lineage.apply(draft, CLUSTER, late), changed, "nothing is staged");
    lineage.stage_role(node_id(3), Some(build_role("b", 1 << 30)), late).expect("staged");
    let draft = lineage.draft().expect("a plan");
    // Steps that nodes take meanwhile do not affect the next version.
    lineage.record_step(Step::Ack, node_id(1), 1);
    assert_eq!(lineage.apply(draft.clone(), CLUSTER, late), Ok(draft.plan.clone()));
    assert_eq!(lineage.current().map(Arc::as_ref), Some(&draft.layout));
    assert_eq!(lineage.apply(draft, CLUSTER, late), Err(ApplyError::WrongVersion { next: 3 }));
}

#[test]
fn forgetting_a_node_unstages_its_role() {
    let mut lineage = single_node_lineage();
    let now = Timestamp(5);
    lineage.stage_role(node_id(2), Some(build_role("b", 1 << 30)), now).expect("staged");
    let before = lineage.clone();
    lineage.forget_node(node_id(2), now).expect("it has no role");
    assert!(lineage.staged().is_empty());
    assert_eq!(lineage.staged().roles().count(), 0, "nobody leaves");
    assert_eq!(apply_staged(&mut lineage, 2, now), Err(ApplyError::NothingStaged));
    assert_eq!(merge_lineages(&lineage, &before), lineage, "others learn of it");
    assert_eq!(merge_lineages(&before, &lineage), lineage);
    assert_eq!(Lineage::decode(&lineage.encode()), Ok(lineage.clone()));
    lineage.stage_role(node_id(2), Some(build_role("b", 1 << 30)), now).expect("staged");
    assert_eq!(lineage.staged().roles().count(), 1, "it may be given one all the same");
    let mut reverted = lineage.clone();
    reverted.revert(now);
    assert!(merge_lineages(&lineage, &reverted).staged().is_empty());
}

fn record_step_for_all(lineage: &mut Lineage, step: Step, version: u64) {
    for node in lineage.members() {
        lineage.record_step(step, node, version);
    }
}

#[test]
fn old_version_retires_after_ack_sync_and_read_steps() {
    let mut lineage = grow_to_three_nodes();
    assert_eq!(lineage.cluster(), Some(CLUSTER), "the cluster stays the same");
    let waits = |lineage: &Lineage, step| {
        lineage.waiting_for().contains(&PendingStep { version: 2, step, nodes: vec![node_id(2)] })
    };
    assert_eq!((lineage.read_version(), lineage.sync_version()), (1, 1));
    for version in [1, 2] {
        for n in [1, 3] {
            lineage.record_step(Step::Ack, node_id(n), version);
        }
    }
    assert!(waits(&lineage, Step::Ack));
    assert_eq!(lineage.sync_version(), 1, "one node may still write by version 1 alone");
    lineage.record_step(Step::Ack, node_id(2), 2);
    assert_eq!((lineage.read_version(), lineage.sync_version()), (1, 2));
    lineage.record_step(Step::Sync, node_id(1), 2);
    lineage.record_step(Step::Sync, node_id(3), 2);
    assert!(waits(&lineage, Step::Sync));
    assert_eq!(lineage.read_version(), 1, "one node lacks data");
    lineage.record_step(Step::Sync, node_id(2), 2);
    assert_eq!(lineage.read_version(), 2);
    assert!(!lineage.retire_versions(), "nobody has said that it reads by version 2");
    record_step_for_all(&mut lineage, Step::Read, 2);
    assert!(lineage.retire_versions());
    assert_eq!((lineage.oldest(), lineage.active().count()), (2, 1));
    assert_eq!(lineage.retired().map(|layout| layout.version).collect::<Vec<_>>(), [1]);
    assert_eq!(lineage.waiting_for(), []);
}

#[test]
fn layout_change_does_not_wait_for_non_members() {
    let mut lineage = grow_to_three_nodes();
    for step in STEPS {
        for n in [1, 2, 3] {
            lineage.record_step(step, node_id(n), 2);
        }
        lineage.record_step(step, node_id(77), 1);
    }
    assert!(lineage.retire_versions());
    assert!(!lineage.record_step(Step::Ack, node_id(1), 99), "there is no such version");
}

#[test]
fn skip_dead_skips_the_sync_only_with_missing_data() {
    let mut lineage = grow_to_three_nodes();
    for step in STEPS {
        lineage.record_step(step, node_id(1), 2);
        lineage.record_step(step, node_id(3), 2);
    }
    assert!(lineage.skip_dead(2, &[node_id(2)], &[], false));
    assert_eq!(lineage.read_version(), 1, "its data is still waited for");
    assert!(lineage.skip_dead(2, &[node_id(2)], &[], true));
    assert_eq!(lineage.read_version(), 2);
    assert!(lineage.retire_versions());
    assert!(!lineage.skip_dead(2, &[node_id(2)], &[], true), "nothing is left to skip");
}

/// Three copies on three nodes, during a layout change.
#[test]
fn version_is_forced_only_if_skipped_nodes_are_a_write_quorum() {
    let skipped = |nodes: &[u8], away: &[u8]| {
        let mut lineage = grow_to_three_nodes();
        for step in STEPS {
            record_step_for_all(&mut lineage, step, 2);
        }
        lineage.retire_versions();
        lineage
            .stage_role(node_id(4), Some(build_role("d", 1 << 30)), Timestamp(2000))
            .expect("staged");
        apply_staged(&mut lineage, 3, Timestamp(2000)).expect("applied");
        let [nodes, away] =
            [nodes, away].map(|of| of.iter().map(|n| node_id(*n)).collect::<Vec<_>>());
        assert!(lineage.skip_dead(3, &nodes, &away, true));
        lineage.forced_version()
    };
    assert_eq!(skipped(&[2], &[2]), 0);
    assert_eq!(skipped(&[2, 3], &[2, 3]), 3);
    assert_eq!(skipped(&[3], &[2, 3]), 3, "the other one was skipped before");
}

#[test]
fn apply_requires_the_next_version_and_matches_the_plan() {
    let mut lineage = single_node_lineage();
    let now = Timestamp(5);
    assert_eq!(apply_staged(&mut lineage, 2, now), Err(ApplyError::NothingStaged));
    lineage.stage_role(node_id(2), Some(build_role("b", 1 << 30)), now).expect("staged");
    assert_eq!(apply_staged(&mut lineage, 1, now), Err(ApplyError::WrongVersion { next: 2 }));
    let draft = lineage.draft().expect("a plan");
    assert_eq!(apply_staged(&mut lineage, 2, now), Ok(draft.plan));
    assert_eq!(lineage.current().map(Arc::as_ref), Some(&draft.layout));
    assert!(lineage.staged().is_empty());
}

#[test]
fn later_staging_and_revert_win_despite_clock_skew() {
    let mut lineage = single_node_lineage();
    lineage
        .stage_role(node_id(2), Some(build_role("b", 1 << 30)), Timestamp(9000))
        .expect("staged");
    lineage.stage_role(node_id(2), Some(build_role("c", 1 << 30)), Timestamp(1)).expect("staged");
    let staged = |lineage: &Lineage| {
        let roles = lineage.staged().roles();
        roles.map(|(_, role)| role.map(|role| role.zone.clone())).collect::<Vec<_>>()
    };
    assert_eq!(staged(&lineage), [Some("c".to_owned())]);
    let before = lineage.clone();
    lineage.revert(Timestamp(2));
    assert!(lineage.staged().is_empty());
    assert!(merge_lineages(&lineage, &before).staged().is_empty(), "it does not come back");
}

#[test]
fn merge_picks_one_of_two_layouts_and_reports_the_conflict() {
    let common = single_node_lineage();
    let with = |n| {
        let mut lineage = common.clone();
        lineage
            .stage_role(node_id(n), Some(build_role("b", 1 << 30)), Timestamp(n.into()))
            .expect("staged");
        apply_staged(&mut lineage, 2, Timestamp(10)).expect("applied");
        for step in STEPS {
            lineage.record_step(step, node_id(1), 2);
        }
        lineage
    };
    let mut a = with(2);
    let b = with(3);
    let merge = a.merge(&b).expect("one cluster");
    assert_eq!(merge.conflict, Some(2));
    assert_eq!(a.conflicts().collect::<Vec<_>>(), [2]);
    let winner = a.current().cloned();
    assert!(winner == with(2).current().cloned() || winner == b.current().cloned());
    let mut loser = if winner == b.current().cloned() { with(2) } else { b };
    loser.merge(&a).expect("one cluster");
    assert_eq!(loser, a, "both sides agree");
    // Even without staged changes, a new version may be applied then. It ends the conflict.
    apply_staged(&mut a, 3, Timestamp(20)).expect("applied");
    for step in STEPS {
        record_step_for_all(&mut a, step, 3);
    }
    assert!(a.retire_versions());
    assert_eq!(a.conflicts().count(), 0);
}

/// Nodes hand over their rows carefully until they have settled with a layout as new as the last
/// split. Here, both sides of the split have settled with their own version.
#[test]
fn merging_two_recovered_sides_forces_the_next_version() {
    let mut common = grow_to_three_nodes();
    for version in [3, 4] {
        let side = |lost: u8| {
            let mut lineage = common.clone();
            let draft = lineage.draft_without(vec![node_id(lost)]).expect("a plan");
            lineage.apply(draft, CLUSTER, Timestamp(version)).expect("applied");
            assert_eq!((lineage.version(), lineage.forced_version()), (version, version));
            lineage
        };
        let a = side(1);
        let b = side(2);
        let both = merge_lineages(&a, &b);
        assert_eq!(both.forced_version(), version + 1);
        assert_eq!(merge_lineages(&b, &a), both);
        assert_eq!(merge_lineages(&merge_lineages(&both, &a), &b), both);
        common = both;
    }
}

/// Otherwise, a node that leaves with the next version keeps deleted rows until the operator
/// decides about them.
#[test]
fn conflict_forces_a_version_only_if_a_side_continued_alone() {
    let common = grow_to_three_nodes();
    let with = |n: u8| {
        let mut lineage = common.clone();
        lineage
            .stage_role(node_id(n), Some(build_role("d", 1 << 30)), Timestamp(2000))
            .expect("staged");
        apply_staged(&mut lineage, 3, Timestamp(2000)).expect("applied");
        lineage.record_step(Step::Ack, node_id(1), 3);
        lineage
    };
    let mut a = with(4);
    let b = with(5);
    let both = merge_lineages(&a, &b);
    assert_eq!((both.conflicts().collect::<Vec<_>>(), both.forced_version()), (vec![3], 0));
    assert!(a.skip_dead(3, &[node_id(2)], &[node_id(2)], true));
    assert_eq!(a.forced_version(), 0, "one node is no write quorum");
    assert_eq!(merge_lineages(&a, &b).forced_version(), 4);
    assert_eq!(merge_lineages(&a, &both).forced_version(), 4, "whichever layout has won");
}

#[test]
fn merge_discards_trackers_of_the_losing_layout() {
    let common = single_node_lineage();
    let with = |n: u8| {
        let mut lineage = common.clone();
        lineage
            .stage_role(node_id(n), Some(build_role("b", 1 << 30)), Timestamp(1))
            .expect("staged");
        apply_staged(&mut lineage, 2, Timestamp(10)).expect("applied");
        lineage.record_step(Step::Ack, node_id(n), 2);
        lineage
    };
    let two = with(2);
    let three = with(3);
    let both = merge_lineages(&two, &three);
    let won = u8::from(both.current() == three.current()) + 2;
    assert_eq!(both.trackers().get(Step::Ack, node_id(won)), 2);
    assert_eq!(both.trackers().get(Step::Ack, node_id(5 - won)), 1);
}

#[test]
fn lineages_of_different_clusters_do_not_merge() {
    let mut ours = single_node_lineage();
    let theirs = ClusterId([3; 16]);
    let other = Lineage::new(theirs, Layout::single(node_id(2), build_role("a", 1 << 30)));
    assert_eq!(ours.merge(&other), Err(ClusterMismatch { ours: CLUSTER, theirs }));
    assert_eq!(ours, single_node_lineage());
    let mut empty = Lineage::default();
    assert!(empty.merge(&ours).is_ok_and(|merged| merged.layouts));
    assert_eq!(empty, ours);
}

#[test]
fn drain_replace_and_forget_check_the_role_of_the_node() {
    let mut lineage = grow_to_three_nodes();
    let now = Timestamp(2000);
    assert_eq!(lineage.stage_drain(node_id(9), now), Err(StageError::NoRole(node_id(9))));
    assert_eq!(lineage.forget_node(node_id(3), now), Err(StageError::InUse(node_id(3))));
    lineage.stage_replacement(node_id(3), node_id(4), now).expect("staged");
    assert_eq!(
        lineage.stage_replacement(node_id(1), node_id(2), now),
        Err(StageError::InUse(node_id(2)))
    );
    let plan = apply_staged(&mut lineage, 3, now).expect("applied");
    assert_eq!(
        plan.copies_moved(),
        256,
        "the new node fetches what the old one had, and no other does"
    );
    assert_eq!(lineage.role(node_id(4)), Some(&build_role("c", 1 << 30)));
    for step in STEPS {
        record_step_for_all(&mut lineage, step, 3);
    }
    lineage.retire_versions();
    assert_eq!(lineage.forget_node(node_id(3), now), Ok(()));
}

#[test]
fn numbers_of_active_and_retired_versions_are_bounded() {
    let mut lineage = single_node_lineage();
    for version in 2..30 {
        let capacity = (1 << 30) + version;
        lineage
            .stage_role(node_id(1), Some(build_role("a", capacity)), Timestamp(version))
            .expect("staged");
        let applied = apply_staged(&mut lineage, version, Timestamp(version));
        if version > ACTIVE_MAX as u64 {
            assert_eq!(applied, Err(ApplyError::InTransition));
            break;
        }
        assert!(applied.is_ok());
    }
    for version in ACTIVE_MAX as u64..30 {
        for step in STEPS {
            lineage.record_step(step, node_id(1), version);
        }
        lineage.retire_versions();
        lineage
            .stage_role(node_id(1), Some(build_role("a", 1 << 31)), Timestamp(version))
            .expect("staged");
        apply_staged(&mut lineage, version + 1, Timestamp(version)).expect("applied");
    }
    assert_eq!(lineage.retired().count(), RETIRED_MAX);
    assert_eq!(lineage.trackers().get(Step::Read, node_id(1)), 29);
}

/// Node 3 has not offloaded since version 1, which is pruned from the lineage.
#[test]
fn lineage_lists_nodes_that_have_not_offloaded_pruned_layouts() {
    let mut lineage = grow_to_three_nodes();
    let last = 2 + RETIRED_MAX as u64;
    for version in 2..=last {
        assert_eq!(lineage.stale_holders(), BTreeSet::new(), "{version}");
        for step in [Step::Ack, Step::Sync, Step::Read] {
            record_step_for_all(&mut lineage, step, version);
        }
        for n in [1, 2] {
            lineage.record_step(Step::Offload, node_id(n), version);
        }
        lineage.retire_versions();
        let capacity = (1 << 30) + version;
        let now = Timestamp(version * 1000);
        lineage.stage_role(node_id(1), Some(build_role("a", capacity)), now).expect("staged");
        apply_staged(&mut lineage, version + 1, now).expect("applied");
    }
    assert_eq!(lineage.stale_holders(), BTreeSet::from([node_id(3)]));
    assert_eq!(
        Lineage::decode(&lineage.encode()).map(|same| same.stale_holders()),
        Ok(lineage.stale_holders())
    );
    lineage.record_step(Step::Offload, node_id(3), last);
    assert_eq!(lineage.stale_holders(), BTreeSet::new());
}

#[test]
fn partition_count_cannot_change_after_the_first_layout() {
    let mut lineage = single_node_lineage();
    let more = Parameters {
        replication: 1,
        redundancy: Redundancy::Maximum,
        bits: 12,
        primary_zone: None,
        wanted: None,
    };
    assert_eq!(lineage.stage_parameters(more.clone(), Timestamp(1)), Err(StageError::BitsAreFixed));
    assert_eq!(Lineage::default().stage_parameters(more, Timestamp(1)), Ok(()));
}

#[test]
fn decode_rejects_truncated_padded_and_unknown_formats() {
    let good = grow_to_three_nodes().encode();
    for at in 0..good.len() {
        assert!(Lineage::decode(&good[..at]).is_err(), "cut at {at}");
    }
    let mut other = good.clone();
    other[0] = 9;
    assert!(Lineage::decode(&other).is_err_and(|error| error.contains("format 9")));
    let mut longer = good;
    longer.push(0);
    assert!(Lineage::decode(&longer).is_err());
}

/// A new encoding needs a new sample. This one must decode for ever.
#[test]
fn lineage_encoding_matches_the_golden_file() {
    let file = include_str!("../../../../testdata/encodings/layout-1.txt");
    let sample = file.lines().find(|line| !line.starts_with('#')).expect("a sample");
    let mut lineage = grow_to_three_nodes();
    // The sample names no level.
    lineage.cap_levels(mews_base::level::Level::default());
    lineage.record_step(Step::Ack, node_id(1), 2);
    lineage.stage_role(node_id(3), None, Timestamp(5000)).expect("staged");
    let ours = hex::encode(lineage.encode());
    assert_eq!(ours, sample, "it is written in another way now: that is a new format");
    let decoded = Lineage::decode(&hex::decode(sample).expect("hexadecimal"));
    assert_eq!(decoded, Ok(lineage), "it has changed its meaning");
}

#[test]
fn plan_text_matches_the_golden_file() {
    let mut lineage = single_node_lineage();
    let now = Timestamp(1);
    for (n, zone) in [(2, "b"), (3, "c")] {
        lineage.stage_role(node_id(n), Some(build_role(zone, 1 << 40)), now).expect("staged");
    }
    let gateway = Role { capacity: None, ..build_role("a", 0) };
    lineage.stage_role(node_id(4), Some(gateway), now).expect("staged");
    let two = Parameters { replication: 2, ..Parameters::default() };
    lineage.stage_parameters(two, now).expect("staged");
    let plan = lineage.draft().expect("a plan").plan;
    mews_golden::check("testdata/layout/grow.txt", &plan.to_string());
    // 1 GiB stored, of which so many partitions are fetched.
    assert_eq!(plan.bytes_moved(1 << 30), (1 << 22) * plan.copies_moved());
}

/// Applies a layout in which the nodes 1 to 3 store data, and retires all earlier ones.
fn settle_on_copies(lineage: &mut Lineage, replication: u16) {
    let version = lineage.version() + 1;
    let now = Timestamp(version);
    for (n, zone) in [(1, "a"), (2, "b"), (3, "c")] {
        lineage.stage_role(node_id(n), Some(build_role(zone, 1 << 30)), now).expect("staged");
    }
    let parameters = Parameters { replication, ..Parameters::default() };
    lineage.stage_parameters(parameters, now).expect("staged");
    apply_staged(lineage, version, now).expect("applied");
    for step in STEPS {
        for n in 1..=4 {
            lineage.record_step(step, node_id(n), version);
        }
    }
    lineage.retire_versions();
    assert_eq!(lineage.active().count(), 1);
}

#[test]
fn a_lost_gateway_waits_only_for_the_copies_of_its_last_layout() {
    let mut lineage = single_node_lineage();
    let gateway = node_id(4);
    let role = Role { capacity: None, ..build_role("a", 0) };
    lineage.stage_role(gateway, Some(role), Timestamp(1)).expect("staged");
    settle_on_copies(&mut lineage, 3);
    settle_on_copies(&mut lineage, 2);
    let recovery = lineage.draft_without(vec![node_id(2), node_id(3), gateway]).expect("a plan");
    lineage.apply(recovery, CLUSTER, Timestamp(4)).expect("applied");
    assert!(lineage.lacks_copies_without(gateway), "one of two copies is left");

    settle_on_copies(&mut lineage, 2);
    assert!(lineage.is_left_out(gateway));
    assert!(!lineage.lacks_copies_without(gateway));
}
