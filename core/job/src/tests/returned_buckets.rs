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
        assert!(is_in_history(&disaster, new_name));
        let path = format!("/{new_name}/unseen");
        for at in LOST {
            assert_eq!(disaster.list_held(at), [(path.clone(), None)]);
        }
        disaster.publish(0);
        assert_eq!(disaster.cluster.count_held(0), 0);
        assert_eq!(disaster.get(&path).unwrap(), "unseen");
    }
}

fn is_in_history(disaster: &Disaster, new_name: &str) -> bool {
    let mut records = disaster.cluster.hosts.iter().flat_map(|host| &host.history);
    records.any(|record| record.line.contains("RecoverBucket") && record.line.contains(new_name))
}

/// The only access key of a node.
fn read_key(disaster: &Disaster, at: usize) -> (Vec<u8>, AccessKeyRow) {
    let (id, value) = disaster.cluster.hosts[at].store.rows(Table::AccessKey).next().unwrap();
    (id.to_vec(), table::decode(Table::AccessKey, value).unwrap())
}

fn find_bucket(disaster: &Disaster, name: &str) -> BucketId {
    list_names(disaster).into_iter().find(|(used, _)| used == name).unwrap().1
}

/// Sets or removes the local alias `photos` on these nodes.
fn set_local_alias(disaster: &mut Disaster, nodes: &[usize], value: Option<BucketId>) {
    disaster.cluster.elapse(Duration::from_secs(1));
    let alias = Lww { at: Stamp::from_wall(disaster.cluster.now.wall), value };
    for at in nodes.iter().copied() {
        let (key_id, mut key) = read_key(disaster, at);
        key.aliases.insert("photos".to_owned(), alias.clone());
        disaster.cluster.hosts[at].apply_ops(vec![Op::merge(key_id, &key)]);
    }
}

/// Returns the IDs of two buckets. All nodes know the alias `photos` of a third one.
fn lose_two_nodes() -> (Disaster, BucketId, BucketId) {
    let mut disaster = Disaster::new();
    disaster.put("/ours", "");
    disaster.put("/theirs", "");
    let [known, ours, theirs] = ["bucket", "ours", "theirs"].map(|it| find_bucket(&disaster, it));
    set_local_alias(&mut disaster, &[0, 1, 2], Some(known));
    disaster.observe(2);
    disaster.stop_survivor();
    disaster.continue_alone();
    (disaster, ours, theirs)
}

/// Returns the survivor's local aliases. As on a real node, a sync precedes each hand-over.
fn return_lost_nodes(disaster: &mut Disaster) -> Vec<(String, BucketId)> {
    disaster.cluster.set_down(&[]);
    for at in LOST {
        for _ in 0..2 {
            assert_matches!(disaster.cluster.run(at, Job::Sync), JobOutcome::Synced { .. });
        }
        disaster.hand_over(at);
    }
    let aliases = read_key(disaster, SURVIVOR).1.aliases.into_iter();
    aliases.filter_map(|(name, alias)| Some((name, alias.value?))).collect()
}

fn build_kept_alias(id: BucketId) -> (String, BucketId) {
    ("photos".to_owned(), id)
}

fn build_renamed_alias(id: BucketId) -> (String, BucketId) {
    (format!("photos-{:.8}", id.to_string()), id)
}

#[test]
fn a_bucket_whose_local_alias_the_holders_use_gets_a_new_one() {
    for is_later in [false, true] {
        let (mut disaster, ours, theirs) = lose_two_nodes();
        set_local_alias(&mut disaster, &LOST, Some(ours));
        set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
        if is_later {
            set_local_alias(&mut disaster, &LOST, Some(ours));
        }
        assert_eq!(
            return_lost_nodes(&mut disaster),
            [build_kept_alias(theirs), build_renamed_alias(ours)]
        );
        assert!(is_in_history(&disaster, &build_renamed_alias(ours).0));
    }
}

#[test]
fn a_local_alias_that_the_holders_set_after_the_sync_also_renames_the_bucket() {
    let (mut disaster, ours, theirs) = lose_two_nodes();
    set_local_alias(&mut disaster, &LOST, Some(ours));
    disaster.cluster.set_down(&[]);
    disaster.cluster.run(0, Job::Sync);
    set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
    disaster.hand_over(0);
    assert_eq!(read_key(&disaster, SURVIVOR).1.local_aliases(ours).count(), 1);
}

