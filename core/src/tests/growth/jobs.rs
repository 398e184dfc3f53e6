//! A scenario for each job. It gives the job work, measures it, and asserts that the work is done.

use std::time::Duration;

use serde_json::json;

use super::{
    Checker,
    Traffic::{Flat, Linear},
    repairs,
    store::{DAY, Dimension, EXPIRY_DAYS, HOUR, Item, Store, VERSIONED, spread_partitions},
};
use crate::{
    acme::Authority,
    block::disk::Disk,
    job::{Job, repair::Repair},
    store::{Table, kept, trash},
    table::{
        self,
        access::BucketRow,
        upload::{IntentRow, UploadRow},
    },
    testing::{
        Req,
        cluster::{Delivery, node_id},
    },
    view::Resharding,
};

/// Runs each arm of an exhaustive `match`, so a new job compiles only with a scenario.
macro_rules! match_each_job {
    ($($job:path => $check:expr,)*) => {
        for job in [$($job),*] {
            match job {
                $($job => $check,)*
            }
        }
    };
}

pub(super) fn check_jobs(checker: &mut Checker) {
    match_each_job! {
        Job::Queue => checker.compare("queue", free_deleted_data),
        Job::Intents => checker.compare("intents", drop_interrupted_writes),
        Job::Uploads => checker.compare("uploads", abort_idle_uploads),
        Job::Lifecycle => checker.compare("lifecycle", expire_objects),
        Job::Orphans => checker.compare("orphans", find_orphan),
        Job::Scrub => checker.compare("scrub", find_damaged_block),
        Job::Fetch => checker.compare("fetch", refill_disk),
        Job::Sync => checker.compare("sync", catch_up),
        Job::Offload => checker.compare("offload", replace_node),
        Job::Repair => repairs::check_repairs(checker),
        Job::Snapshot => checker.compare("snapshot", rotate_snapshots),
        Job::Certificates => checker.compare("certificates", order_certificate),
        Job::Events => checker.compare("events", deliver_events),
        Job::Reshard => checker.compare("reshard", move_buckets),
        Job::Watch => checker.compare("watch", report_state),
        Job::Keep => checker.compare("keep", keep_old_data),
        Job::Alerts => checker.compare("alerts", send_heartbeat),
        Job::Access => checker.compare("access", learn_missed_key),
        Job::Quotas => checker.compare("quotas", find_full_quota),
        Job::Trash => checker.compare("trash", empty_trash),
    }
}

/// Long enough for the tombstones, too.
fn drain_queue(store: &mut Store) {
    store.repeat_job(Job::Queue, 5, DAY + 2 * HOUR);
}

fn free_deleted_data(store: &mut Store) {
    let version = store.contents.versions.remove(0);
    let object = store.contents.objects.remove(0);
    for (name, item) in [("one version", version), ("one object", object)] {
        let before = store.count_rows(Table::BlockRef);
        store.send(item.build_request("DELETE", ""));
        store.measure(name, Flat, drain_queue);
        assert_eq!(store.count_rows(Table::BlockRef), before - 3, "{name}");
    }
    store.delete_all();
    store.measure("everything", Linear, drain_queue);
    assert_eq!(store.count_rows(Table::BlockRef), 0);
}

/// A fixed share of the objects, and the key with the versions.
fn sample_objects(store: &Store) -> Vec<Item> {
    store.contents.objects.iter().step_by(4).cloned().chain([Item::new(VERSIONED)]).collect()
}

fn count_open_intents(store: &Store) -> usize {
    let rows = store.cluster.hosts.iter().flat_map(|host| host.store.rows(Table::Intent));
    let rows = rows.map(|(_, value)| table::decode::<IntentRow>(Table::Intent, value).unwrap());
    rows.filter(|row| matches!(row, IntentRow::Writing { .. })).count()
}

