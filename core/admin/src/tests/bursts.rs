//! The bursts of deletions in the menu of an undo.

use std::time::Duration;

use mews_admin_api::api::{DeletionBurst, ListHistoryResponse};

use super::{
    undo::{HOUR, Store},
    *,
};

const MINUTE: Duration = Duration::from_secs(60);

fn list_bursts(store: &mut Store) -> Vec<DeletionBurst> {
    let request = json!({ "bucket": "bucket", "bursts": true });
    let answer = store.cluster.admin(0, "ListHistory", &request).ok();
    serde_json::from_value::<ListHistoryResponse>(answer).unwrap().bursts
}

fn list_counts(store: &mut Store) -> Vec<u64> {
    list_bursts(store).iter().map(|burst| burst.entry.count.unwrap_or(1)).collect()
}

fn delete_burst(store: &mut Store, count: u64) {
    store.cluster.elapse(2 * MINUTE);
    (0..count).for_each(|number| store.delete(&number.to_string()));
}

#[test]
fn menu_has_the_largest_bursts_and_then_the_newest() {
    let store = &mut Store::new(1);
    for count in [7, 5, 8, 6, 4, 2, 3, 1] {
        delete_burst(store, count);
    }
    assert_eq!(list_counts(store), [8, 7, 6, 1, 3, 2]);
}

#[test]
fn a_quiet_minute_ends_a_burst() {
    let store = &mut Store::new(1);
    for pause_seconds in [59, 59, 59, 61, 0] {
        store.delete("key");
        store.cluster.elapse(Duration::from_secs(pause_seconds));
    }
    assert_eq!(list_counts(store), [4, 1]);
}

#[test]
fn bursts_beyond_the_trash_are_offered_only_if_there_are_no_others() {
    let store = &mut Store::new(1);
    delete_burst(store, 5);
    store.cluster.elapse(7 * 24 * HOUR);
    assert_eq!(list_counts(store), [5]);
    delete_burst(store, 2);
    assert_eq!(list_counts(store), [2]);
}
