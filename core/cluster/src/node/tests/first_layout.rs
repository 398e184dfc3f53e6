use mews_base::{
    id::NodeId,
    seed::Seed,
    time::{Instant, Now, Timestamp},
};

use crate::{
    node::{
        Node, SavedState, Setup,
        control::{self, CommandError},
        layouts,
    },
    placement::layout::{Parameters, ParametersChange, Redundancy},
    view::Config,
};

const NOW: Now = Now { mono: Instant(1), wall: Timestamp(1000) };

fn create_node(replication_factor: u16, alone: bool) -> Node {
    let config = Config { replication_factor, ..Config::default() };
    let mut setup = Setup::single_node(NodeId([7; 32]), 1, config, Seed::new([1; 32]));
    if !alone {
        setup.saved = SavedState::default();
    }
    crate::testing::create_idle_node(setup, NOW)
}

fn stage_own_role(node: &mut Node, parameters: Option<ParametersChange>) -> Option<Parameters> {
    let roles = vec![(NodeId([7; 32]), Some(layouts::default_role(1 << 40)))];
    node.control(NOW, control::Stage { roles, parameters, force: false }).expect("a sound role");
    node.lineage().staged().parameters()
}

#[test]
fn first_layout_takes_the_configured_replication_factor() {
    let mut fresh = create_node(2, false);
    let staged = stage_own_role(&mut fresh, None).expect("they are staged with the first role");
    assert_eq!(staged, Parameters { replication: 2, ..Parameters::default() });
    let chosen = Parameters { replication: 1, ..Parameters::default() };
    let change = ParametersChange { replication: Some(1), ..ParametersChange::default() };
    assert_eq!(stage_own_role(&mut fresh, Some(change)), Some(chosen.clone()));
    assert_eq!(stage_own_role(&mut fresh, None), Some(chosen), "what somebody chose stays");
}

#[test]
fn staged_parameters_override_only_the_fields_that_they_set() {
    let mut fresh = create_node(2, false);
    assert_eq!(fresh.status(NOW).parameters.replication, 2, "before anything is staged");
    let redundancy = Some(Redundancy::AtLeast(1));
    let change = ParametersChange { redundancy, ..ParametersChange::default() };
    let changed =
        Parameters { replication: 2, redundancy: Redundancy::AtLeast(1), ..Parameters::default() };
    assert_eq!(stage_own_role(&mut fresh, Some(change)), Some(changed.clone()));
    assert_eq!(fresh.status(NOW).parameters.replication, 2, "and after");
    let change = ParametersChange { bits: Some(9), ..ParametersChange::default() };
    assert_eq!(stage_own_role(&mut fresh, Some(change)), Some(Parameters { bits: 9, ..changed }));
    let mut grown = create_node(3, true);
    let change = ParametersChange { redundancy, ..ParametersChange::default() };
    let upon = stage_own_role(&mut grown, Some(change)).expect("they are staged");
    assert_eq!(upon.replication, 1, "a layout is in force, and its number stays");
    assert_eq!(grown.status(NOW).parameters.redundancy, Redundancy::Maximum);
}

#[test]
fn active_layout_overrides_the_configured_replication_factor() {
    let mut grown = create_node(3, true);
    assert_eq!(stage_own_role(&mut grown, None), None);
    assert_eq!(grown.find_replication_mismatch(), Some(1));
    assert_eq!(create_node(1, true).find_replication_mismatch(), None);
    assert_eq!(create_node(3, false).find_replication_mismatch(), None, "there is none yet");
}

#[test]
fn staging_a_role_for_an_unknown_node_needs_force() {
    let mut node = create_node(3, true);
    let met = NodeId([8; 32]);
    let mistyped = NodeId([9; 32]);
    let stage = |id, force| {
        let roles = vec![(id, Some(layouts::default_role(1 << 40)))];
        control::Stage { roles, parameters: None, force }
    };
    let contact = format!("{met}@10.0.0.8:3901").parse().expect("a place");
    node.control(NOW, control::Connect(vec![contact]));
    assert!(node.control(NOW, stage(met, false)).is_ok());
    let unknown = Err(CommandError::Unknown(mistyped));
    assert_eq!(node.control(NOW, stage(mistyped, false)).map(drop), unknown);
    let old = NodeId([7; 32]);
    assert_eq!(node.control(NOW, control::Replace { old, new: mistyped }).map(drop), unknown);
    let roles = vec![(met, None)];
    let leave = control::Stage { roles, parameters: None, force: false };
    assert!(node.control(NOW, leave).is_ok());
    assert!(node.control(NOW, stage(mistyped, true)).is_ok(), "the operator knows");
}
