//! Each list with a cursor names every item once, wherever its last page ends.

use mews_cluster::view::EncryptionKey;
use mews_core::testing::{Host, Req};
use mews_domain::pager::PAGE_ROWS;
use mews_store::{
    Table, Writer,
    kept::{self, KeptObject},
    table::{self, key},
};
use serde_json::{Value, json};

/// Grows a list to one item less, exactly, and one more than one and two pages. At each length,
/// `list` must return all names that `add` has got.
fn check_page_edges(
    mut host: Host,
    page: usize,
    add: impl Fn(&mut Host, &str),
    list: impl Fn(&mut Host) -> Vec<String>,
) {
    let mut names = Vec::new();
    for count in [page - 1, page, page + 1, 2 * page - 1, 2 * page, 2 * page + 1] {
        while names.len() < count {
            // Also valid as the ID of a bucket.
            let name = format!("{:032}", names.len());
            add(&mut host, &name);
            names.push(name);
        }
        let mut listed = list(&mut host);
        listed.sort();
        assert!(listed == names, "{} of {count} items", listed.len());
    }
}

fn collect_field(items: &Value, field: &str) -> Vec<String> {
    items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap().to_owned()).collect()
}

/// The keys on all pages of a call that takes `after` in its body.
fn list_keys(host: &mut Host, call: &str) -> Vec<String> {
    let mut keys = Vec::new();
    let mut after = Value::Null;
    loop {
        let answer = host.admin(call, &json!({ "after": after })).ok();
        let page = match answer.get("success") {
            Some(nodes) => &nodes[host.view.node.to_string()],
            None => &answer,
        };
        keys.extend(collect_field(&page["objects"], "key"));
        after = page["next"].clone();
        if after.is_null() {
            return keys;
        }
    }
}

fn put_empty(host: &mut Host, name: &str) {
    assert_eq!(host.send(Req::put(&format!("/bucket/{name}"), "")).status, 200);
}

fn copy_rows(host: &Host, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
    host.store.rows(table).map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

#[test]
#[ignore = "left to .ci/run"]
fn held_objects_are_listed_once() {
    check_page_edges(Host::new(), PAGE_ROWS, put_empty, |host| {
        for (row_key, value) in copy_rows(host, Table::Object) {
            host.store.put(Table::Meta, &key::held_row(Table::Object, &row_key), &value).unwrap();
        }
        list_keys(host, "ListHeldObjects?node=self")
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn kept_objects_are_listed_once() {
    check_page_edges(Host::new(), crate::kept::OBJECTS_PER_PAGE, put_empty, |host| {
        for (row_key, value) in copy_rows(host, Table::Object) {
            // The suffix orders the versions of an object.
            let kept_key = [kept::object_prefix(&row_key), vec![0; 24]].concat();
            let row = table::decode(Table::Object, &value).unwrap();
            let object = KeptObject {
                generation: 1,
                losses: 0,
                row_key,
                row,
                inline: None,
                is_deleted: true,
                is_pinned: true,
            };
            host.store.put(Table::Meta, &kept_key, &table::encode(&object)).unwrap();
        }
        list_keys(host, "ListKeptObjects?node=self")
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn lost_objects_are_listed_once() {
    let add = |host: &mut Host, name: &str| {
        assert_eq!(host.send(Req::put(&format!("/bucket/{name}"), vec![7; 1000])).status, 200);
    };
    check_page_edges(Host::new(), PAGE_ROWS, add, |host| {
        host.lose_blocks();
        list_keys(host, "ListLostObjects")
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn objects_with_an_old_key_are_listed_once() {
    let add = |host: &mut Host, name: &str| {
        host.view_mut().config.encryption_keys = vec![EncryptionKey::new([1; 32])];
        let put = Req::put(&format!("/bucket/{name}"), "x");
        assert_eq!(host.send(put.header("x-amz-server-side-encryption", "AES256")).status, 200);
    };
    check_page_edges(Host::new(), PAGE_ROWS, add, |host| {
        host.view_mut().config.encryption_keys.insert(0, EncryptionKey::new([2; 32]));
        list_keys(host, "ListObjectsWithOldKey?node=self")
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn bucket_records_are_listed_once() {
    let mut host = Host::new();
    let (_, row) = copy_rows(&host, Table::Bucket).remove(0);
    assert_eq!(host.send(Req::new("DELETE", "/bucket")).status, 204);
    let add = |host: &mut Host, id: &str| {
        host.merge(Table::Bucket, &hex::decode(id).unwrap(), row.clone())
    };
    check_page_edges(host, crate::record_pages::PAGE_RECORDS_MAX, add, |host| {
        let mut ids = Vec::new();
        let mut call = "ListBucketRecords".to_owned();
        loop {
            let page = host.admin(&call, &Value::Null).ok();
            ids.extend(collect_field(&page["buckets"], "id"));
            let Some(next) = page["next"].as_str() else { return ids };
            call = format!("ListBucketRecords?after={next}");
        }
    });
}

#[test]
fn history_entries_are_listed_once() {
    let add = |host: &mut Host, name: &str| {
        put_empty(host, name);
        assert_eq!(host.send(Req::new("DELETE", &format!("/bucket/{name}"))).status, 204);
    };
    check_page_edges(Host::new(), 5, add, |host| {
        let mut keys = Vec::new();
        let mut filter = json!({ "kind": "deletion", "limit": 5 });
        loop {
            let page = host.admin("ListHistory", &filter).ok();
            assert_ne!(page["entries"], json!([]), "older entries were announced");
            keys.extend(collect_field(&page["entries"], "key"));
            if page["hasMore"] != true {
                return keys;
            }
            filter["before"] = page["entries"][0]["cursor"].clone();
        }
    });
}
