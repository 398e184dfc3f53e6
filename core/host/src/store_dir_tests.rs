//! Tests of starts with directories in different states.

use std::{fs, path::PathBuf};

use mews_core::{
    block::{encoding::encode_block, files::DataDir},
    daemon::{
        args::{self, Invocation},
        bounds, plan,
        setup::Setup,
        texts::Bound,
    },
    effect::SnapshotCommand,
    id::{ClusterId, NodeId},
    node::{Api, StateFile, layouts},
    placement::{history::History, layout::Parameters, trackers::Step},
    store::{Batch, Op, SYNCED_KEY, Table, key_use},
    table,
    time::Timestamp,
    view::EncryptionKey,
};

use crate::store_dir::{Opened, StoreDir};

/// A directory of quickstart, removed on drop.
struct Home(PathBuf);

impl Home {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("mews-place-{name}-{}", std::process::id()));
        drop(fs::remove_dir_all(&path));
        Self(path)
    }

    fn meta(&self, name: &str) -> PathBuf {
        self.0.join(plan::META).join(name)
    }

    fn setup(&self) -> Setup {
        let line = ["quickstart", "--dir", self.0.to_str().expect("a plain name")];
        let Invocation::Quickstart(args) = args::parse("mewsd", &line.map(str::to_owned), |_| None)
        else {
            panic!("not understood");
        };
        Setup::from(args)
    }

    fn open(&self) -> Result<Opened, String> {
        open(&self.setup()).map(|(_, opened)| opened)
    }

    /// Opens the node with the data directory of another one.
    fn with_data_of(&self, other: &Self, adopt_data: bool) -> Result<Opened, String> {
        let setup = Setup { data: other.setup().data, adopt_data, ..self.setup() };
        open(&setup).map(|(_, opened)| opened)
    }

    fn started(&self) -> Opened {
        self.open().expect("it starts")
    }
}

fn open(setup: &Setup) -> Result<(StoreDir, Opened), String> {
    let place = StoreDir::open(setup).map_err(|startup_error| startup_error.to_string())?;
    let bounds = bounds::bounds(256, 1 << 30, 2);
    let rpc = std::net::SocketAddr::from(([127, 0, 0, 1], 3901));
    let bound = Bound { rpc, apis: Vec::new(), secure: Vec::new() };
    let opened = place
        .open_node(setup, &bounds, &bound)
        .map_err(|startup_error| startup_error.to_string())?;
    Ok((place, opened))
}

/// Whether the node knows that its database lacks rows.
fn lacks_rows(opened: &Opened) -> bool {
    opened.node.status(opened.clock.now()).nodes.iter().any(|node| node.recovering)
}

fn store_a_block(opened: &Opened) {
    let block = encode_block(b"a block".as_slice().into(), None);
    assert_eq!(opened.files.store(&[block]), [Ok(())]);
}

