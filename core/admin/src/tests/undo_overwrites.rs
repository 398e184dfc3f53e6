//! The overwrites that an undo leaves in place, and the undos that their hours lead to.

use mews_admin_api::api::{KeptOverwrites, OmissionReason, OverwriteHour, UndoRequest, UndoTarget};
use mews_base::date;
use proptest::{collection::vec, prop_assert, proptest, sample::Index, test_runner};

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

    /// Runs the command of a line, and returns the lines of its result.
    fn follow_line(&mut self, line: &OverwriteHour) -> Vec<OverwriteHour> {
        let undo = line.build_undo(&UndoRequest::default(), &UndoTarget::default());
        self.since.clone_from(&undo.since);
        self.list_overwrite_hours(json!(UndoRequest { dry_run: false, ..undo }))
    }

    fn read_text(&mut self, key: &str) -> String {
        String::from_utf8(self.get(&format!("/bucket/{key}")).unwrap_or_default()).unwrap()
    }

    fn put_after_a_minute(&mut self, key: &str, text: &str) {
        self.cluster.elapse(HOUR / 60);
        self.put(key, text.to_owned());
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

#[test]
fn follow_up_spares_a_restored_object_also_after_its_edit_or_deletion() {
    let mut store = Store::with_trash(1);
    for key in ["kept", "edited", "deleted"] {
        store.put(key, "good");
    }
    for key in ["kept", "edited", "deleted"] {
        store.put_after_a_minute(key, "bad");
    }
    store.put_after_a_minute("young", "good");
    store.put_after_a_minute("young", "bad");
    store.mark_time();
    let first = store.list_overwrite_hours(json!({ "dryRun": true })).remove(0);
    let [follow_up] = &store.follow_line(&first)[..] else { panic!("one object is left") };
    store.put_after_a_minute("edited", "better");
    store.delete("deleted");
    store.follow_line(follow_up);
    let texts = ["kept", "edited", "deleted", "young"].map(|key| store.read_text(key));
    assert_eq!(texts, ["good", "better", "", "good"]);
}

#[test]
fn follow_up_finds_a_restoration_among_the_versions_without_a_trash() {
    let mut store = Store::new(1);
    store.set_versioning("Enabled");
    ["good", "bad"].into_iter().for_each(|text| store.put_after_a_minute("key", text));
    store.mark_time();
    for text in ["good", "edit 1", "edit 2", "edit 3"] {
        store.put_after_a_minute("key", text);
    }
    let plan = store.run_page(json!({ "overwrite": true, "keepRestored": true, "dryRun": true }));
    assert_eq!((plan.already_restored, plan.overwritten.objects), (1, 0));
}

#[test]
fn line_restores_an_object_whose_earlier_restoration_was_reversed() {
    let mut store = Store::with_trash(1);
    ["draft", "final"].into_iter().for_each(|text| store.put_after_a_minute("key", text));
    store.mark_time();
    ["bad", "draft", "bad"].into_iter().for_each(|text| store.put_after_a_minute("key", text));
    store.undo(json!({ "overwrite": true, "keepRestored": true }));
    assert_eq!(store.read_text("key"), "final");
}

proptest! {
    #![proptest_config(test_runner::Config::with_cases(48))]

    /// The first write of a key is sound, and all others damage it. The operator follows any line
    /// that any earlier plan has offered, and edits restored objects in between.
    #[test]
    fn no_follow_up_damages_a_restored_object(
        is_versioned: bool,
        writes in vec((0..4_usize, 1..50_u32), 4..12),
        steps in vec(proptest::arbitrary::any::<(Index, bool)>(), 2..6),
    ) {
        let keys = ["a", "b", "c", "d"];
        let mut store = Store::with_trash(1);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        for (number, (key, minutes)) in writes.into_iter().enumerate() {
            store.cluster.elapse(HOUR / 60 * minutes);
            let state = if store.read_text(keys[key]).is_empty() { "good" } else { "bad" };
            store.put(keys[key], format!("{state} {number}"));
        }
        store.mark_time();
        let mut lines = store.list_overwrite_hours(json!({ "dryRun": true }));
        for (number, (choice, edits)) in steps.into_iter().enumerate() {
            if lines.is_empty() {
                break;
            }
            let before = keys.map(|key| store.read_text(key));
            let line = choice.get(&lines).clone();
            lines.extend(store.follow_line(&line));
            for (key, before) in keys.into_iter().zip(before) {
                let after = store.read_text(key);
                let is_damaged_again = before.starts_with("good") && !after.starts_with("good");
                prop_assert!(!is_damaged_again, "{key}: {before} has become {after}");
                if edits && before.starts_with("bad") && after.starts_with("good") {
                    store.put_after_a_minute(key, &format!("good edit {number}"));
                }
            }
        }
    }
}
