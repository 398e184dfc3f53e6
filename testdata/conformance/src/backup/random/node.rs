//! A single node with a clock that the test sets, as its owner and other readers see it.

use std::{
    collections::BTreeMap,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    clock::Clock,
    model::{BucketName, Object, Reader, Store, StoreBucket, identify_content},
};
use crate::{
    backup::{Site, store::find_elements},
    daemon::{ACCESS_KEY, BUCKET, Daemon},
    programs,
    signed::{BucketAccess, DEFAULT_ACCESS},
    wire::{RawConnection, Response},
};

/// The key of an object that exists only while the test asks who can read its bucket.
const PROBE: &str = "probe";

pub struct Node {
    pub site: Site,
    pub clock: Clock,
    /// The key ID and the secret of each [`Reader::Guest`].
    pub secrets: Vec<(String, String)>,
}

fn start_site(clock: &Clock) -> Site {
    let daemon = Daemon::start_with(programs::mewsd(), &clock.list_env_vars());
    Site { daemon, scratch: tempfile::tempdir().expect("a folder") }
}

impl Node {
    pub fn start(clock: Clock) -> Self {
        let node = Self { site: start_site(&clock), clock, secrets: Vec::new() };
        node.confirm_clock();
        node
    }

    /// Destroys the store, and starts an empty one.
    pub fn replace_store(&mut self) {
        self.site = start_site(&self.clock);
        self.confirm_clock();
    }

    pub fn restart_daemon(&mut self) {
        self.site.daemon.restart();
        self.wait_for_admin();
    }

    /// Waits until the node's directory names the address of the Admin API.
    pub fn wait_for_admin(&self) {
        wait_until("the node answers", || self.try_command(&["bucket", "list"]).is_ok());
    }

    pub fn build_command(&self, args: &[&str]) -> Command {
        let mut command = self.site.command(args);
        command.envs(self.clock.list_env_vars());
        command
    }

