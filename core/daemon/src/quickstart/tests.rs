//! The bucket and the key of quickstart, over several starts.

use std::time::Duration;

use mews_base::{
    id::NodeId,
    time::{Instant, Now, Stamp, Timestamp},
};
use mews_cluster::effect::{Completion, Effect, PeerEffect};
use mews_core::testing::cluster::{Cluster, Delivery};
use mews_store::{
    Batch, Op, Outcome, Snapshot,
    apply::{self, DeletionDelays},
    map::MapStore,
    read,
    table::access::{AliasRow, Lww},
};

use super::*;

/// A database that persists between starts, and a clock.
#[derive(Default)]
struct RestartableStore {
    store: MapStore,
    starts: u64,
    commits: usize,
    minio_key: Option<Result<KeyPair, String>>,
    is_restart: bool,
}

impl RestartableStore {
    fn start(
        &mut self,
        bucket: Option<&str>,
        key: Option<(&str, &str)>,
    ) -> Result<QuickstartOutcome, QuickstartError> {
        self.starts += 1;
        let pair =
            |id: &str, secret: &str| KeyPair { id: id.to_owned(), secret: secret.to_owned() };
        let options = QuickstartOptions {
            buckets: bucket.map(WantedBucket::from).into_iter().collect(),
            key: key.map(|(id, secret)| pair(id, secret)),
            minio_key: self.minio_key.clone(),
            random_key: pair(&format!("GK{}", self.starts), "fresh"),
            is_restart: self.is_restart,
        };
        // This store runs no jobs, so it has no trash to wait for.
        let mut config = Config::default();
        config.tuning.daily_snapshot = false;
        let view = View::single(NodeId::default(), self.starts, config);
        let seed = Seed::new([u8::try_from(self.starts).expect("few"); 32]);
        let (mut task, slot) = create_task(Arc::new(view), seed, options);
        let now = Now { mono: Instant(self.starts), wall: Timestamp(self.starts * 1000) };
        task.start(now);
        while let Some((id, effect)) = task.poll_effect() {
            task.handle_event(now, id, self.perform(effect));
        }
        slot.get().expect("the task is done").clone()
    }

    fn perform(&mut self, effect: Effect) -> Completion {
        #[allow(clippy::wildcard_enum_match_arm)]
        match effect {
            Effect::At(_, PeerEffect::Read(read)) => {
                Completion::Read(read::answer_read(&read, &self.store).map_err(PeerError::Store))
            }
            Effect::At(_, PeerEffect::Commit(batch)) => {
                self.commits += 1;
                Completion::Committed(self.apply(&batch).map_err(PeerError::Store))
            }
            other => panic!("quickstart wants {other:?}"),
        }
    }

    fn apply(&mut self, batch: &Batch) -> Result<Outcome, StoreError> {
        let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
        apply::apply_batch(batch, &mut self.store, &delays)
    }

    /// Changes the only row of a table.
    fn change<R: serde::Serialize + table::Decode>(
        &mut self,
        table: Table,
        change: impl FnOnce(&mut R, Stamp),
    ) {
        let (key, value) = self.store.rows(table).next().expect("a row");
        let key = key.to_vec();
        let mut row = table::decode(table, value).expect("sound");
        change(&mut row, Stamp::from_wall(Timestamp(self.starts * 1000 + 500)));
        let value = table::encode(&row);
        let merge = Op::Merge { table, key, value, inline: None };
        self.apply(&Batch::new(Timestamp(self.starts * 1000 + 500), vec![merge])).expect("applied");
    }

    fn key(&self, id: &str) -> AccessKeyRow {
        let mut rows = self.store.rows(Table::AccessKey);
        let (_, value) = rows.find(|(key, _)| *key == id.as_bytes()).expect("the key");
        table::decode(Table::AccessKey, value).expect("sound")
    }
}

fn key_and_bucket(prepared: &QuickstartOutcome) -> (Option<&str>, Option<&str>) {
    (prepared.key.as_ref().map(|key| key.id.as_str()), prepared.bucket.as_deref())
}

#[test]
fn quickstart_creates_bucket_and_key_only_once() {
    let mut world = RestartableStore::default();
    let first = world.start(None, None).expect("prepared");
    assert_eq!(key_and_bucket(&first), (Some("GK1"), Some("default")));
    let row = world.key("GK1");
    assert!(row.create_bucket.value);
    assert_eq!(
        row.buckets.values().map(|granted| granted.value).collect::<Vec<_>>(),
        [Permissions::ALL]
    );
    assert_eq!(world.commits, 1, "all of it or nothing");
    assert_eq!(world.start(None, None), Ok(first.clone()));
    assert_eq!(world.start(None, None), Ok(first));
    assert_eq!(world.commits, 1);
}

#[test]
fn named_bucket_and_key_are_ensured_at_every_start() {
    let mut world = RestartableStore::default();
    let ask = |world: &mut RestartableStore| world.start(Some("photos"), Some(("me", "my-secret")));
    let first = ask(&mut world).expect("prepared");
    assert_eq!(key_and_bucket(&first), (Some("me"), Some("photos")));
    assert_eq!(ask(&mut world), Ok(first));
    assert_eq!(world.commits, 1);
    world.start(Some("films"), Some(("me", "my-secret"))).expect("prepared");
    assert_eq!(world.key("me").buckets.len(), 2);
}

