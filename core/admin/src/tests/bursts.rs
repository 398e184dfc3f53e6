//! The bursts of deletions in the menu of an undo.

use std::time::Duration;

use mews_admin_api::api::ListHistoryResponse;
use mews_cluster::job::Job;
use mews_core::testing::{Req, cluster::Delivery};

use super::{
    undo::{HOUR, Store},
    *,
};

const MINUTE: Duration = Duration::from_mins(1);

fn read_menu(store: &mut Store) -> ListHistoryResponse {
    let request = json!({ "bucket": "bucket", "bursts": true });
    let answer = store.cluster.admin(0, "ListHistory", &request).ok();
    serde_json::from_value(answer).unwrap()
}

fn list_counts(store: &mut Store) -> Vec<u64> {
    read_menu(store).bursts.iter().map(|burst| burst.entry.count.unwrap_or(1)).collect()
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
fn first_page_of_an_interrupted_deletion_is_offered_and_returns() {
    let store = &mut Store::new(3);
    (0..40).for_each(|number| store.put(&format!("k{number}"), "x"));
    store.prepare_accident();
    let mut commits = 0;
    store.cluster.set_network(move |call| {
        commits += usize::from(call.effect.starts_with("Commit"));
        // The first page has one commit for each of the two other nodes.
        if commits > 2 { Delivery::Unreachable } else { Delivery::Answered }
    });
    let entries: String = (0..40).map(|it| format!("<Object><Key>k{it}</Key></Object>")).collect();
    let request = Req::new("POST", "/bucket?delete").body(format!("<Delete>{entries}</Delete>"));
    assert_eq!(store.cluster.send(0, request.with_md5()).status, 503);
    store.cluster.set_down(&[]);
    assert_eq!(store.get("/bucket/k0"), None);
    // The outcome of the second page is unknown, so the burst includes it.
    assert_eq!(list_counts(store), [40]);
    store.undo(json!({}));
    assert!((0..40).all(|number| store.get(&format!("/bucket/k{number}")).is_some()));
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

#[test]
fn burst_that_begins_beyond_the_trash_has_no_known_start() {
    let store = &mut Store::new(1);
    for _ in 0..4 {
        store.delete("key");
        store.cluster.elapse(MINUTE / 2);
    }
    assert!(!read_menu(store).bursts[0].is_start_unknown);
    store.cluster.elapse(4 * 24 * HOUR - MINUTE);
    assert!(read_menu(store).bursts[0].is_start_unknown);
}

#[test]
fn expiries_are_counted_apart_and_their_period_brings_them_back() {
    let store = &mut Store::with_trash(1);
    store.set_versioning("Enabled");
    ["a", "b", "b"].into_iter().for_each(|key| store.put(key, "text"));
    store.send_ok(Req::put_lifecycle(
        "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration>\
         <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
         </NoncurrentVersionExpiration></Rule>",
    ));
    store.cluster.elapse(49 * HOUR);
    store.cluster.run(0, Job::Lifecycle);
    store.send_ok(Req::new("DELETE", "/bucket?lifecycle"));
    let menu = read_menu(store);
    let expiries = menu.expiries.unwrap();
    assert_eq!((menu.bursts.len(), expiries.entry.count), (0, Some(2)));
    store.since = expiries.since;
    assert_eq!(store.undo(json!({ "until": expiries.until, "asDeleted": true })), (2, Vec::new()));
}
