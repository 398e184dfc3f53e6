//! A single machine with clients, for tests of crashes and requests.

use std::{sync::Arc, time::Duration};

use mews_core::{
    daemon::{
        identity::KeyPair,
        quickstart::{self, QuickstartOptions},
    },
    seed::Seed,
    time::Instant,
};

use crate::{
    check,
    client::{BUCKET, Client, ClientRequest},
    cluster::Cluster,
    host::{Crash, Happened, Host, Options, Received},
};

/// Longer than all automatic work after a start: the search for orphans begins after five minutes.
const REST: Duration = Duration::from_secs(320);

/// The maximum time until a node must be idle.
const REST_MAX: Duration = Duration::from_secs(900);

/// Long enough for orphaned files to be removed.
pub const NIGHT: Duration = Duration::from_secs(2 * 3600);

pub struct Sim {
    /// The machine, and the virtual time.
    pub cluster: Cluster,
    pub client: Client,
    next: u64,
    booted: Instant,
}

/// The access key of all clients.
pub fn key() -> KeyPair {
    KeyPair { id: "MKsimulated".to_owned(), secret: "not much of a secret".to_owned() }
}

impl Sim {
    /// A machine after its first start, with a bucket and a key.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not start.
    pub fn new(number: u64, options: Options) -> Result<Self, String> {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        let mut seed = Seed::new(bytes);
        let client = Client::new(&key(), seed.child());
        let cluster = Cluster::single(number, &options);
        let mut sim = Self { cluster, client, next: 0, booted: Instant(0) };
        sim.boot()?;
        sim.prepare()?;
        Ok(sim)
    }

    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self) -> Result<(), String> {
        self.booted = self.cluster.world.now;
        self.cluster.boot(0)
    }

    pub fn host(&self) -> &Host {
        &self.cluster.hosts[0]
    }

    /// The number of handled events. Each is a possible place for a crash.
    pub fn handled(&self) -> u64 {
        self.cluster.world.handled()
    }

    /// Creates the bucket and the key, as `quickstart` does.
    fn prepare(&mut self) -> Result<(), String> {
        let view = self.host().view().ok_or("the node is not running")?;
        let wanted =
            QuickstartOptions { buckets: vec![BUCKET.into()], key: Some(key()), fresh: key() };
        let (task, slot) = quickstart::task(view, Seed::new([3; 32]), wanted);
        self.cluster.start(0, task);
        while slot.get().is_none() {
            self.cluster.step().ok_or("the start stands still")?;
        }
        let slot = Arc::into_inner(slot).and_then(|slot| slot.into_inner());
        slot.ok_or("the start was lost")?.map(drop).map_err(|error| error.to_string())
    }

    /// Sends a request. Returns its number.
    pub fn send(&mut self, ask: &ClientRequest) -> u64 {
        let number = self.next;
        let sent = self.client.request(number, ask, self.cluster.world.true_time());
        self.next += 1;
        self.cluster.send(0, number, sent);
        number
    }

    pub fn call(&mut self, ask: &ClientRequest) -> Option<Received> {
        let number = self.send(ask);
        self.answer(number)
    }

    pub fn answer(&mut self, number: u64) -> Option<Received> {
        while let Some(happened) = self.cluster.step() {
            for happened in happened {
                if let Happened::Answered(answered, received) = happened
                    && answered == number
                {
                    return received;
                }
            }
        }
        None
    }

    /// Crashes, stays down long enough for orphans to be removed, and restarts.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn crash_and_boot(&mut self, how: Crash) -> Result<(), String> {
        self.cluster.crash(0, how);
        self.cluster.stay_down(NIGHT);
        self.boot()
    }

    /// Lets the node complete its background work.
    ///
    /// # Errors
    /// If there is always work left.
    pub fn rest(&mut self) -> Result<(), String> {
        let mut until = self.booted.after(REST).max(self.cluster.world.now);
        let last = self.cluster.world.now.after(REST_MAX);
        loop {
            while self.cluster.next_at().is_some_and(|at| at <= until) {
                self.cluster.step();
            }
            // Includes tombstones: work that becomes due during the check counts too.
            let Some(jobs) = check::to_do(self.host())? else { return Ok(()) };
            if until >= last {
                let waiting = self.host().waiting().join(", ");
                return Err(format!("there are still {jobs}; tasks wait for {waiting}"));
            }
            until = until.after(Duration::from_secs(10));
        }
    }

    /// All errors on the idle node.
    pub fn check(&self) -> Vec<String> {
        check::at_rest(self.host())
    }
}
