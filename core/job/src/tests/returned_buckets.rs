//! A node returns after a skipped write quorum, with buckets that conflict with the holders'.

use mews_base::id::BucketId;
use mews_store::table::access::{AccessKeyRow, AliasRow, Lww};

use super::{
    hidden_writes::{Disaster, LOST, SURVIVOR},
    *,
};

fn list_names(disaster: &Disaster) -> Vec<(String, BucketId)> {
    let rows = disaster.cluster.hosts[SURVIVOR].store.rows(Table::Alias);
    let names = rows.filter_map(|(name, value)| {
        let alias: AliasRow = table::decode(Table::Alias, value).unwrap();
        Some((String::from_utf8(name.to_vec()).unwrap(), alias.bucket.value?))
    });
    names.collect()
}

#[test]
fn a_bucket_whose_name_the_holders_use_gets_a_new_one() {
    for is_later in [false, true] {
        let mut disaster = Disaster::new();
        disaster.stop_survivor();
        if is_later {
            disaster.cluster.skew[0] = 14 * 60 * 1000;
        }
        disaster.put("/photos", "");
        disaster.cluster.skew[0] = 0;
        disaster.put("/photos/unseen", "unseen");
        disaster.continue_alone();
        disaster.put("/photos", "");
        disaster.put("/photos/new", "new");
        LOST.into_iter().for_each(|at| disaster.hand_over(at));
        assert_eq!(disaster.get("/photos/new").unwrap(), "new");
        let [_, (name, _), (new_name, id)] = &list_names(&disaster)[..] else {
            panic!("{:?}", list_names(&disaster));
        };
        assert_eq!(name, "photos");
        assert_eq!(*new_name, format!("photos-{:.8}", id.to_string()));
        let path = format!("/{new_name}/unseen");
        for at in LOST {
            assert_eq!(disaster.list_held(at), [(path.clone(), None)]);
        }
        disaster.publish(0);
        assert_eq!(disaster.cluster.count_held(0), 0);
        assert_eq!(disaster.get(&path).unwrap(), "unseen");
    }
}

/// The only access key of a node.
fn read_key(disaster: &Disaster, at: usize) -> (Vec<u8>, AccessKeyRow) {
    let (id, value) = disaster.cluster.hosts[at].store.rows(Table::AccessKey).next().unwrap();
    (id.to_vec(), table::decode(Table::AccessKey, value).unwrap())
}

/// Makes `photos` a local alias of the bucket with this global name, on these nodes.
fn set_local_alias(disaster: &mut Disaster, nodes: &[usize], bucket: &str) -> BucketId {
    let (_, id) = list_names(disaster).into_iter().find(|(name, _)| name == bucket).unwrap();
    disaster.cluster.elapse(Duration::from_secs(1));
    let alias = Lww { at: Stamp::from_wall(disaster.cluster.now.wall), value: Some(id) };
    for at in nodes.iter().copied() {
        let (key_id, mut key) = read_key(disaster, at);
        key.aliases.insert("photos".to_owned(), alias.clone());
        disaster.cluster.hosts[at].apply_ops(vec![Op::merge(key_id, &key)]);
    }
    id
}

fn list_local_names(disaster: &Disaster) -> Vec<(String, BucketId)> {
    let aliases = read_key(disaster, SURVIVOR).1.aliases.into_iter();
    aliases.filter_map(|(name, alias)| Some((name, alias.value?))).collect()
}

#[test]
fn a_bucket_whose_local_alias_the_holders_use_gets_a_new_one() {
    for is_later in [false, true] {
        let mut disaster = Disaster::new();
        disaster.put("/scans", "");
        disaster.observe(2);
        disaster.stop_survivor();
        let ours = set_local_alias(&mut disaster, &LOST, "scans");
        disaster.continue_alone();
        let theirs = set_local_alias(&mut disaster, &[SURVIVOR], "bucket");
        if is_later {
            set_local_alias(&mut disaster, &LOST, "scans");
        }
        LOST.into_iter().for_each(|at| disaster.hand_over(at));
        let new_name = format!("photos-{:.8}", ours.to_string());
        assert_eq!(list_local_names(&disaster), [("photos".to_owned(), theirs), (new_name, ours)]);
    }
}

