//! Tests of starts with directories in different states.

use std::{fs, path::PathBuf};

use mews_core::{
    block::{encoding::encode_block, files::DataDir},
    daemon::{
        args::{self, Invocation},
        bounds,
        messages::BoundAddresses,
        plan,
        setup::Setup,
    },
    effect::{SnapshotCommand, SnapshotId},
    id::{ClusterId, Hash, NodeId},
    node::{Api, StateFile, layouts},
    placement::{layout::Parameters, lineage::Lineage, trackers::Step},
    store::{Batch, Op, SYNCED_LAYOUT_KEY, Table, key_use},
    table,
    time::Timestamp,
    view::EncryptionKey,
};

use crate::start::store_dir::{OpenedNode, StoreDir};

/// A directory of quickstart, removed on drop.
pub(crate) struct TestHome(pub PathBuf);

impl TestHome {
    pub(crate) fn new(name: &str) -> Self {
        // Messages name real paths, and the temporary folder of macOS is behind a link.
        let parent = std::env::temp_dir().canonicalize().expect("a temporary folder");
        let path = parent.join(format!("mews-place-{name}-{}", std::process::id()));
        drop(fs::remove_dir_all(&path));
        Self(path)
    }

    pub(crate) fn meta(&self, name: &str) -> PathBuf {
        self.0.join(plan::META_DIR).join(name)
    }

    pub(crate) fn setup(&self) -> Setup {
        let line = ["quickstart", "--dir", self.0.to_str().expect("a plain name")];
        let Invocation::Quickstart(args) = args::parse("mewsd", &line.map(str::to_owned), |_| None)
        else {
            panic!("not understood");
        };
        Setup::from(args)
    }

    pub(super) fn open(&self) -> Result<OpenedNode, String> {
        open_node(&self.setup()).map(|(_, opened)| opened)
    }

    /// Opens the node with the data directory of another one.
    fn open_with_data_of(&self, other: &Self, adopt_data: bool) -> Result<OpenedNode, String> {
        let setup = Setup { data_dirs: other.setup().data_dirs, adopt_data, ..self.setup() };
        open_node(&setup).map(|(_, opened)| opened)
    }

    pub(super) fn open_ok(&self) -> OpenedNode {
        self.open().expect("it starts")
    }
}

pub(crate) fn open_node(setup: &Setup) -> Result<(StoreDir, OpenedNode), String> {
    let store_dir = StoreDir::open(setup).map_err(|startup_error| startup_error.to_string())?;
    let bounds = bounds::compute_limits(256, 1 << 30, 2);
    let rpc = std::net::SocketAddr::from(([127, 0, 0, 1], 3901));
    let bound = BoundAddresses { rpc, apis: Vec::new(), tls_apis: Vec::new() };
    let opened = store_dir
        .open_node(setup, &bounds, &bound)
        .map_err(|startup_error| startup_error.to_string())?;
    Ok((store_dir, opened))
}

/// Replaces a file by a link to itself. Each access then fails, even for root, and not with "not
/// found".
pub(super) fn make_unreadable(path: &std::path::Path) {
    crate::disk::if_found(fs::remove_file(path)).unwrap();
    std::os::unix::fs::symlink(path, path).unwrap();
}

/// Whether the node knows that its database lacks rows.
fn is_recovering(opened: &OpenedNode) -> bool {
    opened.node.status(opened.clock.now()).nodes.iter().any(|node| node.recovering)
}

pub(super) fn store_a_block(opened: &OpenedNode) {
    let block = encode_block(b"a block".as_slice().into(), None);
    assert_eq!(opened.files.store(&[block]), [Ok(())]);
}