#[test]
fn a_sync_fetches_no_key_until_it_has_compared_the_local_aliases() {
    let (mut disaster, ours, theirs) = lose_two_nodes();
    set_local_alias(&mut disaster, &LOST, Some(ours));
    set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
    let mut first_call = Some(Delivery::Unreachable);
    disaster.cluster.set_network(move |_| first_call.take().unwrap_or(Delivery::Answered));
    assert_eq!(disaster.cluster.run(0, Job::Sync), JobOutcome::Failed);
    assert_eq!(
        return_lost_nodes(&mut disaster),
        [build_kept_alias(theirs), build_renamed_alias(ours)]
    );
}

#[test]
fn a_later_removal_of_a_local_alias_leaves_a_name_to_the_bucket_of_the_other_side() {
    let (mut disaster, _, theirs) = lose_two_nodes();
    set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
    set_local_alias(&mut disaster, &LOST, None);
    assert_eq!(return_lost_nodes(&mut disaster), [build_kept_alias(theirs)]);

    let (mut disaster, ours, _) = lose_two_nodes();
    set_local_alias(&mut disaster, &LOST, Some(ours));
    set_local_alias(&mut disaster, &[SURVIVOR], None);
    assert_eq!(return_lost_nodes(&mut disaster), [build_renamed_alias(ours)]);
}

#[test]
fn only_a_later_local_alias_replaces_that_of_a_deleted_bucket() {
    for is_later in [false, true] {
        let (mut disaster, ours, theirs) = lose_two_nodes();
        set_local_alias(&mut disaster, &LOST, Some(ours));
        set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
        disaster.delete("/theirs");
        let mut expected = vec![build_kept_alias(theirs), build_renamed_alias(ours)];
        if is_later {
            set_local_alias(&mut disaster, &LOST, Some(ours));
            expected = vec![build_kept_alias(ours)];
        }
        assert_eq!(return_lost_nodes(&mut disaster), expected);
    }
}

#[test]
fn a_bucket_that_the_returning_side_has_deleted_does_not_take_its_local_alias_back() {
    let mut disaster = Disaster::new();
    disaster.put("/old", "");
    disaster.put("/new", "");
    let [old, new] = ["old", "new"].map(|name| find_bucket(&disaster, name));
    set_local_alias(&mut disaster, &[0, 1, 2], Some(old));
    disaster.stop_survivor();
    disaster.delete("/old");
    set_local_alias(&mut disaster, &LOST, Some(new));
    disaster.continue_alone();
    let expected = [build_kept_alias(new), build_renamed_alias(old)];
    assert_eq!(return_lost_nodes(&mut disaster), expected);
}

#[test]
fn a_damaged_bucket_row_keeps_neither_the_sync_nor_the_new_local_alias_waiting() {
    let (mut disaster, ours, theirs) = lose_two_nodes();
    set_local_alias(&mut disaster, &LOST, Some(ours));
    set_local_alias(&mut disaster, &[SURVIVOR], Some(theirs));
    super::damaged_rows::damage_table(&mut disaster.cluster.hosts[0], Table::Bucket);
    disaster.cluster.set_down(&[]);
    assert_matches!(disaster.cluster.run(0, Job::Sync), JobOutcome::Synced { .. });
    assert_eq!(read_key(&disaster, 0).1.local_aliases(ours).count(), 1);
}

#[test]
fn a_local_alias_that_only_one_side_has_changed_gets_no_second_name() {
    for nodes in [&LOST[..], &[SURVIVOR]] {
        for is_removed in [false, true] {
            let (mut disaster, id, _) = lose_two_nodes();
            let value = (!is_removed).then_some(id);
            set_local_alias(&mut disaster, nodes, value);
            assert_eq!(
                return_lost_nodes(&mut disaster),
                Vec::from_iter(value.map(build_kept_alias))
            );
        }
    }
}

#[test]
fn a_bucket_that_only_the_returning_node_has_deleted_is_emptied_and_yields_a_reused_name() {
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
        assert_eq!(disaster.get("/bucket/old"), None);
        // A write that races with the hand-over still finds its bucket.
        disaster.put("/bucket/late", "late");
        assert_eq!(disaster.get("/scans/a").unwrap(), "unseen");
        let [_, _, (former, id)] = &list_names(&disaster)[..] else { panic!("three names") };
        assert_eq!(*former, format!("scans-{:.8}", id.to_string()));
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