fn drop_interrupted_writes(store: &mut Store) {
    let one = vec![Item::new(VERSIONED)];
    for (name, traffic, objects) in [("one", Flat, one), ("many", Linear, sample_objects(store))] {
        for object in objects {
            let before = store.count_rows(Table::Intent);
            let request = object.build_request("PUT", "").body(store.make_body(2));
            let mut write = store.cluster.begin(store.entry_node(), request);
            while store.count_rows(Table::Intent) < before + 3 {
                assert!(write.step(&mut store.cluster));
            }
        }
        store.cluster.hosts.iter_mut().for_each(|host| host.view_mut().boot += 1);
        assert!(count_open_intents(store) > 0);
        store.measure(name, traffic, |store| store.repeat_job(Job::Intents, 1, 3 * DAY));
        assert_eq!(count_open_intents(store), 0);
    }
}

fn count_open_uploads(store: &Store) -> usize {
    let rows = store.cluster.hosts.iter().flat_map(|host| host.store.rows(Table::Upload));
    let rows = rows.map(|(_, value)| table::decode::<UploadRow>(Table::Upload, value).unwrap());
    rows.filter(UploadRow::is_open).count()
}

fn abort_idle_uploads(store: &mut Store) {
    for object in sample_objects(store) {
        store.upload_parts(&object, 0);
    }
    store.upload_parts(&Item::new("/bucket/open"), store.size_of(Dimension::Parts));
    store.measure("none is idle", Flat, |store| store.run_jobs(&[Job::Uploads]));
    assert!(count_open_uploads(store) > 0);
    store.measure("all are idle", Linear, |store| store.repeat_job(Job::Uploads, 1, 8 * DAY));
    assert_eq!(count_open_uploads(store), 0);
}

fn expire_objects(store: &mut Store) {
    store.measure("nothing is due", Flat, |store| store.run_jobs(&[Job::Lifecycle]));
    store.cluster.elapse(EXPIRY_DAYS * DAY);
    store.measure("all is due", Linear, |store| store.run_jobs(&[Job::Lifecycle]));
    assert_eq!(store.send(Req::get("/bucket")).element("Key"), None);
    assert_eq!(store.send(Req::get("/versioned?versions")).elements("Size").len(), 1);
}

fn find_orphan(store: &mut Store) {
    let block = store.make_block();
    assert_eq!(store.cluster.hosts[store.holder].files.store(&[block]), [Ok(())]);
    store.measure("a pass", Flat, |store| store.repeat_job(Job::Orphans, 1, 3 * DAY));
    assert_eq!(store.list_files(".orphan").len(), 1);
}

fn find_damaged_block(store: &mut Store) {
    let host = &store.cluster.hosts[store.holder];
    host.damage_block(*host.blocks().last().unwrap());
    store.measure("a pass", Flat, |store| store.repeat_job(Job::Scrub, 2, 30 * DAY));
    assert_eq!(store.list_files(".corrupted").len(), 1);
}

fn refill_disk(store: &mut Store) {
    let files = store.list_files("/blocks/");
    for (name, traffic, lost) in [("one block", Flat, &files[..1]), ("all", Linear, &files[..])] {
        lost.iter().for_each(|path| store.cluster.hosts[store.holder].disk.unlink(path).unwrap());
        store.measure(name, traffic, |store| {
            repairs::run_repair(store, Repair::Blocks);
            store.repeat_job(Job::Fetch, 2, HOUR);
        });
        assert_eq!(store.list_files("/blocks/"), files);
    }
}

fn catch_up(store: &mut Store) {
    store.measure("equal nodes", Flat, |store| store.run_jobs(&[Job::Sync]));
    store.cluster.set_down(&[store.holder]);
    store.put_blocks(&Item::new("/bucket/missed"), 1);
    store.cluster.set_down(&[]);
    let before = store.count_rows(Table::Object);
    store.measure("one missed object", Flat, |store| store.repeat_job(Job::Sync, 1, HOUR));
    assert_eq!(store.count_rows(Table::Object), before + 1);
}

