//! The requests of the clients: when each is sent, to which host, and the wait for the answers.

use std::time::Duration;

use super::Stress;
use crate::{client::ClientRequest, host::HttpResponse};

/// The maximum time until all requests of clients are answered or given up.
const STUCK_TIMEOUT: Duration = Duration::from_mins(20);

/// The maximum number of events in that time. In [`STUCK_TIMEOUT`], a busy host has some hundred
/// thousand.
const STUCK_STEPS: u64 = 1_000_000;

impl Stress {
    /// Lets clients send this many more requests.
    pub(crate) fn allow_requests(&mut self, more: u64) {
        self.plan.ops += more;
        for client in std::mem::take(&mut self.idle_clients) {
            self.schedule_client(client);
        }
    }

    /// Lets time pass until all requests are sent and answered.
    pub(crate) fn serve_all(&mut self) -> Result<(), String> {
        self.serve_until(|stress| stress.sent >= stress.plan.ops && stress.pending_count() == 0)
    }

    /// Lets time pass until this many more requests are sent.
    pub(crate) fn serve_some(&mut self, more: u64) -> Result<(), String> {
        let enough = self.plan.ops.min(self.sent + more);
        self.serve_until(|stress| stress.sent >= enough)
    }

    /// The number of requests sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    pub(crate) fn serve_until(&mut self, enough: impl Fn(&Self) -> bool) -> Result<(), String> {
        let mut last = (self.cluster.world.now, 0, 0);
        let mut steps = 0;
        while !enough(self) {
            self.step()?;
            steps += 1;
            let now = self.cluster.world.now;
            if (self.sent, self.pending_count()) != (last.1, last.2) {
                last = (now, self.sent, self.pending_count());
                steps = 0;
            } else if now.since(last.0) > STUCK_TIMEOUT || steps > STUCK_STEPS {
                return Err(self.describe_stall());
            }
        }
        Ok(())
    }

    pub(super) fn pending_count(&self) -> usize {
        self.clients.pending_count() + self.bucket_clients.pending_count()
    }

    fn describe_stall(&self) -> String {
        let hosts = self.cluster.hosts.iter();
        let waiting: Vec<String> = hosts
            .map(|host| format!("host {}: {}", host.number, host.describe_tasks().join(", ")))
            .collect();
        let what = if self.pending_count() > 0 {
            "requests are never answered"
        } else {
            "clients find no host to send requests to"
        };
        format!("{what}; {}", waiting.join("; "))
    }

    fn schedule_client(&mut self, client: u64) {
        let most = u64::try_from(self.plan.pause_max.as_micros()).unwrap_or(0);
        let wait = Duration::from_micros(self.rng.below(most + 1));
        self.cluster.wake_in(wait, client);
    }

    pub(super) fn send_next_request(&mut self, client: u64) {
        if self.sent >= self.plan.ops {
            return self.idle_clients.push(client);
        }
        let Some(host) = self.choose_host(client) else {
            // All hosts are down: the client retries.
            return self.cluster.wake_in(Duration::from_millis(100), client);
        };
        let is_bucket_client = client >= self.plan.clients;
        let s3_op = if is_bucket_client {
            self.bucket_clients.choose_request()
        } else {
            self.clients.choose_request(client)
        };
        if !is_bucket_client && self.clients.choose_duplicate(&s3_op) {
            let mut others = self.list_usable_hosts();
            others.retain(|other| *other != host);
            let other = if others.is_empty() { host } else { self.rng.pick(&others) };
            self.send_for_client(client, other, s3_op.clone());
        }
        self.send_for_client(client, host, s3_op);
    }

    fn send_for_client(&mut self, client: u64, host: usize, s3_op: ClientRequest) {
        let is_bucket_client = client >= self.plan.clients;
        let request = self.send(host, &s3_op);
        let may_get_503 =
            !self.faults_stopped || self.in_disaster || self.cluster.net.conditions.reset_every > 0;
        let may_get_503 = may_get_503 || self.may_meet_reshard(is_bucket_client);
        if is_bucket_client {
            self.bucket_clients.record_request(request, client, s3_op, may_get_503);
        } else {
            self.clients.record_request(request, client, s3_op, may_get_503);
        }
        self.sent += 1;
        if self.rng.one_in(self.plan.slow_every) {
            self.cluster.hosts[host].read_slowly(request);
        }
        if self.rng.one_in(self.plan.disconnect_every) {
            let wait = Duration::from_micros(self.rng.below(80_000));
            self.cluster.disconnect_in(host, request, wait);
            self.allow_to_break(request);
        }
    }

    /// Hosts that clients may send requests to.
    pub(crate) fn list_usable_hosts(&self) -> Vec<usize> {
        let serves =
            |host: &usize| self.cluster.hosts[*host].is_up() && !self.avoided_hosts.contains(host);
        self.members.iter().copied().filter(serves).collect()
    }

    /// Usually the same host for a client, sometimes another.
    fn choose_host(&mut self, client: u64) -> Option<usize> {
        let up = self.list_usable_hosts();
        if up.is_empty() {
            return None;
        }
        let own = self.members[usize::try_from(client).unwrap_or(0) % self.members.len()];
        let strays = self.rng.one_in(4) || !up.contains(&own);
        Some(if strays { self.rng.pick(&up) } else { own })
    }

    /// An aborted response to this request is no error.
    pub(crate) fn allow_to_break(&mut self, request: u64) {
        self.clients.allow_to_break(request);
        self.bucket_clients.allow_to_break(request);
    }

    pub(crate) fn send(&mut self, host: usize, s3_op: &ClientRequest) -> u64 {
        let request = self.next_request;
        let sent = self.client.sign_request(request, s3_op, self.cluster.world.true_time());
        self.next_request += 1;
        self.request_hosts.insert(request, host);
        self.watch_listing(request, host, s3_op);
        self.cluster.send(host, request, sent);
        request
    }

    pub(super) fn handle_response(&mut self, request: u64, response: Option<HttpResponse>) {
        self.request_hosts.remove(&request);
        self.excuse_unreachable_rows(request);
        let response = response.map(|response| self.excuse_damaged_quorum(response));
        self.handle_aimed_response(request, response.as_ref());
        if let Some((client, result)) = self.bucket_clients.handle_response(request, &response) {
            self.clients
                .errors
                .extend(result.err().map(|error| format!("request {request}: {error}")));
            self.schedule_client(client);
        } else if let Some(client) = self.clients.handle_response(request, response)
            && !self.clients.is_waiting(client)
        {
            self.schedule_client(client);
        }
    }
}
