//! Tests of starts with missing, dead and new data disks.

use std::{fs, process::Command};

use mews_core::{
    block::{files::DataDir, status::DiskState},
    daemon::{plan, setup::Setup},
    effect::{SnapshotCommand, SnapshotId, SnapshotListing},
    id::{ClusterId, NodeId},
    node::layouts,
    placement::{layout::Parameters, lineage::Lineage},
    time::Timestamp,
};

use super::{
    config::check_paths,
    data_dirs::{init_disk, read_owner},
    late_disks::is_ready,
    new_disk::{DiskInitializer, is_beside_metadata},
    store_dir::OpenedNode,
    store_dir_tests::{
        TestHome, leave_block_in_journal, make_unreadable, open_node, store_a_block,
    },
};
use crate::disk::monitor::stat_file_system;

fn keep_two_copies(home: &TestHome) {
    let mut lineage = Lineage::default();
    let now = Timestamp(1000);
    for node in [read_owner(&home.setup().metadata_dir).unwrap().unwrap().node, NodeId([9; 32])] {
        lineage.stage_role(node, Some(layouts::default_role(1 << 30)), now).unwrap();
    }
    lineage.stage_parameters(Parameters { replication: 2, ..Parameters::default() }, now).unwrap();
    lineage.apply(lineage.draft().unwrap(), ClusterId([3; 16]), now).unwrap();
    fs::write(home.meta(plan::LAYOUT_FILE), lineage.encode()).unwrap();
}

fn list_missing(node: &OpenedNode) -> Vec<bool> {
    node.files.list_disks().iter().map(|(disk, _)| disk.state == DiskState::Missing).collect()
}

#[test]
fn start_without_a_disk_writes_nothing_there_and_keeps_journaled_blocks() {
    let home = TestHome::new("left-out");
    let journaled = leave_block_in_journal(&home);
    keep_two_copies(&home);
    let data = home.setup().data_dirs.remove(0).path;
    fs::remove_dir_all(&data).unwrap();
    assert_eq!(list_missing(&home.open_ok()), [true]);
    init_disk(&data, true).expect_err("it does not exist");
    fs::create_dir(&data).unwrap();
    let setup = Setup { adopt_data: true, ..home.setup() };
    assert_eq!(list_missing(&open_node(&setup).unwrap().1), [true]);
    let mut notes = Vec::new();
    assert_eq!(check_paths(&setup, &mut notes).unwrap(), [""; 0]);
    assert!(notes[0].contains("starts without") && notes[0].contains("is mounted"), "{notes:?}");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);

    init_disk(&data, true).unwrap();
    let node = home.open_ok();
    assert_eq!(list_missing(&node), [false]);
    assert!(journaled.is_none_or(|hash| node.files.load(hash).is_ok()));
}

#[test]
fn blocks_and_snapshots_avoid_disks_that_are_left_out() {
    let home = TestHome::new("left-out-of-four");
    let mut setup = home.setup();
    let path = |name| home.0.join(name).display().to_string();
    let dir = |name| DataDir { path: path(name), capacity: 1, read_only: false };
    setup.data_dirs = ["gone", "no-lock", "no-tmp", "good"].map(dir).to_vec();
    setup.snapshots_dir = Some(path("gone/snapshots"));
    open_node(&setup).unwrap();
    keep_two_copies(&home);
    fs::remove_dir_all(path("gone")).unwrap();
    let lock = path("no-lock/mews-data.lock");
    let tmp = path("no-tmp/tmp");
    fs::remove_file(&lock).and_then(|()| fs::create_dir(&lock)).unwrap();
    fs::remove_dir(&tmp).and_then(|()| fs::write(&tmp, "")).unwrap();
    let (_, node) = open_node(&setup).unwrap();
    assert_eq!(list_missing(&node), [true, true, true, false]);
    store_a_block(&node);
    for is_daily in [true, false] {
        let id = SnapshotId { at: Timestamp(1), is_daily };
        node.snapshots.perform(&node.db, SnapshotCommand::Take { id, rest: 0 }).unwrap();
    }
    assert!(!fs::exists(path("gone")).unwrap());

    fs::remove_dir_all(path("good")).unwrap();
    let take =
        SnapshotCommand::Take { id: SnapshotId { at: Timestamp(2), is_daily: true }, rest: 0 };
    node.snapshots.perform(&node.db, take).expect_err("its disk has gone since the start");
    assert!(!fs::exists(path("good")).unwrap());
}

fn take_daily(node: &OpenedNode, at: u64) -> SnapshotId {
    let id = SnapshotId { at: Timestamp(at), is_daily: true };
    node.snapshots.perform(&node.db, SnapshotCommand::Take { id, rest: 0 }).unwrap();
    id
}

fn list_daily(node: &OpenedNode) -> SnapshotListing {
    node.snapshots.perform(&node.db, SnapshotCommand::List { is_daily: true }).unwrap()
}