fn replace_node(store: &mut Store) {
    let Store { holder, nodes: spare, .. } = *store;
    let old = spread_partitions(1, store.nodes, |at| at);
    let new = spread_partitions(2, store.nodes, |at| if at == holder { spare } else { at });
    let blocks = store.cluster.hosts[holder].blocks();
    store.cluster.set_layouts(&[&old, &new], 1);
    store.measure("the new node's sync", Linear, |store| store.run_job(spare, Job::Sync));
    store.cluster.elapse(HOUR);
    store.run_job(spare, Job::Fetch);
    assert_eq!(store.cluster.hosts[spare].blocks(), blocks);
    store.cluster.set_layouts(&[&new], 2);
    store.measure("the old node", Linear, |store| store.repeat_job(Job::Offload, 3, HOUR));
    for table in [Table::Object, Table::BlockRef] {
        assert_eq!(store.cluster.hosts[holder].count(table), 0, "{table:?}");
    }
}

fn rotate_snapshots(store: &mut Store) {
    let old = store.cluster.hosts[store.holder].snapshots.clone();
    store.delete_all();
    drain_queue(store);
    assert!(!store.list_files("/blocks/").is_empty(), "the snapshot holds the blocks");
    store.measure("the holds end", Flat, |store| {
        for _ in 0..8 {
            store.cluster.elapse(DAY + HOUR);
            store.run_jobs(&[Job::Snapshot, Job::Watch]);
        }
    });
    assert_ne!(store.cluster.hosts[store.holder].snapshots, old);
    store.measure("the queue unlinks", Flat, |store| store.repeat_job(Job::Queue, 2, HOUR));
    assert_eq!(store.list_files("/blocks/").len(), 0);
}

fn set_domains(store: &mut Store, count: usize) {
    for host in &mut store.cluster.hosts {
        host.view_mut().config.acme = Some(Authority {
            directory: "https://ca.test".to_owned(),
            email: None,
            external_account: None,
            domains: (0..count).map(|number| format!("{number}.example.org")).collect(),
        });
    }
}

fn order_certificate(store: &mut Store) {
    let count_orders = |store: &Store| -> usize {
        store.cluster.hosts.iter().map(|host| host.authority.orders.len()).sum()
    };
    let others = store.size_of(Dimension::Buckets).div_ceil(6);
    set_domains(store, others);
    store.repeat_job(Job::Certificates, 2, HOUR);
    assert_eq!(count_orders(store), others);
    set_domains(store, others + 1);
    store.measure("one more", Flat, |store| store.repeat_job(Job::Certificates, 2, HOUR));
    assert_eq!(count_orders(store), others + 1);
}

fn deliver_events(store: &mut Store) {
    for host in &mut store.cluster.hosts {
        host.view_mut().config.webhooks = vec!["w".to_owned()];
    }
    let rule = "<NotificationConfiguration><QueueConfiguration><Queue>arn:mews:webhook:::w</Queue>\
                <Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>";
    for bucket in store.contents.buckets.clone() {
        let request = bucket.build_request("PUT", "?notification").body(rule);
        store.send(request.header("x-amz-skip-destination-validation", "true"));
    }
    let deleted = store.delete_all();
    store.measure("all", Linear, |store| store.repeat_job(Job::Events, 2, HOUR));
    let delivered: usize = store.cluster.hosts.iter().map(|host| host.webhook_events.len()).sum();
    assert!(delivered >= deleted, "{delivered} of {deleted}");
}

fn move_buckets(store: &mut Store) {
    let config = Resharding { objects_min: 2, shards: 4, page_rows: 4, ..Resharding::default() };
    for host in &mut store.cluster.hosts {
        host.view_mut().config.resharding = Some(config);
    }
    store.measure("two buckets", Linear, |store| store.repeat_job(Job::Reshard, 10, HOUR));
    let rows = store.cluster.hosts[0].store.rows(Table::Bucket);
    let rows = rows.map(|(_, value)| table::decode::<BucketRow>(Table::Bucket, value).unwrap());
    assert_eq!(rows.filter_map(|row| row.reshard).filter(|it| it.is_finished()).count(), 2);
}

