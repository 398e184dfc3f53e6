//! UndoDeletions with the trash. The other tests of the undo have only snapshots.

use std::time::Duration;

use mews_admin_api::api::{ObjectCount, OmissionReason, QuotaRoom, UndoGapKind, UndoPage};
use mews_cluster::{job::Job, node::control::ReadStatus};
use mews_core::testing::{Req, cluster::Delivery};
use mews_store::{Table, Writer as _};

use super::{
    undo::{HOUR, Store, build_body, omit_one},
    undo_buckets::{allow_key, publish_bucket, read_unsigned},
    *,
};

const SECOND: Duration = Duration::from_secs(1);

impl Store {
    pub(super) fn with_trash(nodes: usize) -> Self {
        let mut store = Self::new(nodes);
        store.run_jobs(&[Job::Trash]);
        store
    }

    pub(super) fn run_jobs(&mut self, jobs: &[Job]) {
        for job in jobs {
            for node in 0..self.cluster.hosts.len() {
                self.cluster.run(node, *job);
            }
        }
    }

    pub(super) fn pass_hours(&mut self, hours: u32) {
        for _ in 0..hours {
            self.cluster.elapse(HOUR);
            self.run_jobs(&[Job::Watch, Job::Snapshot, Job::Trash, Job::Queue]);
        }
    }

    pub(super) fn make_plan(&mut self) -> UndoPage {
        self.run_page(json!({ "dryRun": true }))
    }

    fn list_gaps(&mut self) -> Vec<UndoGapKind> {
        self.make_plan().gaps.into_iter().map(|gap| gap.kind).collect()
    }

    /// Loses the blocks of a write on all nodes.
    pub(super) fn lose_blocks_of(&mut self, write: impl FnOnce(&mut Self)) {
        let before = self.cluster.hosts[0].blocks();
        write(self);
        for host in &self.cluster.hosts {
            for block in host.blocks().into_iter().filter(|block| !before.contains(block)) {
                host.lose_block(block);
            }
        }
    }

    /// Returns the query that deletes the new version.
    fn write_version(&mut self, request: Req) -> String {
        self.cluster.elapse(SECOND);
        format!("?versionId={}", self.send_ok(request).header("x-amz-version-id").unwrap())
    }
}

#[test]
fn the_first_undo_in_a_new_bucket_lists_and_returns_each_kind_of_object() {
    for (nodes, is_versioned, is_collected) in
        [(1, false, false), (1, false, true), (3, false, true), (1, true, false), (3, true, true)]
    {
        let mut store = Store::with_trash(nodes);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        let objects = [("blocks", 3000), ("inline", 50), ("parts", 2500)];
        store.put("blocks", build_body(1, 3000));
        store.mark_time();
        store.put("inline", build_body(1, 50));
        store.put_parts("parts", &[build_body(1, 2500)]);
        objects.iter().for_each(|(key, _)| store.delete(key));
        if is_collected {
            store.collect_garbage();
        }
        let plan = store.make_plan();
        let keys: Vec<_> = plan.returning.iter().map(|it| (&*it.key, it.is_short_lived)).collect();
        assert_eq!(keys, [("blocks", false), ("inline", true), ("parts", true)]);
        assert_eq!(plan.short_lived, ObjectCount { objects: 2, bytes: 2550 });
        assert!(
            plan.has_trash && plan.gaps.is_empty() && plan.missing_nodes.is_empty(),
            "{plan:?}"
        );
        assert_eq!(store.undo(json!({})), (3, Vec::new()));
        assert_eq!(store.undo(json!({})), (0, Vec::new()), "a repetition changes nothing");

        store.mark_time();
        objects.iter().for_each(|(key, _)| store.delete(key));
        assert_eq!(store.undo(json!({})), (3, Vec::new()), "a second accident");
        store.collect_garbage();
        for (key, len) in objects {
            assert!(store.get(&format!("/bucket/{key}")) == Some(build_body(1, len)), "{key}");
        }
    }
}