impl Drop for TestHome {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Marks the database as synced up to the first layout version.
fn mark_synced(opened: &OpenedNode) {
    mark_synced_to(opened, 1);
}

fn mark_synced_to(opened: &OpenedNode, version: u64) {
    let value = version.to_be_bytes().to_vec();
    let op = Op::Merge { table: Table::Meta, key: SYNCED_LAYOUT_KEY.to_vec(), value, inline: None };
    opened.db.commit(&[Batch::new(Timestamp(0), vec![op])]).expect("committed");
}

/// The layout of a cluster of this node and another one, in force on both.
fn two_node_layout(me: NodeId) -> Vec<u8> {
    let other = NodeId([9; 32]);
    let alone =
        layouts::encode_first_layout(me, layouts::default_role(1 << 30), ClusterId([3; 16]));
    let mut lineage = Lineage::decode(&alone).expect("it is one");
    let now = Timestamp(1000);
    lineage.stage_role(other, Some(layouts::default_role(1 << 30)), now).expect("staged");
    let two = Parameters { replication: 2, ..Parameters::default() };
    lineage.stage_parameters(two, now).expect("staged");
    let draft = lineage.draft().expect("there is one");
    lineage.apply(draft, ClusterId([3; 16]), now).expect("applied");
    for node in [me, other] {
        for step in [Step::Ack, Step::Sync, Step::Read] {
            lineage.record_step(step, node, 1);
        }
    }
    lineage.encode()
}

#[test]
fn encryption_key_survives_move_from_quickstart_to_config_file() {
    let home = TestHome::new("encryption-key");
    let keys = |opened: &OpenedNode| opened.node.view().config.encryption_keys.clone();
    let first = keys(&home.open_ok());
    assert_eq!(first.len(), 1);
    let mut setup = Setup { quickstart_dir: None, quickstart: None, ..home.setup() };
    assert_eq!(keys(&open_node(&setup).expect("it starts").1), first);
    let new = EncryptionKey::new([1; 32]);
    setup.config.encryption_keys = vec![new];
    assert_eq!(keys(&open_node(&setup).expect("it starts").1), [new, first[0]]);
}

#[test]
fn lost_encryption_key_in_use_is_not_regenerated() {
    let home = TestHome::new("lost-key");
    let first = home.open_ok();
    let key = first.node.view().config.encryption_keys[0];
    first.db.set_meta(&key_use::row_key(key.id()), &table::encode(&true)).expect("written");
    drop(first);
    fs::remove_file(home.meta(plan::ENCRYPTION_KEY)).expect("removed");
    assert_eq!(home.open_ok().node.view().config.encryption_keys, []);
    assert!(!home.meta(plan::ENCRYPTION_KEY).exists());
}

#[test]
fn older_database_is_detected_and_starts_recovery() {
    let home = TestHome::new("put-back");
    let first = home.open_ok();
    mark_synced(&first);
    let boot = first.node.view().boot;
    drop(first);
    let database = home.meta(plan::DATABASE);
    let copy = fs::read(&database).expect("it is there");
    let second = home.open_ok();
    assert_eq!(second.node.view().boot, boot + 1);
    let layout = two_node_layout(second.id);
    drop(second);
    fs::write(&database, &copy).expect("written");
    let again = home.open_ok();
    assert_eq!(again.node.view().boot, boot + 2, "the number of a start is never used again");
    assert!(!is_recovering(&again), "there is nobody to fetch anything from");
    again.state.save(StateFile::Layout, &layout).expect("saved");
    drop(again);

    let member = home.open_ok();
    assert!(!is_recovering(&member), "nothing is wrong");
    drop(member);
    // All of the metadata is restored, while the blocks stay in place.
    fs::write(&database, &copy).expect("written");
    fs::remove_file(home.meta(plan::OWNER_FILE)).expect("removed");
    let member = home.open_ok();
    assert!(is_recovering(&member), "it lacks what was written since");
    assert_eq!(member.node.view().boot, boot + 4);
    drop(member);
    assert!(is_recovering(&home.open_ok()), "until it has fetched that");
}

/// Only the mark in the snapshot shows that the database is older: the node was not started since.
#[test]
fn manually_restored_snapshot_starts_recovery() {
    let home = TestHome::new("copied-by-hand");
    let first = home.open_ok();
    first.state.save(StateFile::Layout, &two_node_layout(first.id)).expect("saved");
    mark_synced(&first);
    drop(first);
    let member = home.open_ok();
    assert!(!is_recovering(&member), "nothing is wrong");
    let boot = member.node.view().boot;
    let at = Timestamp(1);
    let id = SnapshotId { at, is_daily: false };
    let taken = member.snapshots.perform(&member.db, SnapshotCommand::Take { id, rest: 0 });
    assert_eq!(taken.unwrap().ids, [id]);
    drop(member);
    let snapshot =
        home.meta(plan::SNAPSHOTS_DIR).join(plan::snapshot_name(at)).join(plan::DATABASE);
    fs::copy(snapshot, home.meta(plan::DATABASE)).expect("copied");
    // Even if this start fails for another reason, the next one notices.
    let other = TestHome::new("not-its-data");
    other.open_ok();
    home.open_with_data_of(&other, false).err().expect("that is another node's");
    let member = home.open_ok();
    assert!(is_recovering(&member), "it lacks what was written since");
    assert!(member.node.view().boot > boot, "the number of a start is never used again");
}

/// The file system was repaired, or only the database was copied.
#[test]
fn missing_journal_starts_recovery() {
    let home = TestHome::new("no-journal");
    let first = home.open_ok();
    first.state.save(StateFile::Layout, &two_node_layout(first.id)).expect("saved");
    mark_synced(&first);
    drop(first);
    assert!(!is_recovering(&home.open_ok()), "its journal is there");
    let other = TestHome::new("no-journal-nor-data");
    other.open_ok();
    let fail = || home.open_with_data_of(&other, false).err().expect("that is another node's");
    // This start has applied the journal before it fails.
    fail();
    fs::write(home.meta(plan::JOURNAL), "rubbish").expect("written");
    assert!(!is_recovering(&home.open_ok()), "the journal has no meaning any more");
    fs::remove_file(home.meta(plan::JOURNAL)).expect("removed");
    // Even if this start fails for another reason, the next one notices.
    fail();
    assert!(is_recovering(&home.open_ok()), "it may lack what was written last");
}

#[test]
fn second_daemon_leaves_the_ballast_of_the_first_alone() {
    let home = TestHome::new("second-ballast");
    let first = StoreDir::open(&home.setup()).expect("it opens");
    let trial_file = home.meta(plan::BALLAST_DIR).join("room.0");
    fs::create_dir(home.meta(plan::BALLAST_DIR)).expect("a folder");
    fs::write(&trial_file, "trial").expect("a file");
    assert!(StoreDir::open(&home.setup()).is_err());
    assert!(trial_file.try_exists().unwrap());
    drop(first);
    StoreDir::open(&home.setup()).expect("it opens");
    assert!(!trial_file.try_exists().unwrap(), "the owner of the lock cleans up");
}

#[test]
fn admin_url_file_tracks_the_bound_address() {
    let home = TestHome::new("admin-url");
    let store_dir = StoreDir::open(&home.setup()).expect("it opens");
    let written = |admin: Option<&str>| {
        let admin = admin.map(|admin| (Api::Admin, admin.parse().expect("an address")));
        let rpc = "127.0.0.1:3901".parse().expect("an address");
        store_dir
            .write_address(&BoundAddresses {
                rpc,
                apis: admin.into_iter().collect(),
                tls_apis: vec![],
            })
            .expect("written");
        fs::read_to_string(home.meta(plan::ADMIN_URL)).ok()
    };
    assert_eq!(written(None), None);
    assert_eq!(written(Some("127.0.0.1:41233")).as_deref(), Some("http://127.0.0.1:41233\n"));
    assert_eq!(written(Some("0.0.0.0:3903")).as_deref(), Some("http://127.0.0.1:3903\n"));
    assert_eq!(written(None), None, "what an earlier start has said is no longer true");
}

#[test]
fn quickstart_creates_no_new_cluster_for_a_former_member() {
    let home = TestHome::new("founded");
    let cluster = |opened: &OpenedNode| opened.node.lineage().cluster();
    let first = home.open_ok();
    let id = first.id;
    mark_synced(&first);
    assert!(cluster(&first).is_some());
    drop(first);
    // A node that was alone may start a new cluster with its data.
    let layout = home.meta(plan::LAYOUT_FILE);
    fs::remove_file(&layout).expect("removed");
    let again = home.open_ok();
    assert_eq!((again.id, again.node.lineage().version()), (id, 1));
    drop(again);

    fs::write(&layout, "rubbish").expect("written");
    let error = home.open().err().expect("it is damaged");
    assert!(error.contains("If there are other nodes, move the file away"), "{error}");
    fs::remove_file(&layout).expect("removed");
    // A node that knows others may not.
    fs::write(home.meta(plan::PEERS_FILE), "\u{1}\u{80}").expect("written");
    let error = home.open().err().expect("it has been in a cluster");
    assert!(error.contains("would create a new one"), "{error}");
    assert!(!layout.exists(), "nothing was founded");
    fs::remove_file(home.meta(plan::PEERS_FILE)).expect("removed");
    mark_synced_to(&home.open_ok(), 2);
    fs::remove_file(&layout).expect("removed");
    let error = home.open().err().expect("its layout has been changed before");
    assert!(error.contains("would create a new one"), "{error}");
}

/// A start without the metadata disk mounted.
#[test]
fn start_fails_with_blocks_but_no_database() {
    let home = TestHome::new("no-database");
    store_a_block(&home.open_ok());
    fs::remove_dir_all(home.meta("")).expect("removed");
    fs::create_dir(home.meta("")).expect("made");
    for _ in 0..2 {
        let error = home.open().err().expect("its blocks would all be orphans");
        assert!(error.contains("is mounted") && error.contains("--adopt-data"), "{error}");
    }
    let left = fs::read_dir(home.meta("")).expect("readable").count();
    assert_eq!(left, 1, "nothing but the lock is written where a disk is to be mounted");
    fs::remove_dir_all(home.meta("")).expect("removed");
    let error = home.open().err().expect("its blocks would all be orphans");
    assert!(error.contains("is mounted"), "{error}");
    open_node(&Setup { adopt_data: true, ..home.setup() }).expect("the operator knows");
    home.open_ok();
}

#[test]
fn foreign_database_file_error_does_not_suggest_restore() {
    let home = TestHome::new("no-redb");
    home.open_ok();
    fs::write(home.meta(plan::DATABASE), "rubbish").expect("written");
    let error = home.open().err().expect("it does not open");
    assert!(error.contains("it is damaged"), "a node has run in this directory: {error}");
    fs::remove_file(home.meta(plan::OWNER_FILE)).expect("removed");
    let error = home.open().err().expect("it does not open");
    assert!(
        error.contains("this is not a metadata database of Mews") && !error.contains("snapshot"),
        "{error}"
    );
}

#[test]
fn restore_accepts_any_valid_database_and_creates_directories() {
    let home = TestHome::new("restore");
    let first = home.open_ok();
    mark_synced(&first);
    // The state after a kill.
    let killed = home.0.with_extension("killed");
    fs::copy(home.meta(plan::DATABASE), &killed).expect("copied");
    drop(first);
    let restore = |from: &str, at| StoreDir::restore(&home.setup(), from, false, Timestamp(at));
    let name = killed.to_str().expect("a plain name");
    restore(name, 1000).expect("it is sound");
    assert!(home.meta(&plan::database_backup_name(Timestamp(1000))).exists());
    home.open_ok();
    restore(&plan::database_backup_name(Timestamp(1000)), 2000).expect("the one that was kept");
    home.open_ok();
    let error = restore("another", 3000).expect_err("there is none").to_string();
    assert!(error.contains(&plan::database_backup_name(Timestamp(2000))), "{error}");
    fs::write(home.0.with_extension("rubbish"), "rubbish").expect("written");
    let rubbish = home.0.with_extension("rubbish");
    let error = restore(rubbish.to_str().expect("a plain name"), 4000);
    assert!(error.expect_err("no database").to_string().contains("Nothing was changed"));
    home.open_ok();

    fs::remove_dir_all(&home.0).expect("removed");
    restore(name, 5000).expect("it is sound");
    for _ in 0..2 {
        let error = home.open().err().expect("it may have been in a cluster");
        assert!(error.contains("If this was a single node"), "{error}");
    }
    open_node(&Setup { adopt_data: true, ..home.setup() }).expect("the operator knows");
    home.open_ok();
    fs::remove_file(killed).and_then(|()| fs::remove_file(rubbish)).expect("removed");
}

/// The journal has the only copy of the last changes of the replaced database.
#[test]
fn restore_keeps_a_journal_that_it_cannot_apply() {
    let home = TestHome::new("restore-journal");
    home.open_ok();
    let copy = home.meta("copy");
    fs::rename(home.meta(plan::DATABASE), &copy).expect("moved");
    fs::write(home.meta(plan::DATABASE), "rubbish").expect("written");
    let journal = fs::read(home.meta(plan::JOURNAL)).expect("it was not closed cleanly");
    StoreDir::restore(&home.setup(), "copy", false, Timestamp(1000)).expect("it is sound");
    home.open_ok();
    assert!(fs::read(home.meta(plan::FOREIGN_JOURNAL)).expect("it is kept") == journal);
}

#[test]
fn daily_snapshot_is_named_and_restored_after_the_loss_of_the_metadata_directory() {
    use std::os::unix::fs::PermissionsExt;
    let home = TestHome::new("daily");
    let first = home.open_ok();
    store_a_block(&first);
    let id = SnapshotId { at: Timestamp(1), is_daily: true };
    let taken = first.snapshots.perform(&first.db, SnapshotCommand::Take { id, rest: 0 });
    assert_eq!(taken.unwrap().ids, [id]);
    drop(first);
    let name = "1970-01-01T00-00-00.001Z-daily";
    let folder = home.0.join("data/metadata-snapshots").join(name);
    let mode = |path: &PathBuf| fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
    assert_eq!((mode(&folder), mode(&folder.join(plan::DATABASE))), (0o700, 0o600));
    home.open_ok();

    fs::remove_dir_all(home.meta("")).expect("removed");
    let meta = String::new();
    let data = String::new();
    let lost = mews_core::daemon::startup::StartupError::NoDatabase { meta, data, former: None };
    let refusal = crate::db::snapshots::Snapshots::new(&home.setup()).name_in_refusal(lost);
    assert!(refusal.to_string().contains(name), "{refusal}");
    let report = StoreDir::restore(&home.setup(), name, false, Timestamp(2)).expect("it is found");
    assert!(report.contains("Restored the metadata database"), "{report}");
    home.open_with_data_of(&home, true).expect("it starts as a new node");
}

#[test]
fn verification_of_a_daily_snapshot_notices_damage_and_deletion() {
    let home = TestHome::new("verified");
    let node = home.open_ok();
    let id = SnapshotId { at: Timestamp(1), is_daily: true };
    node.snapshots.perform(&node.db, SnapshotCommand::Take { id, rest: 0 }).expect("taken");
    let verify = || node.snapshots.perform(&node.db, SnapshotCommand::Verify { id, rest: 0 });
    assert_eq!(verify().unwrap().ids, [id]);
    let folder = home.0.join("data/metadata-snapshots/1970-01-01T00-00-00.001Z-daily");
    let sound = fs::read(folder.join(plan::DATABASE)).expect("it exists");
    let mut flipped = sound.clone();
    flipped[sound.len() / 2] ^= 1;
    for bytes in [&flipped[..], &sound[..sound.len() - 1], &[], &sound[..]] {
        fs::write(folder.join(plan::DATABASE), bytes).expect("written");
        assert_eq!(verify().is_ok(), bytes == sound);
    }
    fs::remove_dir_all(&folder).expect("removed");
    assert!(verify().is_err());
}

/// Without its key, a node gets a new id, and receives no rows before it has a role.
#[test]
fn lost_node_key_error_suggests_a_new_join() {
    let home = TestHome::new("no-metadata");
    let first = home.open_ok();
    store_a_block(&first);
    let node = first.id;
    drop(first);
    fs::remove_file(home.meta(plan::DATABASE)).expect("removed");
    let error = home.open().err().expect("its blocks would all be orphans");
    assert!(error.contains("fetches its metadata") && !error.contains("mewsd join"), "{error}");
    fs::remove_file(home.meta(plan::NODE_KEY)).expect("removed");
    let error = home.open().err().expect("its blocks would all be orphans");
    let option_for_pods = format!("adopt_data_of = \"{node}\"");
    assert!(error.contains("`mewsd join`") && error.contains(&option_for_pods), "{error}");
}

#[test]
fn start_fails_with_data_dir_of_another_node_or_database() {
    let home = TestHome::new("owner");
    let other = TestHome::new("owner-of-another");
    store_a_block(&home.open_ok());
    other.open_ok();
    let error = other.open_with_data_of(&home, false).err().expect("it is the other node's");
    assert!(error.contains("belongs to node") && error.contains("--adopt-data"), "{error}");
    home.open_ok();
    other.open_with_data_of(&home, true).expect("the operator knows");
    other.open_with_data_of(&home, false).expect("it belongs to this node now");
    let error = home.open().err().expect("and no longer to that one");
    assert!(error.contains("belongs to node"), "{error}");

    // The database is moved away, as an operator may do in a cluster, and put back later.
    let database = other.meta(plan::DATABASE);
    let aside = database.with_extension("aside");
    fs::rename(&database, &aside).expect("moved");
    assert!(other.open_with_data_of(&home, false).is_err(), "it has blocks");
    other.open_with_data_of(&home, true).expect("the operator knows");
    fs::rename(&aside, &database).expect("moved");
    let error = other.open_with_data_of(&home, false).err().expect("that is another database");
    assert!(error.contains("another metadata database"), "{error}");
}

#[test]
fn data_directories_whose_owner_names_no_database_are_adopted() {
    let home = TestHome::new("no-database-id");
    let first = home.open_ok();
    store_a_block(&first);
    let node = first.id;
    drop(first);
    let owner = home.0.join(plan::DATA_DIR).join(plan::OWNER_FILE);
    fs::write(&owner, format!("{node} 1\n")).expect("written");
    home.open_ok();
    let text = fs::read_to_string(&owner).expect("there");
    assert_eq!(text.split_whitespace().count(), 3, "{text}");
}

#[test]
fn two_daemons_cannot_share_a_data_directory() {
    let home = TestHome::new("locked");
    let other = TestHome::new("locked-out");
    let _daemon = open_node(&home.setup()).expect("it starts");
    let error = other.open_with_data_of(&home, false).err().expect("it is in use");
    // This process holds both locks, so the daemon takes them for one directory with two names.
    assert!(error.contains("twice"), "{error}");
    let mut setup = other.setup();
    let again =
        DataDir { path: format!("{}/.", setup.data_dirs[0].path), ..setup.data_dirs[0].clone() };
    setup.data_dirs.push(again);
    assert!(open_node(&setup).is_err());
}

/// Stores one block durably and defers another, whose hash it returns. `None` if the file system
/// defers no blocks.
pub(super) fn leave_block_in_journal(home: &TestHome) -> Option<Hash> {
    let node = home.open_ok();
    let blocks = ["durable", "deferred"].map(|text| encode_block(text.into(), None));
    node.files.store(&blocks[..1]).remove(0).expect("stored");
    let deferred = node.files.store_or_defer(&blocks[1..], u32::MAX).remove(0).expect("stored")?;
    let reference = table::block::BlockRefRow::Live { owner: None };
    let keys = blocks.iter().map(|block| table::key::block_ref(block.hash(), Default::default()));
    let batch = Batch::new(Timestamp(0), keys.map(|key| Op::merge(key, &reference)).collect());
    node.db.commit_with_blocks(&[batch], &[deferred]).expect("committed");
    Some(blocks[1].hash())
}

#[test]
fn journal_stays_if_the_start_is_refused_for_a_replaced_disk() {
    let home = TestHome::new("journaled-replaced");
    let Some(hash) = leave_block_in_journal(&home) else { return };
    let data = home.0.join(plan::DATA_DIR);
    let new = home.0.join("new");
    fs::remove_dir_all(data.join("blocks")).expect("removed");
    fs::rename(&data, &new).expect("moved");
    let mut setup = home.setup();
    setup.data_dirs[0].path = new.display().to_string();
    let error = open_node(&setup).err().expect("a block is missing");
    assert!(error.contains(&data.display().to_string()), "{error}");
    fs::remove_dir_all(new.join("blocks")).and_then(|()| fs::rename(&new, &data)).expect("moved");
    assert!(home.open_ok().files.load(hash).is_ok());
}

#[test]
fn blocks_in_the_journal_are_written_only_to_the_own_mounted_disk() {
    let home = TestHome::new("journaled-block");
    let other = TestHome::new("journaled-elsewhere");
    other.open_ok();
    let Some(hash) = leave_block_in_journal(&home) else { return };
    let data = home.0.join(plan::DATA_DIR);
    let unmounted = other.meta("unmounted");
    fs::remove_dir_all(data.join("blocks")).expect("removed");
    let error = home.open_with_data_of(&other, false).err().expect("that is another node's");
    assert!(error.contains("belongs to node"), "{error}");
    fs::rename(&data, &unmounted).expect("moved");
    let error = home.open().err().expect("its disk is not mounted");
    assert!(error.contains("has no marker file"), "{error}");
    fs::rename(&unmounted, &data).expect("moved");
    assert!(home.open_ok().files.load(hash).is_ok());
}
