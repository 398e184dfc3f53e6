//! UndoDeletions for one accident among deliberate deletions.

use mews_admin_api::api::OmissionReason;
use mews_base::date;
use mews_core::testing::Req;

use super::{
    undo::{HOUR, Store, omit_one},
    undo_buckets::publish_bucket,
    *,
};

impl Store {
    /// Returns the `until` for the changes so far. Later changes are deliberate.
    fn end_accident(&mut self) -> String {
        let until = date::to_iso8601(self.cluster.now.wall.after(HOUR / 60));
        self.cluster.elapse(HOUR);
        until
    }
}

#[test]
fn deliberate_changes_around_the_accident_stay_also_after_a_repetition() {
    for versioning in [None, Some("Enabled"), Some("Suspended")] {
        let mut store = Store::with_trash(1);
        if let Some(status) = versioning {
            store.set_versioning(status);
        }
        for key in ["before", "picture", "twice", "after", "edited"] {
            store.put(key, "old");
        }
        store.pass_hours(26);
        store.delete("before");
        store.mark_time();
        store.delete("picture");
        store.delete("twice");
        let until = store.end_accident();
        store.put(".env", "secret");
        store.put("edited", "new");
        [".env", "twice", "after"].into_iter().for_each(|key| store.delete(key));

        let plan = store.run_page(json!({ "until": until, "dryRun": true }));
        assert!(plan.supports_until && plan.undated.is_empty(), "{plan:?}");
        assert_eq!((plan.deleted_earlier, plan.deleted_later, plan.overwritten_later), (1, 2, 1));
        let options = json!({ "until": until, "overwrite": true });
        assert_eq!(store.undo(options.clone()), (2, Vec::new()), "{versioning:?}");
        assert_eq!(store.undo(options), (0, Vec::new()), "{versioning:?}");
        assert!(store.get("/bucket/picture").is_some() && store.get("/bucket/twice").is_some());
        assert_eq!(store.undo(json!({})), (2, Vec::new()), "`since` alone has no end");
    }
}

#[test]
fn many_later_versions_do_not_hide_the_last_one_of_the_accident() {
    for is_versioned in [false, true] {
        let mut store = Store::with_trash(1);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        store.mark_time();
        store.put("key", "draft");
        store.put("key", "final");
        store.delete("key");
        let until = store.end_accident();
        (0..40).for_each(|number| store.put("key", format!("later {number}")));
        store.delete("key");
        assert_eq!(store.undo(json!({ "until": until })), (1, Vec::new()));
        assert_eq!(store.get("/bucket/key"), Some(b"final".to_vec()));
    }
}

#[test]
fn many_writes_during_the_accident_do_not_hide_the_deleted_version() {
    for (is_versioned, has_until) in [(false, false), (false, true), (true, true)] {
        let mut store = Store::with_trash(1);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        store.mark_time();
        ["draft", "final"].into_iter().for_each(|body| store.put("key", body));
        store.cluster.elapse(HOUR / 3600);
        store.delete("key");
        // Within one millisecond, a write may first lose against the tombstone, and look deleted.
        store.cluster.elapse(HOUR / 3600);
        (0..40).for_each(|number| store.put("key", format!("later {number}")));
        let until = store.end_accident();
        let mut request = json!({ "until": has_until.then_some(until), "asDeleted": true });
        assert_eq!(store.undo(request.clone()), (0, Vec::new()));
        request["overwrite"] = json!(true);
        assert_eq!(store.undo(request), (1, Vec::new()));
        assert_eq!(store.get("/bucket/key"), Some(b"final".to_vec()));
    }
}

#[test]
fn without_a_trash_a_later_deletion_is_named_and_a_public_one_needs_consent() {
    let mut store = Store::new(1);
    publish_bucket(&mut store);
    store.put("picture", "old");
    store.put("withdrawn", "old");
    store.prepare_accident();
    store.delete("picture");
    let until = store.end_accident();
    store.delete("withdrawn");
    let exposed = omit_one("withdrawn", OmissionReason::Exposed);
    assert_eq!(store.undo(json!({ "until": until })), (1, exposed));
    let page = store.run_page(json!({ "until": until, "allowAccess": true }));
    assert_eq!((page.restored.objects, page.undated), (1, vec!["withdrawn".to_owned()]));
}

#[test]
fn without_a_trash_the_first_delete_marker_dates_a_deletion() {
    let mut store = Store::new(1);
    store.put("null-version", "old");
    store.set_versioning("Enabled");
    store.put("twice", "old");
    store.put("withdrawn", "old");
    store.mark_time();
    ["null-version", "twice"].into_iter().for_each(|key| store.delete(key));
    let until = store.end_accident();
    ["null-version", "twice", "withdrawn"].into_iter().for_each(|key| store.delete(key));
    let page = store.run_page(json!({ "until": until }));
    assert_eq!((page.restored.objects, page.deleted_later, page.undated.len()), (2, 1, 0));
    assert_eq!(store.get("/bucket/withdrawn"), None);
}

#[test]
fn a_gap_that_opens_during_an_undo_revives_no_later_deletion() {
    let mut store = Store::new(1);
    store.cluster.hosts[0].view_mut().config.trash_budget = 4000;
    store.put("withdrawn", "old");
    store.pass_hours(26);
    store.mark_time();
    let until = store.end_accident();
    // With `overwrite`, the first page decides no key.
    let cursor = store.run_page(json!({ "until": until, "overwrite": true })).next;
    (0..20).for_each(|_| store.put("flood", "text"));
    store.delete("withdrawn");
    let rest = json!({ "until": until, "overwrite": true, "cursor": cursor });
    assert_eq!(store.undo(rest), (0, Vec::new()));
    let new_plan = store.run_page(json!({ "until": until, "dryRun": true }));
    assert_eq!(new_plan.undated, ["withdrawn"], "{new_plan:?}");
}

