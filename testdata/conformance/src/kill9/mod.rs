//! Kills a daemon repeatedly at random moments under many writers. Afterwards, all acknowledged
//! writes must exist unchanged. Unanswered writes may have taken effect or not, but never
//! partially.

mod model;
#[cfg(target_os = "linux")]
mod power_cuts;
#[cfg(target_os = "linux")]
mod volatile_disk;
mod writer;

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use model::{KeyModel, XorShift};
use rustix::process::Signal;

use crate::{daemon::Daemon, programs, signed};

const WRITERS: usize = 16;

/// The number of keys of each writer. Few, so that most writes are overwrites.
const KEYS_PER_WRITER: usize = 6;

/// Statistics of all writers and rounds.
#[derive(Debug, Default)]
pub(crate) struct WriteCounts {
    acknowledged: AtomicUsize,
    unanswered: AtomicUsize,
}

impl WriteCounts {
    fn is_enough_for(&self, rounds: usize) -> bool {
        self.acknowledged.load(Ordering::Relaxed) > rounds * WRITERS / 2
            && self.unanswered.load(Ordering::Relaxed) > rounds
    }
}

#[test]
#[ignore = "takes a minute"]
fn tokio_loses_no_acknowledged_write_in_fifty_kills() {
    kill_under_load(&programs::mewsd(), 50);
}

#[test]
#[ignore = "takes a minute"]
fn smol_loses_no_acknowledged_write_in_twenty_five_kills() {
    kill_under_load(&programs::mewsd_smol(), 25);
}

fn read_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is past 1970");
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// The keys of each writer.
fn create_writers(count: usize) -> Vec<Vec<KeyModel>> {
    let create_keys = |writer| {
        (0..KEYS_PER_WRITER).map(|key| KeyModel::new(format!("w{writer:02}/k{key}"))).collect()
    };
    (0..count).map(create_keys).collect()
}

/// Kills `binary` this many times; panics if an acknowledged write is lost.
fn kill_under_load(binary: &Path, rounds: usize) {
    let seed = read_seed();
    let mut random = XorShift::new(seed);
    let mut daemon = Daemon::start(binary);
    let mut writers = create_writers(WRITERS);
    let counts = WriteCounts::default();
    // A slow machine needs more rounds for enough writes. With too few, the test would prove
    // nothing.
    let mut round = 0;
    while round < rounds || !counts.is_enough_for(rounds) {
        assert!(round < 10 * rounds, "too few writes in {round} rounds: {counts:?}");
        let kill_delay = Duration::from_millis(random.range(10, 500));
        thread::scope(|scope| {
            for keys in &mut writers {
                let daemon = &daemon;
                let counts = &counts;
                let random = XorShift::new(random.next());
                scope.spawn(move || writer::write_until_killed(daemon, keys, random, counts));
            }
            thread::sleep(kill_delay);
            daemon.signal(Signal::KILL);
        });
        let output = daemon.output();
        assert!(!output.contains("panicked"), "round {round}: the daemon panicked:\n{output}");
        if random.range(0, 4) == 0 {
            // The recovery at a start must survive a kill, too.
            daemon.kill_during_start(Duration::from_millis(random.range(0, 60)));
        }
        daemon.kill_and_restart();
        // Most rounds read only changed keys; the last ones and some others read all.
        let all = round + 1 >= rounds || round % 10 == 9;
        let errors = verify_keys(&daemon, &mut writers, all);
        assert!(errors.is_empty(), "round {round} of seed {seed}:\n{}", errors.join("\n"));
        round += 1;
    }
    check_listing(&daemon, &writers);
}

/// Reads the keys concurrently. Returns all errors.
fn verify_keys(daemon: &Daemon, writers: &mut [Vec<KeyModel>], all: bool) -> Vec<String> {
    let keys = writers.iter_mut().flatten().filter(|key| all || key.is_dirty);
    let keys = Mutex::new(keys.collect::<VecDeque<_>>());
    let errors = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                loop {
                    let next = keys.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
                    let Some(key) = next else { return };
                    let response = signed::get(daemon, &key.name);
                    let found = match response.status {
                        200 => key.check_read(Some(&response.body)),
                        404 => key.check_read(None),
                        other => Err(format!("{}: {other}", key.name)),
                    };
                    if let Err(what) = found {
                        errors.lock().unwrap_or_else(PoisonError::into_inner).push(what);
                    }
                }
            });
        }
    });
    errors.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Checks that the listing agrees with the reads of all keys.
fn check_listing(daemon: &Daemon, writers: &[Vec<KeyModel>]) {
    let response = signed::send(daemon, "GET", "?list-type=2", b"");
    let text = String::from_utf8_lossy(&response.body);
    let element = |text: &str, name: &str| -> String {
        let (_, rest) = text.split_once(&format!("<{name}>")).unwrap_or_default();
        rest.split(&format!("</{name}>")).next().unwrap_or_default().to_owned()
    };
    let contents = text.split("<Contents>").skip(1);
    let listed: BTreeMap<String, String> =
        contents.map(|each| (element(each, "Key"), element(each, "Size"))).collect();
    let keys = writers.iter().flatten();
    let expected: BTreeMap<String, String> = keys
        .filter_map(|key| Some((key.name.clone(), key.acknowledged?.len.to_string())))
        .collect();
    assert_eq!(listed, expected, "the listing: {} {text}", response.status);
}
