//! A node with two data directories, of which one does not answer. Opening a named pipe blocks,
//! like a read of such a disk.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use crate::{daemon::Daemon, signed};

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    hung_disk_leaves_the_other_one_in_service,
    requests_wait_for_a_disk_that_spins_up,
}

static BODY: [u8; 100_000] = [1; 100_000];

/// Longer than a node takes to skip a directory.
const STALL: Duration = Duration::from_secs(4);

/// Replaces the block of the object `stalled` by a pipe, and returns its path. The file moves to
/// `original`.
fn start_with_stalled_block(binary: &Path) -> (Daemon, PathBuf) {
    let mut daemon = Daemon::start(binary);
    assert_eq!(signed::put(&daemon, "stalled", &BODY).status, 200);
    let root = daemon.dir().to_owned();
    fs::create_dir(root.join("other")).expect("a folder");
    fs::write(root.join("other/mews-marker"), "").expect("a marker");
    let dir = root.display();
    let text = format!(
        r#"
        metadata_dir = "{dir}/meta"
        data_dir = [{{ path = "{dir}/data", capacity = "1G" }}, {{ path = "{dir}/other", capacity = "1G" }}]
        rpc_bind_addr = "127.0.0.1:0"
        [s3_api]
        api_bind_addr = "127.0.0.1:0"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token_file = "{dir}/admin.token"
        "#
    );
    fs::write(root.join("mews.toml"), text).expect("a configuration");
    daemon.restart_as_configured(&root.join("mews.toml"));
    let find_entry =
        |dir| fs::read_dir(dir).expect("a folder").flatten().next().expect("an entry").path();
    let block = find_entry(find_entry(root.join("data/blocks")));
    fs::copy(&block, root.join("original")).expect("a copy");
    assert!(Command::new("mkfifo").arg(root.join("pipe")).status().expect("mkfifo").success());
    fs::rename(root.join("pipe"), &block).expect("a rename");
    (daemon, block)
}

fn hung_disk_leaves_the_other_one_in_service(binary: &Path) {
    let (mut daemon, _) = start_with_stalled_block(binary);
    let address = daemon.s3();
    // More than a node has threads. An upload compares the existing file, so it hangs too.
    for (method, body) in [("GET", &[][..]); 70].into_iter().chain([("PUT", &BODY[..])]) {
        thread::spawn(move || signed::try_send(address, method, "stalled", body).is_ok());
    }
    thread::sleep(STALL);
    for byte in 2..12 {
        let body = vec![byte; BODY.len()];
        assert_eq!(signed::put(&daemon, "new", &body).status, 200);
        assert!(signed::get(&daemon, "new").body == body);
    }
    daemon.kill();
}

fn requests_wait_for_a_disk_that_spins_up(binary: &Path) {
    let (daemon, block) = start_with_stalled_block(binary);
    let address = daemon.s3();
    let read = move || signed::try_send(address, "GET", "stalled", b"").expect("an answer").body;
    let first = thread::spawn(read);
    let mut pipe = fs::OpenOptions::new().write(true).open(&block).expect("the pipe");
    fs::rename(daemon.dir().join("original"), &block).expect("a rename");
    thread::sleep(STALL);
    let second = thread::spawn(read);
    thread::sleep(STALL / 4);
    pipe.write_all(&fs::read(&block).expect("the block")).expect("a write");
    drop(pipe);
    for reader in [first, second] {
        assert!(reader.join().expect("no panic") == BODY);
    }
}
