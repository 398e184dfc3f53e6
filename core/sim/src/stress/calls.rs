//! Single requests of a run, and their answers.

use std::fmt::Debug;

use mews_core::{
    admin_api::{api::Refusal, call::Call, refusal},
    daemon::join::{self, JoinProgress},
    http::RequestHead,
    seed::Seed,
};
use serde_json::Value;

use super::{NEMESIS_WAKE, RECOVERY_TIME, Stress};
use crate::{
    client::ClientRequest,
    cluster::Cluster,
    host::{ADMIN_TOKEN, ClientEvent, HttpResponse, OPERATOR, SentRequest},
};

/// As many as the AWS SDKs make by default.
const RESHARD_RETRIES: usize = 2;

/// A call of the Admin API that has failed, or has got no answer.
pub(crate) struct Refused {
    pub refusal: Option<Refusal>,
    pub message: String,
}

impl From<String> for Refused {
    fn from(message: String) -> Self {
        Self { refusal: None, message }
    }
}

impl SentRequest {
    /// A call of the Admin API.
    pub(crate) fn for_admin(call: Call, query: &str, body: &Value) -> Self {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let head = RequestHead {
            method: call.method().name().to_owned(),
            target: format!("/v2/{}?{query}", call.name()).into_bytes(),
            headers: vec![
                ("authorization".to_owned(), format!("Bearer {ADMIN_TOKEN}").into()),
                ("prefer".to_owned(), refusal::PREFERENCE.into()),
            ],
            body_len: Some(body.len() as u64),
            peer: OPERATOR.to_owned(),
            is_secure: false,
            is_http_1_0: false,
        };
        Self { head, pieces: vec![body.into()], is_broken: false }
    }
}

impl Stress {
    pub(crate) fn call(
        &mut self,
        host: usize,
        s3_op: &ClientRequest,
    ) -> Result<HttpResponse, String> {
        let request = self.send(host, s3_op);
        self.wait_for_response(host, request, s3_op)
    }

    /// Like [`Stress::call`], and shows the cluster to `observe` after each event.
    pub(crate) fn call_observed(
        &mut self,
        host: usize,
        s3_op: &ClientRequest,
        observe: impl FnMut(&Cluster),
    ) -> Result<HttpResponse, String> {
        let request = self.send(host, s3_op);
        self.observe_until_response(host, request, s3_op, observe)
    }

    /// The last step of `mewsd join`, at the new host. Returns the message for the operator.
    pub(crate) fn request_role(
        &mut self,
        host: usize,
        progress: &JoinProgress,
        seed: Seed,
    ) -> Result<String, String> {
        let view = self.cluster.hosts[host].view().ok_or("the new node is down")?;
        let (task, slot) = join::create_role_task(view, progress, seed);
        self.cluster.start_task(host, task);
        loop {
            match slot.get() {
                Some(answer) => return answer.clone(),
                None => self.step()?,
            }
        }
    }

    /// Makes a call of the Admin API. Returns its answer, or the text of its refusal.
    pub(crate) fn call_admin(
        &mut self,
        host: usize,
        call: Call,
        query: &str,
        body: &Value,
    ) -> Result<Value, String> {
        self.try_admin(host, call, query, body).map_err(|refused| refused.message)
    }

    pub(crate) fn try_admin(
        &mut self,
        host: usize,
        call: Call,
        query: &str,
        body: &Value,
    ) -> Result<Value, Refused> {
        let response = self.exchange(host, SentRequest::for_admin(call, query, body), &call)?;
        let answer: Value =
            serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
        if response.head.status == 200 {
            return Ok(answer);
        }
        let refusal = response.header(refusal::HEADER).map(|name| Refusal::from(name.as_str()));
        Err(Refused { refusal, message: answer["message"].to_string() })
    }

    /// Sends a request as it is, and waits for its response. Errors call it `name`.
    pub(crate) fn exchange(
        &mut self,
        host: usize,
        sent: SentRequest,
        name: &impl Debug,
    ) -> Result<HttpResponse, String> {
        let request = self.send_as_is(host, sent);
        self.wait_for_response(host, request, name)
    }

    /// Returns the number of the request.
    pub(crate) fn send_as_is(&mut self, host: usize, sent: SentRequest) -> u64 {
        let request = self.next_request;
        self.next_request += 1;
        self.cluster.send(host, request, sent);
        request
    }

    /// Sends a request that the model of the clients does not know, and demands this status.
    pub(crate) fn expect_status(
        &mut self,
        host: usize,
        s3_op: &ClientRequest,
        status: u16,
    ) -> Result<HttpResponse, String> {
        let mut response = self.call(host, s3_op)?;
        // A write gets 503 while its object moves to a new shard, and clients repeat the write.
        for _ in 0..RESHARD_RETRIES {
            if status == 503 || response.head.status != 503 || !self.may_meet_reshard(false) {
                break;
            }
            response = self.call(host, s3_op)?;
        }
        if response.head.status == status && response.complete {
            return Ok(response);
        }
        let text = String::from_utf8_lossy(&response.body[..response.body.len().min(300)]);
        Err(format!(
            "{s3_op:?} to host {host} was answered {} and not {status}, or broke off: {text}",
            response.head.status
        ))
    }

    pub(super) fn wait_for_response(
        &mut self,
        host: usize,
        request: u64,
        s3_op: &impl Debug,
    ) -> Result<HttpResponse, String> {
        self.observe_until_response(host, request, s3_op, |_| {})
    }

    fn observe_until_response(
        &mut self,
        host: usize,
        request: u64,
        s3_op: &impl Debug,
        mut observe: impl FnMut(&Cluster),
    ) -> Result<HttpResponse, String> {
        let end = self.cluster.world.now.after(RECOVERY_TIME);
        while self.cluster.world.now < end {
            let happened = self.cluster.step().ok_or("nothing happens any more")?;
            observe(&self.cluster);
            for happened in happened {
                match happened {
                    ClientEvent::Response(answered, response) if answered == request => {
                        self.request_hosts.remove(&request);
                        return response.ok_or_else(|| format!("{s3_op:?} was broken off"));
                    }
                    ClientEvent::Response(request, response) => {
                        self.handle_response(request, response)
                    }
                    ClientEvent::Wake(number) if number >= NEMESIS_WAKE => {
                        self.handle_nemesis_wake(number)?
                    }
                    ClientEvent::Exit(host) => self.handle_exit(host),
                    ClientEvent::Wake(client) => self.idle_clients.push(client),
                }
            }
        }
        Err(format!("{s3_op:?} to host {host} is not answered"))
    }

    /// Retries a request until it succeeds.
    pub(crate) fn retry_until_ok(&mut self, s3_op: &ClientRequest) -> Result<(), String> {
        let end = self.cluster.world.now.after(RECOVERY_TIME);
        loop {
            let request = self.send(0, s3_op);
            self.clients.record_request(request, 0, s3_op.clone(), true);
            let response = self.wait_for_response(0, request, s3_op)?;
            self.clients.handle_response(request, Some(response.clone()));
            if response.head.status / 100 == 2 {
                return Ok(());
            }
            if self.cluster.world.now >= end {
                let text = String::from_utf8_lossy(&response.body).into_owned();
                return Err(format!("{s3_op:?} was answered {}: {text}", response.head.status));
            }
        }
    }
}