#[test]
fn deletions_of_eight_days_ago_return_while_data_is_in_doubt() {
    let mut store = Store::with_trash(1);
    store.put("old", build_body(1, 3000));
    store.pass_hours(2);
    store.put("young", build_body(2, 3000));
    store.mark_time();
    ["old", "young"].into_iter().for_each(|key| store.delete(key));
    let host = &mut store.cluster.hosts[0];
    let loss = mews_domain::loss::Loss::new(host.now.wall, "a disk has failed");
    host.apply_ops(vec![mews_domain::meta::LOSS.set_op(&loss)]);
    store.pass_hours(8 * 24);
    // A test host does not add the report of the job `watch` to its status.
    let host = &mut store.cluster.hosts[0];
    let mut status = host.run_flow(|cx| async move { cx.ask(ReadStatus).await });
    status.nodes[0].notices = host.watch_report.clone().unwrap().notices;
    let pause = crate::undo::describe_reach(&status).pause.unwrap();
    assert_eq!(pause.problem.as_deref(), Some("data-loss"));
    host.status = Some(status);
    assert_eq!(store.list_gaps(), []);
    assert_eq!(store.undo(json!({})), (2, Vec::new()));
    assert!(store.get("/bucket/young") == Some(build_body(2, 3000)));
}

#[test]
fn a_document_returns_with_todays_edit_also_on_a_public_site() {
    let mut store = Store::with_trash(3);
    publish_bucket(&mut store);
    store.put("key", "yesterday");
    store.pass_hours(2);
    store.put("key", "today");
    store.mark_time();
    store.delete("key");
    assert_eq!(store.undo(json!({})), (1, Vec::new()));
    assert_eq!(store.get("/bucket/key"), Some(b"today".to_vec()));
}

#[test]
fn a_pruned_and_wiped_repository_returns_as_it_was_after_the_pruning() {
    let mut store = Store::with_trash(1);
    store.put("pack-1", build_body(1, 3000));
    store.pass_hours(2);
    store.put("lock", "pruning");
    store.put("pack-2", build_body(2, 3000));
    ["pack-1", "lock"].into_iter().for_each(|key| store.delete(key));
    store.mark_time();
    store.delete("pack-2");
    store.collect_garbage();
    assert_eq!(store.undo(json!({})), (1, Vec::new()));
    assert_eq!(store.send_ok(Req::get("/bucket")).elements("Key"), ["pack-2"]);
}

#[test]
fn fridays_accident_is_undone_on_monday_and_a_gap_after_four_days() {
    for (hours, restored, gaps) in [(64, 2, vec![]), (97, 1, vec![UndoGapKind::NotKept])] {
        let mut store = Store::with_trash(1);
        store.put("old", build_body(1, 3000));
        store.pass_hours(27);
        store.put("young", build_body(2, 3000));
        store.mark_time();
        ["old", "young"].into_iter().for_each(|key| store.delete(key));
        store.pass_hours(hours);
        assert_eq!(store.list_gaps(), gaps);
        assert_eq!(store.undo(json!({})), (restored, Vec::new()), "after {hours} hours");
        assert!(store.get("/bucket/old") == Some(build_body(1, 3000)));
    }
}

#[test]
fn a_withdrawn_file_stays_deleted_although_no_snapshot_has_its_tombstone() {
    let mut store = Store::with_trash(1);
    publish_bucket(&mut store);
    store.put("key", "secret");
    store.cluster.elapse(2 * HOUR);
    store.pass_hours(1);
    store.cluster.elapse(HOUR);
    store.delete("key");
    store.mark_time();
    store.cluster.elapse(24 * HOUR);
    store.collect_garbage();
    assert_eq!(store.cluster.hosts[0].count(Table::Object), 0);
    assert_eq!(store.make_plan().deleted_earlier, 1);
    assert_eq!(store.undo(json!({})), (0, Vec::new()));
    assert_eq!(read_unsigned(&mut store, "/bucket/key"), 404);
}

#[test]
fn an_incomplete_version_is_named_and_that_of_the_snapshot_returns() {
    for overwrite in [false, true] {
        let mut store = Store::with_trash(1);
        store.put("key", "yesterday");
        store.prepare_accident();
        store.lose_blocks_of(|store| store.put("key", build_body(1, 3000)));
        store.mark_time();
        if overwrite {
            store.put("key", "junk");
        } else {
            store.delete("key");
        }
        store.collect_garbage();
        let named = omit_one("key", OmissionReason::Lost);
        assert_eq!(store.undo(json!({ "overwrite": overwrite })), (1, named));
        assert_eq!(store.get("/bucket/key"), Some(b"yesterday".to_vec()));

        // The first report may have been lost with its connection.
        store.cluster.elapse(SECOND);
        let reason = if overwrite { OmissionReason::Lost } else { OmissionReason::Occupied };
        assert_eq!(store.undo(json!({ "overwrite": overwrite })), (0, omit_one("key", reason)));
    }
}

