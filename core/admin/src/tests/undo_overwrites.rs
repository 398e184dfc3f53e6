//! The overwrites that an undo leaves in place, and the undos that their hours lead to.

use mews_admin_api::api::{KeptOverwrites, OmissionReason, OverwriteHour};
use mews_base::date;

use super::{
    undo::{HOUR, Store, build_body, omit_one},
    *,
};

impl Store {
    fn list_overwrite_hours(&mut self, options: Value) -> Vec<OverwriteHour> {
        let mut kept = KeptOverwrites::default();
        self.run_pages(options).iter().for_each(|page| kept.add_page(page));
        kept.list_hours().into_iter().cloned().collect()
    }

    /// The number of objects in each hour.
    fn count_overwrites(&mut self, options: Value) -> Vec<u64> {
        self.list_overwrite_hours(options).iter().map(|hour| hour.objects).collect()
    }
}

#[test]
fn earliest_hour_of_a_slow_attack_brings_back_each_kind_of_object() {
    // Without versioning, an overwrite needs the snapshots of a quorum, and only one node has any.
    for (nodes, is_versioned) in [(1, false), (1, true), (3, true)] {
        let mut store = Store::with_trash(nodes);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        store.put("old", build_body(1, 3000));
        store.put("untouched", "text");
        // The trash skips the rows that a snapshot has.
        store.pass_hours(27);
        store.put("inline", build_body(1, 50));
        store.put_parts("parts", &[build_body(1, 2500)]);
        store.cluster.elapse(HOUR);
        store.put("old", "ciphertext");
        store.cluster.elapse(HOUR);
        store.put_parts("inline", &[build_body(2, 50)]);
        store.put_parts("parts", &[build_body(2, 2500)]);
        store.mark_time();

        assert_eq!(store.count_overwrites(json!({ "dryRun": true })), [1, 2]);
        assert_eq!(store.count_overwrites(json!({ "dryRun": true, "prefix": "pa" })), [1]);
        store.since = store.list_overwrite_hours(json!({})).remove(0).first;
        assert_eq!(store.count_overwrites(json!({ "dryRun": true })), [1, 2]);
        assert!(store.count_overwrites(json!({ "dryRun": true, "overwrite": true })).is_empty());
        assert!(store.count_overwrites(json!({ "overwrite": true })).is_empty());
        for (key, len) in [("old", 3000), ("inline", 50), ("parts", 2500)] {
            assert!(store.get(&format!("/bucket/{key}")) == Some(build_body(1, len)), "{key}");
        }
        store.mark_time();
        let hours = store.list_overwrite_hours(json!({ "dryRun": true }));
        assert_eq!(hours, [], "the writes of an undo are no overwrites");
    }
}

#[test]
fn overwrites_after_the_period_count_too() {
    let mut store = Store::with_trash(1);
    store.put("key", "original");
    store.mark_time();
    let until = date::to_iso8601(store.cluster.now.wall);
    store.cluster.elapse(HOUR);
    store.put("key", "ciphertext");
    let options = json!({ "dryRun": true, "overwrite": true, "until": until });
    assert_eq!(store.count_overwrites(options), [1]);
}

#[test]
fn ciphertext_that_occupies_the_target_counts() {
    let mut store = Store::with_trash(1);
    store.put("key", "original");
    store.cluster.elapse(HOUR);
    store.put("key", "ciphertext");
    store.mark_time();
    store.delete("key");
    let first = store.list_overwrite_hours(json!({ "to": "rescue" })).remove(0).first;
    assert_eq!(store.count_overwrites(json!({ "to": "rescue", "dryRun": true })), [1]);

    store.since = first;
    assert_eq!(store.undo(json!({ "to": "rescue" })).1, omit_one("key", OmissionReason::Occupied));
    assert_eq!(store.count_overwrites(json!({ "to": "rescue", "dryRun": true })), [1]);
    assert!(store.count_overwrites(json!({ "to": "second-rescue" })).is_empty());
}