    /// The output of `mews --json`, or else its error.
    pub fn try_command(&self, args: &[&str]) -> Result<Value, String> {
        let output = self.build_command(args).arg("--json").output().expect("mews runs");
        if !output.status.success() {
            return Err(format!("mews {args:?}: {output:?}"));
        }
        // Some commands print nothing.
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    pub fn run_command(&self, args: &[&str]) -> Value {
        self.try_command(args).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Gives up each unfinished restore, which would hold up `--adopt` and the expiry.
    pub fn keep_unfinished_buckets(&self) {
        let status = self.run_command(&["status"]);
        for problem in status["problems"].as_array().expect("a list") {
            if problem["code"] == "unfinished-restore" {
                let name = problem["remedy"]["problem"].as_str().expect("a name");
                self.run_command(&["fix", name, "keepBucket", "--yes"]);
            }
        }
    }

    pub fn confirm_clock(&self) {
        self.wait_for_admin();
        self.run_command(&["node", "confirm", "clock"]);
    }

    pub fn wait_for_problem(&self, code: &str) {
        let has_problem = |status: Value| status.to_string().contains(&format!("\"{code}\""));
        wait_until(code, || has_problem(self.run_command(&["status"])));
    }

    pub fn allow_owner(&self, bucket: &str) {
        let permissions = ["--read", "--write", "--owner"];
        self.run_command(
            &[&["bucket", "allow", bucket, "--key", ACCESS_KEY], &permissions[..]].concat(),
        );
    }

    /// `None` if the daemon closes the connection instead.
    fn exchange_request(&self, method: &str, target: &str, body: &[u8]) -> Option<Response> {
        let host = self.site.daemon.s3();
        let len = body.len();
        let head = format!("{method} {target} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {len}");
        let mut connection = RawConnection::connect(host);
        connection.send(&[head.as_bytes(), b"\r\n\r\n", body].concat());
        connection.response(false, Duration::from_mins(2)).ok()
    }

    fn presign_target(&self, access: BucketAccess<'_>, method: &str, key: &str) -> String {
        access.presign_for(self.clock.read_time(), self.site.daemon.s3(), method, key, &[])
    }

    fn try_send(&self, method: &str, bucket: &str, key: &str, body: &[u8]) -> Option<Response> {
        let target = self.presign_target(BucketAccess { bucket, ..DEFAULT_ACCESS }, method, key);
        self.exchange_request(method, &target, body)
    }

    /// A request of the owner, which must succeed. `?` and a query may follow `key`.
    pub fn send_ok(&self, method: &str, bucket: &str, key: &str, body: &[u8]) -> Vec<u8> {
        let mut response = self.try_send(method, bucket, key, body).expect("a response");
        // A restore need not give the owner's key its permissions.
        if response.status == 403 {
            self.allow_owner(bucket);
            response = self.try_send(method, bucket, key, body).expect("a response");
        }
        let text = String::from_utf8_lossy(&response.body);
        assert!(response.status < 300, "{method} {bucket}/{key}: {text}");
        response.body
    }

    /// Whether a reader gets an object, under any alias of its bucket.
    pub fn lets_read(&self, reader: Reader, bucket: &BucketName, key: &str) -> bool {
        bucket.aliases.iter().any(|bucket| {
            let target = match reader {
                Reader::Anonymous => format!("/{bucket}/{key}"),
                Reader::Guest(at) => {
                    let (id, secret) = &self.secrets[at];
                    self.presign_target(BucketAccess { id, secret, bucket }, "GET", key)
                }
            };
            self.exchange_request("GET", &target, b"").is_some_and(|it| it.status == 200)
        })
    }

    pub fn list_readers(&self) -> impl Iterator<Item = Reader> + use<> {
        (0..self.secrets.len()).map(Reader::Guest).chain([Reader::Anonymous])
    }

    /// Those who could read a new object.
    pub fn probe_readers(&self, bucket: &BucketName) -> Vec<Reader> {
        self.send_ok("PUT", bucket.main_alias(), PROBE, b"");
        let readers = self.list_readers().filter(|it| self.lets_read(*it, bucket, PROBE)).collect();
        self.send_ok("DELETE", bucket.main_alias(), PROBE, b"");
        readers
    }

    /// In the order of their names, and without the bucket that each daemon begins with.
    pub fn list_buckets(&self) -> Vec<BucketName> {
        let parse = |bucket: &Value| {
            let aliases = serde_json::from_value(bucket["globalAliases"].clone());
            let mut aliases: Vec<String> = aliases.expect("names");
            aliases.retain(|alias| !alias.starts_with("unfinished-restore-"));
            aliases.sort();
            BucketName { id: bucket["id"].as_str().expect("an ID").to_owned(), aliases }
        };
        let listed = self.run_command(&["bucket", "list"]);
        let mut buckets: Vec<_> = listed.as_array().expect("a list").iter().map(parse).collect();
        buckets.retain(|bucket| bucket.main_alias() != BUCKET);
        buckets.sort_by(|one, other| one.aliases.cmp(&other.aliases));
        buckets
    }

    pub fn read_objects(&self, bucket: &BucketName) -> BTreeMap<String, Object> {
        let bucket = bucket.main_alias();
        let page = self.send_ok("GET", bucket, "?list-type=2", b"");
        let page = String::from_utf8(page).expect("UTF-8");
        assert_eq!(find_elements(&page, "IsTruncated"), ["false"]);
        let read = |element: &str| {
            let key = find_elements(element, "Key")[0];
            let content = find_elements(element, "ETag")[0].trim_matches('"').to_owned();
            let response = self.try_send("GET", bucket, key, b"");
            let is_readable = response.is_some_and(|it| identify_content(&it.body) == content);
            (key.to_owned(), Object { content, is_readable })
        };
        find_elements(&page, "Contents").into_iter().map(read).collect()
    }

    pub fn survey_store(&self) -> Store {
        let survey = |name: BucketName| StoreBucket {
            objects: self.read_objects(&name),
            readers: self.probe_readers(&name).into_iter().collect(),
            name,
        };
        Store { buckets: self.list_buckets().into_iter().map(survey).collect() }
    }
}

fn wait_until(event: &str, has_occurred: impl Fn() -> bool) {
    let began = Instant::now();
    while !has_occurred() {
        assert!(began.elapsed() < Duration::from_mins(2), "waited in vain: {event}");
        thread::sleep(Duration::from_millis(500));
    }
}
