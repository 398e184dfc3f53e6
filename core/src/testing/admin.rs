//! Calls of the Admin API.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use super::{
    BodyReader, Host, Reply, RunningTask,
    cluster::{Cluster, Session},
};
use crate::{
    admin::{self, auth::Tokens},
    admin_api::call::Call,
    http::RequestHead,
    rpc,
    task::Task,
    view::View,
};

/// The admin token of the configuration.
const TOKEN: &str = "token";

#[derive(Clone, Debug, PartialEq)]
pub struct AdminResponse {
    pub status: u16,
    pub json: Value,
}

impl AdminResponse {
    fn of(reply: &Reply) -> Self {
        assert_eq!(reply.response_count, 1, "{}", reply.text());
        let json = serde_json::from_slice(&reply.body).expect("JSON");
        Self { status: reply.status, json }
    }

    /// Asserts status 200, and returns the body.
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.json);
        self.json
    }

    /// Status and code of an error, as in `404 NoSuchBucket`.
    pub fn error(&self) -> String {
        assert!(
            self.json["message"].as_str().is_some_and(|text| !text.is_empty()),
            "{}",
            self.json
        );
        format!("{} {}", self.status, self.json["code"].as_str().expect("a code"))
    }
}

/// The request of a call such as `GetKeyInfo?id=GK1`.
fn build_request(token: &str, call: &str, body: &Value) -> (RequestHead, Bytes) {
    let name = call.split('?').next().unwrap_or_default();
    let known = Call::from_name(name).unwrap_or_else(|| panic!("there is no call {name}"));
    let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
    let head = RequestHead {
        method: known.method().name().to_owned(),
        target: format!("/v2/{call}").into_bytes(),
        headers: vec![("authorization".to_owned(), Bytes::from(format!("Bearer {token}")))],
        body_len: Some(body.len() as u64),
        peer: "192.0.2.1:4242".to_owned(),
        is_secure: false,
        is_http_1_0: false,
    };
    (head, body)
}

/// A request below `/s3/`, unless its target is a whole path. It has no token if that is empty.
fn build_object_request(
    line: &str,
    token: &str,
    body: &[u8],
    extra_headers: &[(&str, String)],
) -> (RequestHead, Bytes) {
    let (method, target) = line.split_once(' ').expect("METHOD TARGET");
    let value = Bytes::from(format!("Bearer {token}"));
    let header = (!token.is_empty()).then(|| ("authorization".to_owned(), value));
    let head = RequestHead {
        method: method.to_owned(),
        target: format!("{}{target}", if target.starts_with('/') { "" } else { "/s3/" })
            .into_bytes(),
        headers: header
            .into_iter()
            .chain(
                extra_headers
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), value.clone().into())),
            )
            .collect(),
        body_len: Some(body.len() as u64),
        peer: "192.0.2.1:4242".to_owned(),
        is_secure: false,
        is_http_1_0: false,
    };
    (head, Bytes::copy_from_slice(body))
}

fn admin_task(seed: crate::seed::Seed, view: Arc<View>, head: RequestHead) -> Task {
    let tokens = Arc::new(Tokens::new(Some(TOKEN), None));
    Task::new("admin", seed, view, |cx| admin::serve(cx, head, tokens))
}

impl Host {
    /// Makes a call of the Admin API, such as `GetKeyInfo?id=GK1`; `null` is no body.
    pub fn admin(&mut self, call: &str, body: &Value) -> AdminResponse {
        AdminResponse::of(&self.admin_with_headers(call, body, &[]))
    }

    /// The same with more headers, and with the whole reply.
    pub fn admin_with_headers(
        &mut self,
        call: &str,
        body: &Value,
        headers: &[(&str, &'static str)],
    ) -> Reply {
        let (mut head, body) = build_request(TOKEN, call, body);
        head.headers
            .extend(headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())));
        let task = admin_task(self.seed.child(), Arc::clone(&self.view), head);
        let mut running = RunningTask::start(self, task, BodyReader::new(body, None));
        while running.step(self) {}
        running.reply
    }
}

impl Cluster {
    /// Makes a call of the Admin API at a node, such as `GetKeyInfo?id=GK1`; `null` is no body.
    pub fn admin(&mut self, at: usize, call: &str, body: &Value) -> AdminResponse {
        AdminResponse::of(&self.admin_request(at, build_request(TOKEN, call, body)))
    }

    /// Starts such a call.
    pub fn begin_admin(&mut self, at: usize, call: &str, body: &Value) -> Session {
        self.begin_admin_request(at, build_request(TOKEN, call, body))
    }

    /// Makes a call with another token than the configured one.
    pub fn admin_as(&mut self, token: &str, call: &str, body: &Value) -> AdminResponse {
        AdminResponse::of(&self.admin_request(0, build_request(token, call, body)))
    }

    /// Makes a request of the console to an object, such as `GET BUCKET_ID?key=KEY`.
    pub fn object_request(&mut self, at: usize, line: &str, token: &str, body: &[u8]) -> Reply {
        self.object_request_with(at, line, token, body, &[])
    }

    /// A request of the console with extra header fields.
    pub fn object_request_with(
        &mut self,
        at: usize,
        line: &str,
        token: &str,
        body: &[u8],
        headers: &[(&str, String)],
    ) -> Reply {
        self.admin_request(at, build_object_request(line, token, body, headers))
    }

    fn admin_request(&mut self, at: usize, request: (RequestHead, Bytes)) -> Reply {
        let mut session = self.begin_admin_request(at, request);
        session.run(self);
        session.running.reply
    }

    fn begin_admin_request(&mut self, at: usize, (head, body): (RequestHead, Bytes)) -> Session {
        let view = Arc::clone(&self.hosts[at].view);
        let origin = rpc::Origin::from_ring(&view.ring);
        let task = admin_task(self.seed.child(), view, head);
        self.start_task(at, task, BodyReader::new(body, None), origin)
    }
}
