//! The checker of growth: ten times the store costs at most ten times as much, also in the
//! background.
//!
//! It counts the cost of each job, repair and call of the console in two stores, of which one has
//! ten times as much of one [`Dimension`]. `--nocapture` shows the counts.

mod calls;
mod jobs;
mod repairs;
mod store;

use std::panic::{AssertUnwindSafe, catch_unwind};

use store::{Dimension, Store};

use crate::testing::Host;

const GROWTH: usize = 10;
const PASS_FACTOR: u64 = 12;
const ITEM_FACTOR: u64 = 2;

/// How the bytes between nodes may grow. Rows and folder entries may always grow as for a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Traffic {
    /// For a pass that has something to send for each item.
    Linear,
    /// For the work on one item, and for a pass over a healthy store.
    Flat,
}

/// The sums of all nodes.
#[derive(Clone, Copy, Debug)]
struct Cost {
    rows: u64,
    entries: u64,
    bytes: u64,
}

impl Cost {
    fn read(store: &Store) -> Self {
        let hosts = &store.cluster.hosts;
        Self {
            rows: hosts.iter().map(|host| host.rows_read).sum(),
            entries: hosts.iter().map(Host::entries_listed).sum(),
            bytes: store.cluster.traffic.bytes,
        }
    }

    fn since(self, before: Self) -> Self {
        Self {
            rows: self.rows - before.rows,
            entries: self.entries - before.entries,
            bytes: self.bytes - before.bytes,
        }
    }
}

struct Measurement {
    name: String,
    traffic: Traffic,
    cost: Cost,
}

impl Store {
    fn measure<T>(&mut self, name: &str, traffic: Traffic, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = Cost::read(self);
        let result = work(self);
        let cost = Cost::read(self).since(before);
        self.measurements.push(Measurement { name: name.to_owned(), traffic, cost });
        result
    }
}

/// The two stores, and the faults that their comparison has found.
struct Checker {
    stores: [Store; 2],
    faults: Vec<String>,
}

impl Checker {
    /// Runs a scenario on a copy of each store. A failed assertion in it does not hide the other
    /// scenarios.
    fn compare(&mut self, subject: &str, scenario: impl Fn(&mut Store)) {
        let run = |store: &mut Store| {
            let mut copy = store.fork();
            scenario(&mut copy);
            assert!(!copy.measurements.is_empty());
            copy.measurements
        };
        let Ok([small, large]) = catch_unwind(AssertUnwindSafe(|| self.stores.each_mut().map(run)))
        else {
            self.faults.push(format!("{subject}: the scenario has panicked"));
            return;
        };
        assert_eq!(small.len(), large.len(), "{subject}");
        for (Measurement { name, traffic, cost }, large) in small.into_iter().zip(large) {
            println!("{subject}, {name}: {cost:?}, then {:?}", large.cost);
            let bytes_factor = match traffic {
                Traffic::Linear => PASS_FACTOR,
                Traffic::Flat => ITEM_FACTOR,
            };
            for (unit, before, after, factor) in [
                ("rows read", cost.rows, large.cost.rows, PASS_FACTOR),
                ("folder entries", cost.entries, large.cost.entries, PASS_FACTOR),
                ("bytes between nodes", cost.bytes, large.cost.bytes, bytes_factor),
            ] {
                if after > factor * before {
                    let growth = format!("{before} {unit} grow to {after}, over {factor} times");
                    self.faults.push(format!("{subject}, {name}: {growth}"));
                }
            }
        }
    }
}

fn check_growth(dimension: Dimension, nodes: usize) {
    let stores = [1, GROWTH].map(|scale| Store::build(nodes, dimension, scale));
    let mut checker = Checker { stores, faults: Vec::new() };
    jobs::check_jobs(&mut checker);
    calls::check_calls(&mut checker);
    assert!(checker.faults.is_empty(), "\n{}", checker.faults.join("\n"));
}

macro_rules! growth_tests {
    ($($name:ident: $dimension:ident, $nodes:literal;)*) => {$(
        #[test]
        #[ignore = "left to .ci/run"]
        fn $name() {
            check_growth(Dimension::$dimension, $nodes);
        }
    )*};
}

growth_tests! {
    objects_scale_on_three_nodes: Objects, 3;
    objects_scale_on_five_nodes: Objects, 5;
    blocks_scale_on_three_nodes: Blocks, 3;
    blocks_scale_on_five_nodes: Blocks, 5;
    versions_scale_on_three_nodes: Versions, 3;
    versions_scale_on_five_nodes: Versions, 5;
    parts_scale_on_three_nodes: Parts, 3;
    parts_scale_on_five_nodes: Parts, 5;
    buckets_scale_on_three_nodes: Buckets, 3;
    buckets_scale_on_five_nodes: Buckets, 5;
    access_keys_scale_on_three_nodes: AccessKeys, 3;
    access_keys_scale_on_five_nodes: AccessKeys, 5;
}