#[test]
fn older_contents_are_no_fallback_if_the_deleted_version_is_complete() {
    for (nodes, is_synced) in [(1, true), (1, false), (3, true), (3, false)] {
        let mut store = Store::with_trash(nodes);
        store.put("key", "original");
        store.prepare_accident();
        store.put("key", build_body(1, 3000));
        store.delete("key");
        store.collect_garbage();
        if is_synced {
            store.put("key", "original");
        } else {
            assert_eq!(store.undo(json!({})), (1, Vec::new()));
        }
        let page = store.run_page(json!({ "asDeleted": true }));
        assert_eq!((page.overwritten.objects, page.omitted), (1, Vec::new()), "{nodes} nodes");
        assert_eq!(store.get("/bucket/key"), Some(b"original".to_vec()));
    }
}

#[test]
fn a_very_large_fallback_continues_on_the_next_page_and_is_named_once() {
    let mut store = Store::with_trash(3);
    let parts: Vec<_> = (0..40).map(|seed| build_body(seed, 200)).collect();
    store.put_parts("key", &parts);
    store.prepare_accident();
    store.lose_blocks_of(|store| store.put_parts("key", &[build_body(99, 200)]));
    store.mark_time();
    store.delete("key");
    store.collect_garbage();
    store.cluster.hosts[0].view_mut().config.block_size = 1;
    store.cluster.set_network(|_| Delivery::Slow(SECOND));
    assert_eq!(store.undo(json!({})), (1, omit_one("key", OmissionReason::Lost)));
    assert!(store.get("/bucket/key") == Some(parts.concat()));
}

#[test]
fn a_repeated_undo_completes_an_object_that_only_one_replica_has() {
    let mut store = Store::with_trash(3);
    store.mark_time();
    store.put("key", "contents");
    store.delete("key");
    store.cluster.set_network(|call| {
        match call.to != 0 && call.effect.starts_with("Commit: object") {
            true => Delivery::Unreachable,
            false => Delivery::Answered,
        }
    });
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Unavailable)));

    store.cluster.set_network(|_| Delivery::Answered);
    assert_eq!(store.undo(json!({})), (0, Vec::new()));
    store.cluster.down.insert(0);
    assert_eq!(store.cluster.send(1, Req::get("/bucket/key")).text(), "contents");
}

#[test]
fn a_generous_time_counts_overwritten_files_and_names_a_time_that_works() {
    for is_versioned in [false, true] {
        let mut store = if is_versioned { Store::new(1) } else { Store::with_trash(1) };
        if is_versioned {
            store.set_versioning("Enabled");
        }
        store.mark_time();
        for (key, body) in
            [("a", "good"), ("b", "good"), ("c", "new"), ("b", "junk"), ("a", "junk")]
        {
            store.cluster.elapse(SECOND);
            store.put(key, body);
        }
        store.delete("b");
        let plan = store.make_plan();
        assert_eq!(plan.rewritten, 2);
        store.since = plan.first_rewrite.unwrap();
        assert_eq!(store.undo(json!({ "overwrite": true })), (2, Vec::new()));
        for path in ["/bucket/a", "/bucket/b"] {
            assert_eq!(store.get(path), Some(b"good".to_vec()), "{path}");
        }
    }
}

#[test]
fn the_plan_tells_the_room_of_a_quota_and_the_growth() {
    for (is_versioned, room, growth) in [(false, 900, 300), (true, 500, 400)] {
        let mut store = Store::with_trash(1);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        ["a", "b"].into_iter().for_each(|key| store.put(key, build_body(1, 200)));
        store.mark_time();
        store.delete("a");
        store.put("b", build_body(2, 100));
        assert_eq!(store.make_plan().quota_room, None);
        let quota = json!({ "quotas": { "maxSize": 1000, "maxObjects": 5 } });
        store.cluster.admin(0, &format!("UpdateBucket?id={}", store.id), &quota).ok();
        let plan = store.run_page(json!({ "dryRun": true, "overwrite": true }));
        assert_eq!(plan.quota_room, Some(QuotaRoom { objects: Some(4), bytes: Some(room) }));
        assert_eq!(plan.growth, ObjectCount { objects: 1, bytes: growth });
    }
}

