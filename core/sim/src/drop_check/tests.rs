use std::time::Duration;

use mews_core::{
    block::disk::Disk,
    store::{Batch, Op, Table},
    table::{encode, key, upload::IntentRow},
    task::Task,
};

use crate::{
    client::{ClientRequest, TestContent},
    cluster::Cluster,
    database::Engine,
    host::Crash,
    planted::KEEPS_FILES_IN_DOUBT,
    stress::Stress,
    swarm::RunPlan,
};

/// Three hosts, each with all rows and the only block of one object.
fn store_object(engine: Engine) -> Stress {
    let mut plan = RunPlan::base_plan(1, 0);
    plan.options.engine = engine;
    plan.zones = vec![0; 3];
    plan.replication = 3;
    plan.spare_hosts = 0;
    plan.gateways = 0;
    plan.disasters.clear();
    plan.network.late_every = 0;
    plan.network.reset_every = 0;
    let content = TestContent { number: 1, len: plan.options.config.block_size as usize };
    let mut stress = Stress::new(1, plan);
    stress.create_cluster().unwrap();
    stress.expect_status(0, &ClientRequest::Put("photo".to_owned(), content), 200).unwrap();
    assert_eq!(take_errors(&mut stress), "");
    stress
}

/// Lets a few seconds pass, and returns what the checkers have found.
fn take_errors(stress: &mut Stress) -> String {
    stress.run_until(stress.cluster.world.now.after(Duration::from_secs(3))).unwrap();
    std::mem::take(&mut stress.clients.errors).join("\n")
}

fn drop_data_at_first_host(stress: &mut Stress) {
    let host = &stress.cluster.hosts[0];
    let (line_key, _) = host.read_rows(Table::BlockList).unwrap().pop_first().unwrap();
    let key = key::intent_of(&line_key).unwrap().to_vec();
    let value = encode(&IntentRow::Dropped);
    let op = Op::Merge { table: Table::Intent, key, value, inline: None };
    let batch = Batch::new(stress.cluster.world.true_time(), vec![op]);
    let node = host.node;
    let task = Task::new("drop", stress.rng.seed(), host.view().unwrap(), move |cx| async move {
        cx.commit(node, batch).await.unwrap();
    });
    stress.cluster.start_task(0, task);
}

fn unlink_block(stress: &Stress, host: usize) {
    let host = &stress.cluster.hosts[host];
    let (_, path) = host.list_block_files(None).pop().unwrap();
    host.disk().unlink(&path).unwrap();
}

#[test]
fn drop_of_live_data_is_reported_with_redb_while_its_other_holders_are_off() {
    let mut stress = store_object(Engine::Redb);
    stress.stop_host(1, Crash::Power);
    stress.stop_host(2, Crash::Power);
    drop_data_at_first_host(&mut stress);
    let errors = take_errors(&mut stress);
    assert!(errors.contains("and photo on hosts [0, 1, 2] names it"), "{errors}");
}

#[test]
fn drop_of_live_data_is_reported_during_a_fork() {
    let mut stress = store_object(Engine::Map);
    stress.cluster.world.is_split_brain = true;
    drop_data_at_first_host(&mut stress);
    let errors = take_errors(&mut stress);
    assert!(errors.starts_with("host 0 drops data"), "{errors}");
}

#[test]
fn unlink_is_reported_only_for_the_last_file_of_a_needed_block() {
    for engine in [Engine::Map, Engine::Redb] {
        let mut stress = store_object(engine);
        unlink_block(&stress, 0);
        unlink_block(&stress, 1);
        assert_eq!(take_errors(&mut stress), "");
        unlink_block(&stress, 2);
        let errors = take_errors(&mut stress);
        assert!(errors.starts_with("host 2 deletes the last file of block"), "{errors}");
    }
}

/// Takes the lists from one host behind the checker's back, as an old snapshot would.
fn remove_lists(stress: &Stress, host: usize) {
    let host = &stress.cluster.hosts[host];
    let keys = host.read_rows(Table::BlockList).unwrap().into_keys();
    let ops = keys.map(|key| Op::Remove { table: Table::BlockList, key }).collect();
    let batch = Batch::new(stress.cluster.world.true_time(), ops);
    let (db, _) = host.stores().unwrap();
    for outcome in db.commit(&[batch]).unwrap() {
        outcome.unwrap();
    }
}

#[test]
fn unlink_is_excused_only_if_a_loss_has_taken_the_line_from_all_hosts() {
    for (is_loss, stripped, is_excused) in [(true, 3, true), (true, 2, false), (false, 3, false)] {
        let mut stress = store_object(Engine::Map);
        if is_loss {
            stress.cluster.world.drop_check.note_loss();
        }
        (0..stripped).for_each(|host| remove_lists(&stress, host));
        (0..3).for_each(|host| unlink_block(&stress, host));
        let errors = take_errors(&mut stress);
        assert_eq!(!errors.contains("deletes the last file"), is_excused, "{errors}");
    }
}

/// Drops the data of all objects wrongly, and unlinks one block on all hosts but the last.
fn drop_wrongly_and_unlink_two_files() -> Stress {
    let mut stress = store_object(Engine::Map);
    let Cluster { hosts, world, .. } = &mut stress.cluster;
    let time = world.true_time();
    while !world.drop_check.drop_live_data(hosts, 0, &mut world.rng, time).unwrap().is_empty() {}
    unlink_block(&stress, 0);
    unlink_block(&stress, 1);
    assert_eq!(take_errors(&mut stress), "");
    stress
}

#[test]
fn last_file_of_wrongly_dropped_data_must_outlast_the_pause() {
    let mut stress = drop_wrongly_and_unlink_two_files();
    unlink_block(&stress, 2);
    let errors = take_errors(&mut stress);
    assert!(errors.starts_with(KEEPS_FILES_IN_DOUBT), "{errors}");
}

#[test]
fn wrongly_dropped_data_may_expire_after_the_pause() {
    let mut stress = drop_wrongly_and_unlink_two_files();
    stress.cluster.world.drop_check.end_pause();
    unlink_block(&stress, 2);
    assert_eq!(take_errors(&mut stress), "");
}