#[test]
fn listing_of_snapshots_is_incomplete_while_a_disk_is_unplugged_or_unreadable() {
    let home = TestHome::new("unplugged");
    let mut setup = home.setup();
    let path = |name| home.0.join(name).display().to_string();
    let dir = |name| DataDir { path: path(name), capacity: 1, read_only: false };
    setup.data_dirs = ["usb", "other"].map(dir).to_vec();
    let (_, node) = open_node(&setup).unwrap();
    let remove = |id| node.snapshots.perform(&node.db, SnapshotCommand::Remove { id });
    fs::rename(path("other"), path("away")).unwrap();
    let first = take_daily(&node, 1);
    fs::rename(path("away"), path("other")).unwrap();

    fs::rename(path("usb"), path("away")).unwrap();
    let second = take_daily(&node, 2);
    assert_eq!(list_daily(&node), SnapshotListing { ids: vec![second], is_complete: false });
    remove(first).expect_err("its file would stay");
    remove(second).expect("the other disk works");
    fs::rename(path("away"), path("usb")).unwrap();
    assert_eq!(list_daily(&node), SnapshotListing { ids: vec![first], is_complete: true });

    let folder = path("usb/metadata-snapshots");
    fs::remove_dir_all(&folder).unwrap();
    assert!(list_daily(&node).proves_absence(first));
    fs::write(&folder, "").unwrap();
    assert!(!list_daily(&node).proves_absence(first));
}

#[test]
fn listing_of_a_directory_without_a_marker_proves_no_absence() {
    let home = TestHome::new("unmarked");
    let mut setup = home.setup();
    setup.snapshots_dir = Some(home.0.join("usb").display().to_string());
    let (_, node) = open_node(&setup).unwrap();
    let first = take_daily(&node, 1);
    fs::rename(home.0.join("usb"), home.0.join("away")).unwrap();
    take_daily(&node, 2);
    assert!(!list_daily(&node).proves_absence(first));
}

#[test]
fn snapshots_from_before_and_during_a_start_without_their_disk_stay_known() {
    let home = TestHome::new("unplugged-at-start");
    let first = take_daily(&home.open_ok(), 1);
    keep_two_copies(&home);
    let [data, away] = [plan::DATA_DIR, "away"].map(|name| home.0.join(name));
    fs::rename(&data, &away).unwrap();
    let node = home.open_ok();
    let second = take_daily(&node, 2);
    assert_eq!(list_daily(&node), SnapshotListing { ids: vec![second], is_complete: false });
    drop(node);
    fs::rename(&away, &data).unwrap();
    let both = SnapshotListing { ids: vec![first, second], is_complete: true };
    assert_eq!(list_daily(&home.open_ok()), both);
}

/// Opening a named pipe blocks, like a read of a hung disk.
#[test]
#[ignore = "waits 30 s for the disk"]
fn start_leaves_out_a_disk_that_hangs() {
    let home = TestHome::new("hung");
    let mut setup = home.setup();
    let path = |name| home.0.join(name).display().to_string();
    let dir = |name| DataDir { path: path(name), capacity: 1, read_only: false };
    setup.data_dirs = ["hung", "good"].map(dir).to_vec();
    open_node(&setup).unwrap();
    keep_two_copies(&home);
    let owner = home.0.join("hung").join(plan::OWNER_FILE);
    fs::remove_file(&owner).unwrap();
    assert!(Command::new("mkfifo").arg(&owner).status().unwrap().success());
    let (_, node) = open_node(&setup).unwrap();
    assert_eq!(list_missing(&node), [true, false]);
    let (disk, _) = node.files.list_disks().remove(0);
    assert!(disk.seen.as_ref().is_some_and(|it| it.contains("has not answered")), "{disk:?}");
    store_a_block(&node);
}

#[test]
fn single_copy_refuses_an_unmounted_disk_even_without_blocks() {
    let home = TestHome::new("one-copy");
    home.open_ok();
    let data = home.0.join(plan::DATA_DIR);
    fs::remove_dir_all(&data).unwrap();
    let error = home.open().err().expect("it is not mounted");
    assert!(error.contains("is mounted") && !data.exists(), "{error}");
    let mut setup = home.setup();
    setup.data_dirs[0].path += "-new";
    open_node(&setup).expect("an empty store may move");
}

#[test]
fn folders_of_a_nas_do_not_prevent_a_start() {
    let home = TestHome::new("nas");
    for parent in ["", "data", "data/tmp", "data/blocks", "meta"] {
        for name in ["lost+found", "@eaDir", "#recycle", ".snapshots"] {
            fs::create_dir_all(home.0.join(parent).join(name).join("inside")).unwrap();
        }
        store_a_block(&home.open_ok());
    }
}