impl Drop for Home {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Marks the database as synced up to the first layout version.
fn mark(opened: &Opened) {
    mark_as(opened, 1);
}

fn mark_as(opened: &Opened, version: u64) {
    let value = version.to_be_bytes().to_vec();
    let op = Op::Merge { table: Table::Meta, key: SYNCED_KEY.to_vec(), value, inline: None };
    opened.db.commit(&[Batch::new(Timestamp(0), vec![op])]).expect("committed");
}

/// The layout of a cluster of this node and another one, in force on both.
fn of_two(me: NodeId) -> Vec<u8> {
    let other = NodeId([9; 32]);
    let alone = layouts::found(me, layouts::default_role(1 << 30), ClusterId([3; 16]));
    let mut history = History::decode(&alone).expect("it is one");
    let now = Timestamp(1000);
    history.stage(other, Some(layouts::default_role(1 << 30)), now).expect("staged");
    let two = Parameters { replication: 2, ..Parameters::default() };
    history.stage_parameters(two, now).expect("staged");
    let draft = history.draft().expect("there is one");
    history.apply(draft, ClusterId([3; 16]), now).expect("applied");
    for node in [me, other] {
        for step in [Step::Ack, Step::Sync, Step::Read] {
            history.reach(step, node, 1);
        }
    }
    history.encode()
}

#[test]
fn the_key_for_encrypted_objects_outlives_a_move_to_a_configuration_file() {
    let home = Home::new("encryption-key");
    let keys = |opened: &Opened| opened.node.view().config.encryption_keys.clone();
    let first = keys(&home.started());
    assert_eq!(first.len(), 1);
    let mut setup = Setup { home: None, quickstart: None, ..home.setup() };
    assert_eq!(keys(&open(&setup).expect("it starts").1), first);
    let new = EncryptionKey::new([1; 32]);
    setup.config.encryption_keys = vec![new];
    assert_eq!(keys(&open(&setup).expect("it starts").1), [new, first[0]]);
}

#[test]
fn no_key_is_created_in_place_of_a_lost_one_that_objects_need() {
    let home = Home::new("lost-key");
    let first = home.started();
    let key = first.node.view().config.encryption_keys[0];
    first.db.set_meta(&key_use::row_key(key.id()), &table::encode(&true)).expect("written");
    drop(first);
    fs::remove_file(home.meta(plan::ENCRYPTION_KEY)).expect("removed");
    assert_eq!(home.started().node.view().config.encryption_keys, []);
    assert!(!home.meta(plan::ENCRYPTION_KEY).exists());
}

#[test]
fn a_database_that_was_put_back_is_noticed() {
    let home = Home::new("put-back");
    let first = home.started();
    mark(&first);
    let boot = first.node.view().boot;
    drop(first);
    let database = home.meta(plan::DATABASE);
    let copy = fs::read(&database).expect("it is there");
    let second = home.started();
    assert_eq!(second.node.view().boot, boot + 1);
    let layout = of_two(second.id);
    drop(second);
    fs::write(&database, &copy).expect("written");
    let again = home.started();
    assert_eq!(again.node.view().boot, boot + 2, "the number of a start is never used again");
    assert!(!lacks_rows(&again), "there is nobody to fetch anything from");
    again.state.save(StateFile::Layout, &layout).expect("saved");
    drop(again);

    let member = home.started();
    assert!(!lacks_rows(&member), "nothing is wrong");
    drop(member);
    // All of the metadata is restored, while the blocks stay in place.
    fs::write(&database, &copy).expect("written");
    fs::remove_file(home.meta(plan::OWNER)).expect("removed");
    let member = home.started();
    assert!(lacks_rows(&member), "it lacks what was written since");
    assert_eq!(member.node.view().boot, boot + 4);
    drop(member);
    assert!(lacks_rows(&home.started()), "until it has fetched that");
}

/// Only the mark in the snapshot shows that the database is older: the node was not started since.
#[test]
fn a_snapshot_that_is_copied_over_the_database_by_hand_is_noticed() {
    let home = Home::new("copied-by-hand");
    let first = home.started();
    first.state.save(StateFile::Layout, &of_two(first.id)).expect("saved");
    mark(&first);
    drop(first);
    let member = home.started();
    assert!(!lacks_rows(&member), "nothing is wrong");
    let (boot, at) = (member.node.view().boot, Timestamp(1));
    let taken = member.snapshots.perform(&member.db, SnapshotCommand::Take { at, rest: 0 });
    assert_eq!(taken, Ok(vec![at]));
    drop(member);
    let snapshot = home.meta(plan::SNAPSHOTS).join(plan::snapshot_name(at)).join(plan::DATABASE);
    fs::copy(snapshot, home.meta(plan::DATABASE)).expect("copied");
    // Even if this start fails for another reason, the next one notices.
    let other = Home::new("not-its-data");
    other.started();
    home.with_data_of(&other, false).err().expect("that is another node's");
    let member = home.started();
    assert!(lacks_rows(&member), "it lacks what was written since");
    assert!(member.node.view().boot > boot, "the number of a start is never used again");
}

/// The file system was repaired, or only the database was copied.
#[test]
fn a_journal_that_is_missing_is_noticed() {
    let home = Home::new("no-journal");
    let first = home.started();
    first.state.save(StateFile::Layout, &of_two(first.id)).expect("saved");
    mark(&first);
    drop(first);
    assert!(!lacks_rows(&home.started()), "its journal is there");
    let other = Home::new("no-journal-nor-data");
    other.started();
    let fail = || home.with_data_of(&other, false).err().expect("that is another node's");
    // This start has applied the journal before it fails.
    fail();
    fs::write(home.meta(plan::JOURNAL), "rubbish").expect("written");
    assert!(!lacks_rows(&home.started()), "the journal has no meaning any more");
    fs::remove_file(home.meta(plan::JOURNAL)).expect("removed");
    // Even if this start fails for another reason, the next one notices.
    fail();
    assert!(lacks_rows(&home.started()), "it may lack what was written last");
}

#[test]
fn where_the_admin_api_is_found_is_left_beside_the_database() {
    let home = Home::new("admin-url");
    let place = StoreDir::open(&home.setup()).expect("it opens");
    let written = |admin: Option<&str>| {
        let admin = admin.map(|admin| (Api::Admin, admin.parse().expect("an address")));
        let rpc = "127.0.0.1:3901".parse().expect("an address");
        place
            .write_address(&Bound { rpc, apis: admin.into_iter().collect(), secure: vec![] })
            .expect("written");
        fs::read_to_string(home.meta(plan::ADMIN_URL)).ok()
    };
    assert_eq!(written(None), None);
    assert_eq!(written(Some("127.0.0.1:41233")).as_deref(), Some("http://127.0.0.1:41233\n"));
    assert_eq!(written(Some("0.0.0.0:3903")).as_deref(), Some("http://127.0.0.1:3903\n"));
    assert_eq!(written(None), None, "what an earlier start has said is no longer true");
}

#[test]
fn a_cluster_is_founded_once() {
    let home = Home::new("founded");
    let cluster = |opened: &Opened| opened.node.history().cluster();
    let first = home.started();
    let id = first.id;
    mark(&first);
    assert!(cluster(&first).is_some());
    drop(first);
    // A node that was alone may start a new cluster with its data.
    let layout = home.meta(plan::LAYOUT);
    fs::remove_file(&layout).expect("removed");
    let again = home.started();
    assert_eq!((again.id, again.node.history().version()), (id, 1));
    drop(again);

    fs::write(&layout, "rubbish").expect("written");
    let error = home.open().err().expect("it is damaged");
    assert!(error.contains("If there are other nodes, move the file away"), "{error}");
    fs::remove_file(&layout).expect("removed");
    // A node that knows others may not.
    fs::write(home.meta(plan::PEERS), "\u{1}\u{80}").expect("written");
    let error = home.open().err().expect("it has been in a cluster");
    assert!(error.contains("would create a new one"), "{error}");
    assert!(!layout.exists(), "nothing was founded");
    fs::remove_file(home.meta(plan::PEERS)).expect("removed");
    mark_as(&home.started(), 2);
    fs::remove_file(&layout).expect("removed");
    let error = home.open().err().expect("its layout has been changed before");
    assert!(error.contains("would create a new one"), "{error}");
}

/// A start without the metadata disk mounted.
#[test]
fn blocks_without_a_database_stop_the_start() {
    let home = Home::new("no-database");
    store_a_block(&home.started());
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
    open(&Setup { adopt_data: true, ..home.setup() }).expect("the operator knows");
    home.started();
}

#[test]
fn a_file_that_is_no_database_is_no_reason_to_restore_one() {
    let home = Home::new("no-redb");
    home.started();
    fs::write(home.meta(plan::DATABASE), "rubbish").expect("written");
    let error = home.open().err().expect("it does not open");
    assert!(
        error.contains("this is not a metadata database of Mews") && !error.contains("snapshot"),
        "{error}"
    );
}

#[test]
fn every_sound_database_is_put_back_also_where_no_directory_is_left() {
    let home = Home::new("restore");
    let first = home.started();
    mark(&first);
    // The state after a kill.
    let killed = home.0.with_extension("killed");
    fs::copy(home.meta(plan::DATABASE), &killed).expect("copied");
    drop(first);
    let restore = |from: &str, at| StoreDir::restore(&home.setup(), from, Timestamp(at));
    let name = killed.to_str().expect("a plain name");
    restore(name, 1000).expect("it is sound");
    assert!(home.meta(&plan::set_aside(Timestamp(1000))).exists());
    home.started();
    restore(&plan::set_aside(Timestamp(1000)), 2000).expect("the one that was kept");
    home.started();
    let error = restore("another", 3000).expect_err("there is none").to_string();
    assert!(error.contains(&plan::set_aside(Timestamp(2000))), "{error}");
    fs::write(home.0.with_extension("rubbish"), "rubbish").expect("written");
    let rubbish = home.0.with_extension("rubbish");
    let error = restore(rubbish.to_str().expect("a plain name"), 4000);
    assert!(error.expect_err("no database").to_string().contains("Nothing was changed"));
    home.started();

    fs::remove_dir_all(&home.0).expect("removed");
    restore(name, 5000).expect("it is sound");
    home.started();
    fs::remove_file(killed).and_then(|()| fs::remove_file(rubbish)).expect("removed");
}

/// Without its key, a node gets a new id, and receives no rows before it has a role.
#[test]
fn lost_metadata_means_that_the_node_is_to_be_replaced() {
    let home = Home::new("no-metadata");
    let first = home.started();
    store_a_block(&first);
    let node = first.id;
    drop(first);
    fs::remove_file(home.meta(plan::DATABASE)).expect("removed");
    let error = home.open().err().expect("its blocks would all be orphans");
    assert!(error.contains("fetches its rows") && !error.contains("replace"), "{error}");
    fs::remove_file(home.meta(plan::NODE_KEY)).expect("removed");
    let error = home.open().err().expect("its blocks would all be orphans");
    assert!(error.contains(&format!("mews node replace {node} NEW")), "{error}");
}

#[test]
fn the_data_directory_of_another_node_or_database_stops_the_start() {
    let (home, other) = (Home::new("owner"), Home::new("owner-of-another"));
    store_a_block(&home.started());
    other.started();
    let error = other.with_data_of(&home, false).err().expect("it is the other node's");
    assert!(error.contains("belongs to node") && error.contains("--adopt-data"), "{error}");
    home.started();
    other.with_data_of(&home, true).expect("the operator knows");
    other.with_data_of(&home, false).expect("it belongs to this node now");
    let error = home.open().err().expect("and no longer to that one");
    assert!(error.contains("belongs to node"), "{error}");

    // The database is moved away, as an operator may do in a cluster, and put back later.
    let database = other.meta(plan::DATABASE);
    let aside = database.with_extension("aside");
    fs::rename(&database, &aside).expect("moved");
    assert!(other.with_data_of(&home, false).is_err(), "it has blocks");
    other.with_data_of(&home, true).expect("the operator knows");
    fs::rename(&aside, &database).expect("moved");
    let error = other.with_data_of(&home, false).err().expect("that is another database");
    assert!(error.contains("another metadata database"), "{error}");
}

#[test]
fn data_directories_of_earlier_releases_are_adopted() {
    let home = Home::new("earlier-release");
    let first = home.started();
    store_a_block(&first);
    let node = first.id;
    drop(first);
    let owner = home.0.join(plan::DATA).join(plan::OWNER);
    fs::write(&owner, format!("{node} 1\n")).expect("written");
    home.started();
    let text = fs::read_to_string(&owner).expect("there");
    assert_eq!(text.split_whitespace().count(), 3, "{text}");
}

#[test]
fn two_daemons_cannot_have_one_data_directory() {
    let (home, other) = (Home::new("locked"), Home::new("locked-out"));
    let _daemon = open(&home.setup()).expect("it starts");
    let error = other.with_data_of(&home, false).err().expect("it is in use");
    // This process holds both locks, so the daemon takes them for one directory with two names.
    assert!(error.contains("twice"), "{error}");
    let mut setup = other.setup();
    let again = DataDir { path: format!("{}/.", setup.data[0].path), ..setup.data[0].clone() };
    setup.data.push(again);
    assert!(open(&setup).is_err());
}