#[test]
fn the_deletion_of_all_versions_is_undone_to_the_current_ones() {
    for nodes in [1, 3] {
        let mut store = Store::with_trash(nodes);
        store.set_versioning("Enabled");
        let mut versions = Vec::new();
        let mut write = |store: &mut Store, method, key: &str, body: &'static str| {
            let request = Req::new(method, &format!("/bucket/{key}")).body(body);
            versions.push(format!("{key}{}", store.write_version(request)));
        };
        write(&mut store, "PUT", "withdrawn", "secret");
        write(&mut store, "DELETE", "withdrawn", "");
        write(&mut store, "PUT", "corrected", "good");
        let mistake = store.write_version(Req::put("/bucket/corrected", "a mistake"));
        store.delete(&format!("corrected{mistake}"));
        store.mark_time();
        write(&mut store, "PUT", "edited", "a draft");
        write(&mut store, "PUT", "edited", "good");
        for version in versions.iter().rev() {
            store.cluster.elapse(SECOND);
            store.delete(version);
        }
        store.collect_garbage();
        assert_eq!(store.undo(json!({})), (2, Vec::new()));
        for path in ["/bucket/corrected", "/bucket/edited"] {
            assert_eq!(store.get(path), Some(b"good".to_vec()), "{path}");
        }
    }
}

#[test]
fn a_deleted_bucket_returns_without_a_snapshot() {
    let mut store = Store::with_trash(3);
    publish_bucket(&mut store);
    store.mark_time();
    store.put("key", build_body(1, 3000));
    store.delete("key");
    store.send_ok(Req::new("DELETE", "/bucket"));
    store.collect_garbage();
    let page = store.run_page(json!({}));
    assert_eq!(page.former_bucket.unwrap().public_prefixes, Some(Vec::new()));
    assert_eq!(read_unsigned(&mut store, "/bucket/key"), 403);
    allow_key(&mut store, page.target.id.as_ref());
    assert!(store.get("/bucket/key") == Some(build_body(1, 3000)));
}

#[test]
fn a_young_object_gets_no_readers_from_a_change_after_the_time() {
    let mut store = Store::with_trash(1);
    store.put("key", "secret");
    store.mark_time();
    publish_bucket(&mut store);
    store.cluster.elapse(HOUR);
    store.delete("key");
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Exposed)));
    assert_eq!(store.undo(json!({ "allowAccess": true })), (1, Vec::new()));
}

#[test]
fn a_young_object_gets_no_readers_from_a_later_change_that_a_slow_clock_has_dated() {
    let mut store = Store::with_trash(3);
    store.cluster.skew[0] = 600_000;
    store.put("key", "secret");
    store.mark_time();
    store.delete("key");
    let public = json!({ "publicRead": { "enabled": true } });
    store.cluster.admin(1, &format!("UpdateBucket?id={}", store.id), &public).ok();
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::Exposed)));
}