#[test]
fn a_bucket_returns_although_it_was_deleted_after_the_accident() {
    let mut store = Store::with_trash(1);
    store.put("key", "old");
    store.mark_time();
    store.delete("key");
    let until = store.end_accident();
    store.send_ok(Req::new("DELETE", "/bucket"));
    let plan = store.run_page(json!({ "bucket": "bucket", "until": until, "dryRun": true }));
    assert_eq!(plan.bucket_id, store.id);
    assert_eq!(store.undo(json!({ "until": until })), (1, Vec::new()));
}

#[test]
fn temporary_files_leave_the_quota_to_older_objects_also_after_a_repetition() {
    let mut store = Store::with_trash(1);
    store.put("photo", "old");
    store.mark_time();
    for key in ["cache-1", "cache-2"] {
        store.put(key, "temporary");
        store.delete(key);
    }
    store.delete("photo");
    let quotas = json!({ "quotas": { "maxObjects": 2, "maxSize": null } });
    store.cluster.admin(0, &format!("UpdateBucket?id={}", store.id), &quotas).ok();
    for restored in [1, 0] {
        let plan = store.run_page(json!({ "dryRun": true }));
        assert!(!plan.quota_room.unwrap().admits_growth(plan.growth), "{plan:?}");
        let page = store.run_page(json!({ "skipShortLived": true }));
        assert_eq!((page.restored.objects, page.skipped.objects), (restored, 2));
    }
    assert!(store.get("/bucket/photo").is_some());
}

#[test]
fn the_plan_marks_public_objects_and_dates_the_publication() {
    let mut store = Store::with_trash(1);
    store.mark_time();
    store.put(".env", "secret");
    store.delete(".env");
    let options = json!({ "dryRun": true, "allowAccess": true });
    let plan = store.run_page(options.clone());
    assert_eq!((plan.returning[0].is_public, plan.public_since), (false, None));
    let published_at = date::to_iso8601(store.cluster.now.wall);
    publish_bucket(&mut store);
    store.cluster.elapse(HOUR);
    let plan = store.run_page(options);
    assert_eq!((plan.returning[0].is_public, plan.public_since), (true, Some(published_at)));
}

#[test]
fn until_must_be_a_time_after_since() {
    let mut store = Store::with_trash(1);
    store.mark_time();
    for (until, status) in
        [("2h", 400), ("2001-01-01T00:00:00Z", 400), ("2099-01-01T00:00:00Z", 200)]
    {
        assert_eq!(store.call_undo(json!({ "until": until })).status, status, "{until}");
    }
}

#[test]
fn as_deleted_brings_back_the_removed_versions_and_no_later_deletion() {
    for (has_trash, versioning) in
        [(true, None), (true, Some("Enabled")), (true, Some("Suspended")), (false, Some("Enabled"))]
    {
        let mut store = if has_trash { Store::with_trash(1) } else { Store::new(1) };
        if let Some(status) = versioning {
            store.set_versioning(status);
        }
        let keys = ["again", "saved", "withdrawn"];
        keys.into_iter().for_each(|key| store.put(key, "draft"));
        store.mark_time();
        keys.into_iter().for_each(|key| store.put(key, "final"));
        ["again", "saved"].into_iter().for_each(|key| store.delete(key));
        store.cluster.elapse(HOUR / 3600);
        (0..3).for_each(|number| store.put("again", format!("rewritten {number}")));
        let until = store.end_accident();
        ["again", "withdrawn"].into_iter().for_each(|key| store.delete(key));

        let plan = store.run_page(json!({ "until": until, "dryRun": true }));
        let marks: Vec<_> = plan.returning.iter().map(|it| it.may_be_deleted_later).collect();
        assert_eq!((plan.outdated, marks), (3, vec![false, false, true]), "{versioning:?}");
        for count in [2, 0] {
            let page = store.run_page(json!({ "until": until, "asDeleted": true }));
            let counts = [page.restored.objects, page.changed, page.overwritten.objects];
            assert_eq!((counts, page.deleted_later), ([count, count, 0], 1), "{page:?}");
        }
        for path in ["/bucket/again", "/bucket/saved"] {
            assert_eq!(store.get(path), Some(b"final".to_vec()), "{versioning:?}");
        }
    }
}

#[test]
fn as_deleted_brings_back_the_newest_of_all_deleted_versions_with_its_last_tags() {
    for order in [[0, 1, 2], [2, 1, 0]] {
        let mut store = Store::with_trash(1);
        store.set_versioning("Enabled");
        ["first", "second"].into_iter().for_each(|body| store.put("key", body));
        store.mark_time();
        store.put("key", "third");
        let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>last</Value></Tag></TagSet></Tagging>";
        store.send_ok(Req::put("/bucket/key?tagging", tags).with_md5());
        let listing = store.send_ok(Req::get("/bucket?versions"));
        let ids = listing.elements("VersionId");
        for index in order {
            store.cluster.elapse(HOUR / 3600);
            store.delete(&format!("key?versionId={}", ids[index]));
        }
        assert_eq!(store.undo(json!({ "asDeleted": true })), (1, Vec::new()));
        assert_eq!(store.get("/bucket/key"), Some(b"third".to_vec()));
        assert_eq!(store.send_ok(Req::get("/bucket/key?tagging")).elements("Value"), ["last"]);
    }
}