#[test]
fn adopt_data_of_applies_only_to_the_successor_of_that_node() {
    let home = TestHome::new("successor");
    store_a_block(&home.open_ok());
    let former = home.open_ok().id;
    let start = |of| open_node(&Setup { adopt_data_of: Some(of), ..home.setup() }).map(drop);
    fs::remove_file(home.meta(plan::DATABASE)).unwrap();
    start(former).expect_err("it is that node itself");
    fs::remove_dir_all(home.meta("")).unwrap();
    start(NodeId([9; 32])).expect_err("the blocks are not of that node");
    start(former).unwrap();
    fs::remove_dir_all(home.meta("")).unwrap();
    start(former).expect_err("a second loss needs a new decision");
}

#[test]
fn disk_of_another_node_causes_no_restart() {
    let home = TestHome::new("late");
    let other = TestHome::new("late-foreign");
    drop((home.open_ok(), other.open_ok()));
    keep_two_copies(&home);
    let setup = home.setup();
    let dir = &setup.data_dirs[0];
    assert_eq!(is_ready(&setup, dir), Ok(true));
    fs::remove_dir_all(&dir.path).unwrap();
    assert_eq!(is_ready(&setup, dir), Ok(false));
    fs::rename(other.0.join(plan::DATA_DIR), &dir.path).unwrap();
    assert!(is_ready(&setup, dir).unwrap_err().contains("belongs to node"));
}

#[test]
fn running_node_initializes_a_wiped_directory_but_not_that_of_another_node() {
    let home = TestHome::new("initialize");
    let other = TestHome::new("initialize-foreign");
    drop((home.open_ok(), other.open_ok()));
    keep_two_copies(&home);
    let setup = home.setup();
    let dir = &setup.data_dirs[0];
    fs::remove_dir_all(&dir.path).unwrap();
    let (store_dir, _node) = open_node(&setup).unwrap();
    let initializer = DiskInitializer::new(&store_dir, &setup);
    fs::rename(other.0.join(plan::DATA_DIR), &dir.path).unwrap();
    assert!(initializer.initialize(&dir.path).unwrap_err().contains("belongs to node"));
    fs::remove_dir_all(&dir.path).unwrap();
    assert_eq!(is_ready(&setup, dir), Ok(false));
    initializer.initialize(&dir.path).unwrap();
    assert_eq!(is_ready(&setup, dir), Ok(true));
}

#[test]
fn marker_is_forced_only_for_the_data_of_a_folder() {
    let home = TestHome::new("forced");
    let path = |name: &str| home.0.join(name).display().to_string();
    let is_forced = |meta, dir| is_beside_metadata(&path(meta), &path(dir));
    for name in ["meta", "ssd", "hdd"] {
        fs::create_dir_all(path(name)).unwrap();
    }
    assert!(is_forced("meta", "data"));
    assert!(!is_forced("ssd", "hdd") && !is_forced("meta", "hdd") && !is_forced("ssd", "data"));
    std::os::unix::fs::symlink(path("hdd"), path("data")).unwrap();
    assert!(!is_forced("meta", "data"), "it leads to a mount point");
}

#[test]
fn directory_that_is_wiped_in_use_is_noticed_and_restarts_the_node_without_errors() {
    for has_two_copies in [true, false] {
        let home = TestHome::new(&format!("wiped-in-use-{has_two_copies}"));
        home.open_ok();
        if has_two_copies {
            keep_two_copies(&home);
        }
        let setup = home.setup();
        let dir = &setup.data_dirs[0];
        let (store_dir, node) = open_node(&setup).unwrap();
        let check = || {
            node.files.tick(Timestamp(1));
            node.files.check_dir(0, |path| stat_file_system(path).map_err(|it| it.to_string()));
        };
        check();
        // Some file systems have times of whole seconds.
        std::thread::sleep(std::time::Duration::from_millis(1100));
        fs::remove_dir_all(&dir.path).and_then(|()| fs::create_dir(&dir.path)).unwrap();
        check();
        assert_eq!(list_missing(&node), [true]);
        assert!(!node.files.is_new_dir(0));

        DiskInitializer::new(&store_dir, &setup).initialize(&dir.path).unwrap();
        check();
        assert!(node.files.is_new_dir(0));
        assert_eq!(list_missing(&node), [true], "nothing is written before the restart");
        assert!(node.files.list_disks()[0].0.errors.is_empty());
        assert_eq!(is_ready(&setup, dir), Ok(true));
        drop((store_dir, node));
        let node = home.open_ok();
        assert_eq!(list_missing(&node), [false]);
        store_a_block(&node);
    }
}

#[test]
fn disk_whose_owner_is_unreadable_is_not_claimed() {
    let home = TestHome::new("unreadable-owner");
    home.open_ok();
    make_unreadable(&home.0.join(plan::DATA_DIR).join(plan::OWNER_FILE));
    let error = home.open().map(drop).unwrap_err();
    assert!(error.contains(plan::OWNER_FILE), "{error}");
    keep_two_copies(&home);
    assert_eq!(list_missing(&home.open_ok()), [true]);
}