#[test]
fn a_local_alias_does_not_yield_to_a_deleted_bucket() {
    let mut disaster = Disaster::new();
    disaster.put("/scans", "");
    disaster.observe(2);
    disaster.stop_survivor();
    let ours = set_local_alias(&mut disaster, &LOST, "scans");
    disaster.continue_alone();
    set_local_alias(&mut disaster, &[SURVIVOR], "bucket");
    disaster.delete("/bucket");
    LOST.into_iter().for_each(|at| disaster.hand_over(at));
    assert_eq!(list_local_names(&disaster), [("photos".to_owned(), ours)]);
}

#[test]
fn a_local_alias_that_one_side_has_moved_on_purpose_gets_no_second_name() {
    for nodes in [&LOST[..], &[SURVIVOR]] {
        let mut disaster = Disaster::new();
        disaster.put("/scans", "");
        set_local_alias(&mut disaster, &[0, 1, 2], "bucket");
        disaster.observe(2);
        disaster.stop_survivor();
        disaster.continue_alone();
        let id = set_local_alias(&mut disaster, nodes, "scans");
        LOST.into_iter().for_each(|at| disaster.hand_over(at));
        assert_eq!(list_local_names(&disaster), [("photos".to_owned(), id)]);
    }
}

#[test]
fn a_bucket_that_only_the_returning_node_has_deleted_or_created_again_is_deleted() {
    for has_receipts in [false, true] {
        let mut disaster = Disaster::new();
        disaster.put("/scans", "");
        disaster.put("/bucket/old", "old");
        disaster.observe(if has_receipts { 2 } else { 0 });
        disaster.stop_survivor();
        for path in ["/bucket/old", "/bucket", "/scans"] {
            disaster.delete(path);
        }
        disaster.put("/scans", "");
        disaster.put("/scans/a", "unseen");
        disaster.continue_alone();
        disaster.hand_over(0);
        assert_eq!(disaster.get("/bucket"), None);
        assert_eq!(disaster.get("/scans/a").unwrap(), "unseen");
        assert_eq!(list_names(&disaster).len(), 1);
    }
}

#[test]
fn the_deletion_of_a_bucket_spares_only_the_objects_that_its_node_never_saw() {
    for (is_versioned, has_tombstones) in [(false, true), (false, false), (true, false)] {
        let mut disaster = Disaster::new();
        if is_versioned {
            disaster.enable_versioning();
        }
        disaster.put("/bucket/old", "old");
        disaster.observe(2);
        disaster.stop_survivor();
        if is_versioned {
            let listed = disaster.get("/bucket?versions").unwrap();
            let id = listed.split("<VersionId>").nth(1).unwrap().split('<').next().unwrap();
            disaster.delete(&format!("/bucket/old?versionId={id}"));
        } else {
            disaster.delete("/bucket/old");
        }
        disaster.delete("/bucket");
        if !has_tombstones {
            // They are collected, or on another lost node.
            let host = &mut disaster.cluster.hosts[0];
            let rows = host.store.rows(Table::Object);
            let ops = rows.map(|(key, _)| Op::Forget { table: Table::Object, key: key.to_vec() });
            host.apply_ops(ops.collect());
        }
        disaster.continue_alone();
        disaster.put("/bucket/new", "new");
        LOST.into_iter()
            .take(1 + usize::from(has_tombstones))
            .for_each(|at| disaster.hand_over(at));
        disaster.cluster.elapse(Duration::from_mins(2));
        disaster.cluster.run(SURVIVOR, Job::Queue);
        assert_eq!(disaster.get("/bucket/new").unwrap(), "new");
        assert_eq!(disaster.get("/bucket/old"), None, "{is_versioned}, {has_tombstones}");
        let listed = disaster.get("/bucket?versions").unwrap();
        assert!(!listed.contains("<Key>old</Key>"), "{listed}");
    }
}
