//! A single machine with clients, for tests of crashes and requests.

use std::{sync::Arc, time::Duration};

use mews_core::{
    admin_api::call::Call,
    daemon::{
        identity::KeyPair,
        quickstart::{self, QuickstartOptions},
    },
    seed::Seed,
    time::Instant,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    client::{BUCKET, ClientRequest, SigningClient},
    cluster::Cluster,
    consistency,
    host::{ClientEvent, Crash, FailedStart, Host, HostOptions, HttpResponse, SentRequest},
};

/// Longer than all automatic work after a start: the search for orphans begins after five minutes.
pub(crate) const STARTUP_WORK_TIME: Duration = Duration::from_secs(320);

/// The maximum time until a node must be idle.
const IDLE_TIMEOUT: Duration = Duration::from_mins(15);

/// Long enough for orphaned files to be removed.
pub const LONG_DOWNTIME: Duration = Duration::from_hours(2);

pub struct SingleNodeSim {
    /// The machine, and the virtual time.
    pub cluster: Cluster,
    pub client: SigningClient,
    next_request: u64,
    booted_at: Instant,
}

/// The access key of all clients.
pub fn access_key() -> KeyPair {
    KeyPair { id: "MKsimulated".to_owned(), secret: "not much of a secret".to_owned() }
}

impl SingleNodeSim {
    /// A machine after its first start, with a bucket and a key.
    ///
    /// # Errors
    /// The error that the operator gets if the store does not start.
    pub fn new(number: u64, options: HostOptions) -> Result<Self, String> {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        let mut seed = Seed::new(bytes);
        let client = SigningClient::new(&access_key(), seed.child());
        let cluster = Cluster::single(number, &options);
        let mut sim = Self { cluster, client, next_request: 0, booted_at: Instant(0) };
        sim.boot()?;
        sim.run_quickstart()?;
        Ok(sim)
    }

    /// # Errors
    /// The error that the operator gets if the store does not open.
    pub fn boot(&mut self) -> Result<(), FailedStart> {
        self.booted_at = self.cluster.world.now;
        self.cluster.boot(0)
    }

    pub fn host(&self) -> &Host {
        &self.cluster.hosts[0]
    }

    /// The number of handled events. Each is a possible place for a crash.
    pub fn event_count(&self) -> u64 {
        self.cluster.world.event_count()
    }

    /// Creates the bucket and the key, as `quickstart` does.
    pub(crate) fn run_quickstart(&mut self) -> Result<(), String> {
        let view = self.host().view().ok_or("the node is not running")?;
        let wanted = QuickstartOptions {
            is_restart: false,
            buckets: vec![BUCKET.into()],
            key: Some(access_key()),
            minio_key: None,
            random_key: access_key(),
        };
        let (task, slot) = quickstart::create_task(view, Seed::new([3; 32]), wanted);
        self.cluster.start_task(0, task);
        while slot.get().is_none() {
            self.cluster.step().ok_or("the start stands still")?;
        }
        let slot = Arc::into_inner(slot).and_then(|slot| slot.into_inner());
        slot.ok_or("the start was lost")?.map(drop).map_err(|error| error.to_string())
    }

    /// Sends a request. Returns its number.
    pub fn send(&mut self, s3_op: &ClientRequest) -> u64 {
        let number = self.next_request;
        let sent = self.client.sign_request(number, s3_op, self.cluster.world.true_time());
        self.next_request += 1;
        self.cluster.send(0, number, sent);
        number
    }

    pub fn call(&mut self, s3_op: &ClientRequest) -> Option<HttpResponse> {
        let number = self.send(s3_op);
        self.wait_for_response(number)
    }

    /// Makes a call of the Admin API. Fails with its refusal.
    pub(crate) fn call_admin<T: DeserializeOwned>(
        &mut self,
        call: Call,
        query: &str,
        body: &Value,
    ) -> Result<T, String> {
        let number = self.next_request;
        self.next_request += 1;
        self.cluster.send(0, number, SentRequest::for_admin(call, query, body));
        let response = self.wait_for_response(number).ok_or("the node does not answer")?;
        if response.head.status == 200 {
            return serde_json::from_slice(&response.body)
                .map_err(|error| format!("{call:?}: {error}"));
        }
        Err(format!("{call:?} is refused: {}", String::from_utf8_lossy(&response.body)))
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let until = self.cluster.world.now.after(time);
        while self.cluster.next_event_at().is_some_and(|at| at <= until) {
            self.cluster.step();
        }
        self.cluster.world.now = until;
    }

    pub fn wait_for_response(&mut self, number: u64) -> Option<HttpResponse> {
        while let Some(happened) = self.cluster.step() {
            for happened in happened {
                if let ClientEvent::Response(answered, response) = happened
                    && answered == number
                {
                    return response;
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
        self.cluster.stay_down(LONG_DOWNTIME);
        Ok(self.boot()?)
    }

    /// Lets the node complete its background work.
    ///
    /// # Errors
    /// If there is always work left.
    pub fn run_until_idle(&mut self) -> Result<(), String> {
        let mut until = self.booted_at.after(STARTUP_WORK_TIME).max(self.cluster.world.now);
        let last = self.cluster.world.now.after(IDLE_TIMEOUT);
        loop {
            while self.cluster.next_event_at().is_some_and(|at| at <= until) {
                self.cluster.step();
            }
            // Includes tombstones: work that becomes due during the check counts too.
            let Some(jobs) = consistency::describe_queue(self.host())? else { return Ok(()) };
            if until >= last {
                let waiting = self.host().describe_tasks().join(", ");
                return Err(format!("there are still {jobs}; tasks wait for {waiting}"));
            }
            until = until.after(Duration::from_secs(10));
        }
    }

    /// All errors on the idle node.
    pub fn check_consistency(&self) -> Vec<String> {
        consistency::check_idle_node(self.host())
    }
}