fn report_state(store: &mut Store) {
    store.measure("a run", Flat, |store| store.run_jobs(&[Job::Watch]));
    assert!(store.cluster.hosts[store.holder].watch_report.is_some());
}

/// The holder is a site of its own, which gets the rows of the others, but no blocks.
fn keep_old_data(store: &mut Store) {
    let site = store.holder;
    let mut layout = spread_partitions(1, store.nodes, |at| at);
    layout.roles.get_mut(&node_id(site)).unwrap().zone = "b".to_owned();
    store.cluster.set_layouts(&[&layout], 1);
    store.run_jobs(&[Job::Keep]);
    store.cluster.set_network(move |call| {
        let is_block = ["StoreBlock", "LoadBlock"].iter().any(|it| call.effect.starts_with(it));
        let is_cut = is_block && [call.from, call.to].contains(&site);
        if is_cut { Delivery::Unreachable } else { Delivery::Answered }
    });
    let work = |store: &mut Store| {
        for _ in 0..5 {
            for job in [Job::Keep, Job::Sync, Job::Fetch, Job::Keep, Job::Queue] {
                store.cluster.run(site, job);
            }
            store.cluster.elapse(Duration::from_mins(10));
        }
    };
    store.put_blocks(&Item::new("/bucket/unsent"), 1);
    store.delete_all();
    store.measure("the site lags", Linear, work);
    assert!(store.count_meta_rows(kept::OBJECT_PREFIX) > 0);
    store.cluster.set_down(&[]);
    store.cluster.elapse(HOUR);
    store.measure("it catches up", Linear, work);
    assert_eq!(store.count_meta_rows(kept::OBJECT_PREFIX), 0);
}

fn send_heartbeat(store: &mut Store) {
    store.call("AddAlertTarget", &json!({ "url": "http://a.test", "format": "heartbeat" }));
    store.call("AddAlertTarget", &json!({ "url": "http://b.test" }));
    store.measure("two runs", Flat, |store| store.repeat_job(Job::Alerts, 2, HOUR));
    assert!(store.cluster.hosts.iter().flat_map(|host| &host.trace).any(|line| line == "Alert"));
}

fn learn_missed_key(store: &mut Store) {
    store.measure("equal nodes", Flat, |store| store.run_jobs(&[Job::Access]));
    store.cluster.set_down(&[store.holder]);
    store.call("CreateKey", &json!({ "name": "missed" }));
    store.cluster.set_down(&[]);
    let before = store.count_rows(Table::AccessKey);
    store.measure("one missed key", Flat, |store| store.run_job(store.holder, Job::Access));
    assert_eq!(store.count_rows(Table::AccessKey), before + 1);
}

fn find_full_quota(store: &mut Store) {
    let limit = |objects: usize| json!({ "quotas": { "maxObjects": objects } });
    for key in store.contents.access_keys.clone() {
        store.call(&format!("UpdateKey?id={key}"), &limit(1000));
    }
    store.measure("after a start", Linear, |store| store.repeat_job(Job::Quotas, 3, HOUR));
    let before = store.count_rows(Table::Setting);
    let bucket = store.find_bucket_id("bucket");
    store.call(&format!("UpdateBucket?id={bucket}"), &limit(1));
    store.measure("one is full", Flat, |store| store.repeat_job(Job::Quotas, 2, HOUR));
    assert!(store.count_rows(Table::Setting) > before, "the finding has a row");
}

fn empty_trash(store: &mut Store) {
    store.delete_all();
    store.repeat_job(Job::Queue, 1, HOUR);
    assert!(store.count_meta_rows(trash::PREFIX) >= store.contents.objects.len());
    store.repeat_job(Job::Watch, 1, 10 * DAY);
    store.measure("all expires", Flat, |store| store.repeat_job(Job::Trash, 1, HOUR));
    assert_eq!(store.count_meta_rows(trash::PREFIX), 0);
}
