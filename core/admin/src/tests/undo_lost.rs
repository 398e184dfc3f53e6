//! The undos that ListLostObjects offers.

use mews_admin_api::api::{ListLostObjectsResponse, UndoOffer, UndoOffers};

use super::{
    undo::{HOUR, Store, build_body},
    *,
};

impl Store {
    fn put_lost(&mut self, key: &str, seed: u8) {
        self.cluster.elapse(HOUR);
        self.lose_blocks_of(|store| store.put(key, build_body(seed, 3000)));
        self.cluster.elapse(HOUR);
    }

    fn list_offers(&mut self) -> UndoOffers {
        let mut offers = UndoOffers::default();
        let mut request = json!({});
        loop {
            let answer = self.cluster.admin(0, "ListLostObjects", &request).ok();
            let page: ListLostObjectsResponse = serde_json::from_value(answer).unwrap();
            offers.add_page(page.undo);
            let Some(next) = page.next else { return offers };
            request["after"] = json!(next);
        }
    }
}

#[test]
fn offered_undo_returns_the_last_complete_contents_of_a_lost_object() {
    for (nodes, is_versioned) in [(1, false), (3, true)] {
        let mut store = Store::with_trash(nodes);
        if is_versioned {
            store.set_versioning("Enabled");
        }
        let objects = [("blocks", 3000), ("inline", 50), ("parts", 2500)];
        store.put("blocks", build_body(1, 3000));
        store.put("inline", build_body(1, 50));
        store.put_parts("parts", &[build_body(1, 2500)]);
        store.put("sound", "old");
        for (key, seed) in ["blocks", "blocks", "inline", "parts"].into_iter().zip(2..) {
            store.put_lost(key, seed);
        }
        store.put("sound", "new");
        store.collect_garbage();

        let offers = store.list_offers();
        assert_eq!((offers.objects.len(), offers.unchecked), (3, 0), "{offers:?}");
        for offer in offers.objects {
            assert!(!offer.has_longer_keys);
            store.since = offer.since;
            let request = json!({ "prefix": offer.key, "overwrite": true });
            assert_eq!(store.undo(request), (1, Vec::new()));
        }
        for (key, len) in objects {
            assert!(store.get(&format!("/bucket/{key}")) == Some(build_body(1, len)), "{key}");
        }
        assert_eq!(store.get("/bucket/sound").unwrap(), b"new");
        assert_eq!(store.list_offers(), UndoOffers::default(), "the current versions are sound");
    }
}

#[test]
fn no_undo_is_offered_without_complete_earlier_contents() {
    let mut store = Store::with_trash(1);
    store.put_lost("new", 1);
    store.put_lost("twice", 2);
    store.put_lost("twice", 3);
    store.put("withdrawn", "secret");
    store.cluster.elapse(HOUR);
    store.delete("withdrawn");
    store.put_lost("withdrawn", 4);
    assert_eq!(store.list_offers(), UndoOffers::default());
}

#[test]
fn undo_that_may_revert_other_objects_is_offered_as_a_dry_run() {
    let mut store = Store::with_trash(1);
    store.put("db", "old");
    store.put("db.log", "old");
    store.put_lost("db", 1);
    store.put("db.log", "new");
    let offers = store.list_offers();
    let text = offers.describe().join("\n");
    assert!(text.contains("--prefix db --overwrite --dry-run\n"), "{text}");
    assert!(text.contains("also reverts other objects"), "{text}");

    store.since.clone_from(&offers.objects[0].since);
    let request = json!({ "prefix": "db", "overwrite": true, "to": "rescue" });
    assert_eq!(store.undo(request), (2, Vec::new()));
    assert_eq!(store.get("/bucket/db.log").unwrap(), b"new");
}

#[test]
fn lost_objects_are_unchecked_without_a_quorum() {
    let mut store = Store::with_trash(3);
    store.put("key", "old");
    store.put_lost("key", 1);
    store.cluster.set_down(&[1, 2]);
    assert_eq!(store.list_offers(), UndoOffers { objects: Vec::new(), unchecked: 1 });
}

#[test]
fn offers_beyond_the_limit_are_counted() {
    let objects = vec![UndoOffer::default(); UndoOffers::OBJECTS_MAX];
    let mut offers = UndoOffers { objects, unchecked: 1 };
    offers.add_page(UndoOffers { objects: vec![UndoOffer::default()], unchecked: 2 });
    assert_eq!((offers.objects.len(), offers.unchecked), (UndoOffers::OBJECTS_MAX, 4));
}
