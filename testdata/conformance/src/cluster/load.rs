//! Writes under load, and checks of their results.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use super::Cluster;
use crate::{daemon::Daemon, signed, wire::Response};

/// The maximum time until a cluster notices a silent node and avoids it.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(40);

/// The key of a write that a node refuses while it is partitioned.
pub const UNCERTAIN_KEY: &str = "while-alone";

/// Sizes that are stored in a row, in one block, and in several.
pub const OBJECT_SIZES: [usize; 3] = [1 << 10, 100 << 10, 5 << 19];

/// Pseudorandom bytes, determined by the seed.
pub fn seeded_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.to_le_bytes()[3]
    };
    (0..len).map(|_| next()).collect()
}

/// Retries until the answer has this status. Any other must be a 503 with a `Retry-After`.
pub fn retry_until_status(
    daemon: &Daemon,
    method: &str,
    key: &str,
    body: &[u8],
    status: u16,
) -> Response {
    let began = Instant::now();
    loop {
        let response = signed::send(daemon, method, key, body);
        if response.status == status {
            return response;
        }
        let text = String::from_utf8_lossy(&response.body).into_owned();
        assert_eq!(response.status, 503, "{method} {key}: {text}");
        assert!(response.header("retry-after").is_some(), "{method} {key}: no hint: {text}");
        assert!(began.elapsed() < DETECTION_TIMEOUT, "{method} {key}: still {text}");
        thread::sleep(Duration::from_millis(200));
    }
}

/// Acknowledged writes: for each key, the seed and the length of its content.
#[derive(Debug, Default)]
pub struct WrittenObjects(BTreeMap<String, (u64, usize)>);

impl WrittenObjects {
    /// Writes an object of each size through each of these nodes.
    pub fn write(&mut self, cluster: &Cluster, name: &str, by: &[usize]) {
        for node in by {
            for len in OBJECT_SIZES {
                self.put(&cluster.nodes[*node], format!("{name}/{node}/{len}"), len);
            }
        }
    }

    fn put(&mut self, by: &Daemon, key: String, len: usize) {
        let seed = u64::try_from(self.0.len()).expect("few");
        retry_until_status(by, "PUT", &key, &seeded_bytes(seed, len), 200);
        self.0.insert(key, (seed, len));
    }

    /// Checks that each of these nodes returns all objects, by key and in the listing.
    pub fn check(&self, cluster: &Cluster, on: &[usize]) {
        for node in on {
            let daemon = &cluster.nodes[*node];
            for (key, (seed, len)) in &self.0 {
                let response = retry_until_status(daemon, "GET", key, b"", 200);
                assert!(
                    response.body == seeded_bytes(*seed, *len),
                    "{key} came wrong from node {node}"
                );
            }
            assert!(self.0.len() <= 1000, "more than a page of a listing");
            let listing = retry_until_status(daemon, "GET", "?list-type=2", b"", 200);
            let listing = String::from_utf8_lossy(&listing.body).into_owned();
            let keys =
                listing.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
            let wanted: Vec<&str> = self.0.keys().map(String::as_str).collect();
            // A write that was answered with 503 may have taken effect or not.
            let keys: Vec<&str> = keys.filter(|key| *key != UNCERTAIN_KEY).collect();
            assert_eq!(keys, wanted, "node {node} lists otherwise");
        }
    }

    /// Writes and reads through each of these nodes while `meanwhile` runs: at least one object
    /// each.
    pub fn run_under_load(&mut self, by: &[&Daemon], name: &str, meanwhile: impl FnOnce()) {
        let over = AtomicBool::new(false);
        let all = Mutex::new(Self::default());
        // Stops the threads after a panic, too. Otherwise the scope would wait for ever.
        struct StopLoadOnDrop<'a>(&'a AtomicBool);
        impl Drop for StopLoadOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        thread::scope(|scope| {
            for (index, daemon) in by.iter().enumerate() {
                let over = &over;
                let all = &all;
                scope.spawn(move || {
                    let mut own = Self::default();
                    for round in 0.. {
                        let key = format!("{name}/{index}/{round:03}");
                        let len = OBJECT_SIZES[round % 2];
                        own.put(daemon, key.clone(), len);
                        let (seed, _) = own.0[&key];
                        let response = retry_until_status(daemon, "GET", &key, b"", 200);
                        assert!(
                            response.body == seeded_bytes(seed, len),
                            "{key} came wrong under load"
                        );
                        if over.load(Ordering::Relaxed) {
                            break;
                        }
                        thread::sleep(Duration::from_millis(100));
                    }
                    all.lock().unwrap_or_else(PoisonError::into_inner).0.append(&mut own.0);
                });
            }
            let _end = StopLoadOnDrop(&over);
            meanwhile();
        });
        self.0.append(&mut all.into_inner().unwrap_or_else(PoisonError::into_inner).0);
    }
}