#[test]
fn an_object_loses_no_tag_that_has_hidden_it_from_the_public() {
    let allow = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::bucket/*",
    });
    let mut deny = allow.clone();
    deny["Effect"] = json!("Deny");
    deny["Condition"] = json!({ "StringEquals": { "s3:ExistingObjectTag/class": "secret" } });
    let policy = json!({ "Version": "2012-10-17", "Statement": [allow, deny] }).to_string();
    let tags =
        "<Tagging><TagSet><Tag><Key>class</Key><Value>secret</Value></Tag></TagSet></Tagging>";
    for is_policy_later in [false, true] {
        let mut store = Store::with_trash(1);
        if !is_policy_later {
            store.send_ok(Req::put("/bucket?policy", policy.clone()));
        }
        store.mark_time();
        store.put("plain", "text");
        store.put("tagged", "secret");
        store.cluster.elapse(SECOND);
        store.send_ok(Req::put("/bucket/tagged?tagging", tags).with_md5());
        if is_policy_later {
            store.send_ok(Req::put("/bucket?policy", policy.clone()));
            store.pass_hours(2);
        }
        ["plain", "tagged"].into_iter().for_each(|key| store.delete(key));
        assert_eq!(store.undo(json!({})), (1, omit_one("tagged", OmissionReason::Exposed)));
        assert_eq!(store.undo(json!({ "allowAccess": true })), (1, Vec::new()));
        assert_eq!(read_unsigned(&mut store, "/bucket/tagged"), 200);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn an_undo_passes_a_whole_page_of_expired_entries() {
    let mut store = Store::with_trash(1);
    store.mark_time();
    for number in 0..1100 {
        store.put(&number.to_string(), "draft");
        store.delete(&number.to_string());
    }
    // A snapshot may have had the tombstones, so that their collection has left no entries.
    let host = &mut store.cluster.hosts[0];
    let row_keys: Vec<_> = host.store.rows(Table::Object).map(|row| row.0.to_vec()).collect();
    for row_key in row_keys {
        host.store.delete(Table::Object, &row_key).unwrap();
    }
    store.cluster.elapse(97 * HOUR);
    store.put("young", "text");
    store.delete("young");
    assert_eq!(store.undo(json!({})), (1, Vec::new()));
}

#[test]
#[ignore = "left to .ci/run"]
fn a_trash_with_many_entries_takes_several_pages() {
    let mut store = Store::with_trash(1);
    store.mark_time();
    for number in 0..1100 {
        store.put(&format!("{}", number / 10), "draft");
        // Within one millisecond, a write may first lose, and leave a further entry.
        store.cluster.elapse(SECOND);
    }
    (0..110).for_each(|number| store.delete(&number.to_string()));
    let pages = store.run_pages(json!({}));
    assert_eq!(pages.iter().map(|page| page.restored.objects).collect::<Vec<_>>(), [100, 10]);
}

#[test]
fn a_bucket_that_is_created_with_its_store_has_no_gap() {
    for (delay, gaps) in [(SECOND, vec![]), (HOUR, vec![UndoGapKind::NotKept])] {
        let mut store = Store::new(1);
        store.mark_time();
        store.send_ok(Req::put("/first", ""));
        store.cluster.elapse(delay);
        store.run_jobs(&[Job::Trash]);
        let plan = store.run_page(json!({ "bucket": "first", "dryRun": true }));
        assert_eq!(plan.gaps.into_iter().map(|gap| gap.kind).collect::<Vec<_>>(), gaps);
    }
}

#[test]
fn an_eviction_is_a_gap_only_for_an_earlier_time() {
    let mut store = Store::new(1);
    store.cluster.hosts[0].view_mut().config.trash_budget = 64;
    store.run_jobs(&[Job::Trash]);
    store.put("key", "young");
    store.mark_time();
    store.delete("key");
    assert_eq!(store.list_gaps(), [UndoGapKind::RowsEvicted]);
    let plan = store.make_plan();
    assert_eq!(plan.earlier_gap_until, None);
    assert_eq!(store.undo(json!({})), (0, omit_one("key", OmissionReason::TooNew)));
    store.mark_time();
    assert_eq!(store.list_gaps(), []);
    assert_eq!(store.make_plan().earlier_gap_until, plan.gaps[0].until, "the count needs it");
}

#[test]
#[ignore = "left to .ci/run"]
fn a_plan_lists_each_key_once_around_the_end_of_one_and_two_pages() {
    let mut store = Store::with_trash(1);
    let keys: Vec<String> = (0..=2001).map(|number| format!("{number:04}")).collect();
    keys.iter().for_each(|key| store.put(key, "text"));
    store.prepare_accident();
    keys.iter().for_each(|key| store.delete(key));
    for count in [999, 1000, 1001, 1999, 2000, 2001] {
        let (done, rest) = keys.split_at(keys.len() - count);
        let cursor = hex::encode(json!({ "after": done.last().unwrap().as_bytes() }).to_string());
        let pages = store.run_pages(json!({ "dryRun": true, "cursor": cursor }));
        let listed = pages.iter().flat_map(|page| &page.returning).map(|object| &object.key);
        assert!(listed.eq(rest), "{count} keys");
    }
}

#[test]
fn old_objects_return_after_the_disk_with_the_snapshots_was_replaced() {
    let mut store = Store::with_trash(1);
    store.put("key", build_body(1, 3000));
    store.cluster.elapse(2 * HOUR);
    store.pass_hours(1);
    store.mark_time();
    store.cluster.hosts[0].snapshots.clear();
    store.cluster.hosts[0].view_mut().dir_changes += 1;
    store.run_jobs(&[Job::Watch]);
    assert_eq!(store.list_gaps(), [UndoGapKind::RowsEvicted], "before the replacement");
    store.run_jobs(&[Job::Snapshot, Job::Watch, Job::Trash]);
    assert_eq!(store.list_gaps(), [UndoGapKind::RowsEvicted]);

    store.mark_time();
    store.delete("key");
    let plan = store.make_plan();
    assert!(plan.gaps.is_empty() && plan.missing_nodes.is_empty(), "{plan:?}");
    assert_eq!(store.undo(json!({})), (1, Vec::new()));
}