#[test]
fn deleted_bucket_is_recreated_only_if_named() {
    let mut world = RestartableStore::default();
    world.start(None, None).expect("prepared");
    world.change(Table::Alias, |row: &mut AliasRow, at| {
        row.bucket = Lww { at, value: None };
    });
    world.change(Table::Bucket, |row: &mut BucketRow, _| row.deleted = true);
    let again = world.start(None, None).expect("prepared");
    assert_eq!(key_and_bucket(&again), (Some("GK1"), None));
    assert_eq!(world.commits, 1);
    let asked = world.start(Some("default"), None).expect("prepared");
    assert_eq!(key_and_bucket(&asked), (Some("GK1"), Some("default")));
    assert_eq!(world.commits, 2);
}

#[test]
fn quickstart_does_not_restore_revoked_permissions() {
    let mut world = RestartableStore::default();
    world.start(Some("photos"), None).expect("prepared");
    world.change(Table::AccessKey, |row: &mut AccessKeyRow, at| {
        row.buckets
            .values_mut()
            .for_each(|granted| *granted = Lww { at, value: Permissions::default() });
    });
    world.start(Some("photos"), None).expect("prepared");
    let granted: Vec<_> = world.key("GK1").buckets.values().map(|granted| granted.value).collect();
    assert_eq!(granted, [Permissions::default()]);
}

#[test]
fn quickstart_never_recreates_a_deleted_key() {
    let mut world = RestartableStore::default();
    world.start(None, Some(("me", "my-secret"))).expect("prepared");
    world.change(Table::AccessKey, |row: &mut AccessKeyRow, _| row.deleted = true);
    assert_eq!(key_and_bucket(&world.start(None, None).expect("prepared")).0, None);
    let restarted = world.start(None, Some(("me", "my-secret"))).expect("it still starts");
    assert!(restarted.key.is_none() && world.key("me").deleted);
}

#[test]
fn restart_creates_only_the_first_key_of_a_store() {
    let mut world = RestartableStore { is_restart: true, ..RestartableStore::default() };
    assert_eq!(key_and_bucket(&world.start(None, None).expect("prepared")).0, Some("GK1"));
    world.change(Table::AccessKey, |row: &mut AccessKeyRow, at| {
        row.name = Lww { at, value: "renamed".to_owned() };
    });
    assert_eq!(world.start(None, None).expect("prepared").key, None);
    assert_eq!(world.commits, 1);
}

#[test]
fn minio_root_user_only_founds_a_store() {
    let root = Ok(KeyPair { id: "root".to_owned(), secret: "password".to_owned() });
    let invalid = Err("too short".to_owned());
    let start = |world: &mut RestartableStore, minio: &Result<KeyPair, String>| {
        world.minio_key = Some(minio.clone());
        world.start(None, None).map(|prepared| prepared.key.expect("a key").id)
    };
    let mut new = RestartableStore::default();
    let mut old = RestartableStore::default();
    assert!(start(&mut new, &invalid).is_err());
    old.start(None, None).expect("prepared");
    for minio in [&root, &invalid, &root] {
        assert_eq!(start(&mut new, minio).as_deref(), Ok("root"));
        assert_eq!(start(&mut old, minio).as_deref(), Ok("GK1"));
    }
    old.change(Table::AccessKey, |row: &mut AccessKeyRow, at| {
        row.name = Lww { at, value: "renamed".to_owned() };
    });
    assert_ne!(start(&mut old, &root).expect("prepared"), "root");
}

#[test]
fn existing_key_with_another_secret_is_refused() {
    let mut world = RestartableStore::default();
    world.start(None, Some(("me", "my-secret"))).expect("prepared");
    let refused = world.start(None, Some(("me", "not-my-secret")));
    assert_eq!(refused, Err(QuickstartError::OtherSecret("me".to_owned())));
    assert_eq!(world.commits, 1);
}
/// A restart with an empty database, in a cluster that has the bucket. If the node created the
/// bucket again, its later commit would win everywhere.
#[test]
fn a_bucket_of_the_cluster_is_never_replaced() {
    let mut cluster = Cluster::replicated(3);
    let alias = |cluster: &Cluster, at: usize| {
        cluster.hosts[at].store.get(Table::Alias, b"bucket").expect("a map")
    };
    let before = alias(&cluster, 0);
    assert!(before.is_some());
    cluster.hosts[2].store = MapStore::default();
    let start = |cluster: &mut Cluster| {
        let options = QuickstartOptions {
            buckets: vec!["bucket".into()],
            key: None,
            minio_key: None,
            random_key: KeyPair { id: "GK1".to_owned(), secret: "fresh".to_owned() },
            is_restart: false,
        };
        cluster.run_flow(2, |cx| async move { prepare_store(&cx, options).await })
    };
    cluster.elapse(Duration::from_mins(1));
    cluster.set_down(&[0, 1]);
    assert!(start(&mut cluster).is_err(), "nobody can say whether the bucket exists");
    assert_eq!(alias(&cluster, 2), None);
    cluster.set_network(|_| Delivery::Answered);
    let prepared = start(&mut cluster).expect("prepared");
    assert_eq!(key_and_bucket(&prepared), (Some("GK1"), Some("bucket")));
    for at in 0..2 {
        assert_eq!(alias(&cluster, at), before, "node {at}");
    }
}
