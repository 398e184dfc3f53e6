//! A single node with a clock that the test sets, as its owner and other readers see it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    process::Command,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::{date, domain::digest, time::Timestamp};
use serde_json::{Value, json};

use super::{
    clock::Clock,
    survey::{BucketName, Content, Object, Reader, Store, StoreBucket, identify_content},
};
use crate::{
    admin::{call_ok, single_node_result},
    backup::{Site, store::find_elements},
    daemon::{ACCESS_KEY, BUCKET, Daemon},
    programs,
    signed::{BucketAccess, DEFAULT_ACCESS},
    wire::{RawConnection, Response},
};

/// The key of [`Reader::Stranger`], in each store.
const STRANGER: BucketAccess<'static> =
    BucketAccess { id: "stranger-key", secret: "stranger-secret-of-the-stories", bucket: BUCKET };

/// Begins the aliases with which a restore marks its unfinished buckets.
const MARK_PREFIX: &str = "unfinished-restore-";

/// The key of an object that exists only while the test asks who can read its bucket.
const PROBE: &str = "probe";

pub struct Node {
    pub site: Site,
    pub clock: Clock,
    /// The key ID and the secret of each [`Reader::Guest`].
    pub secrets: Vec<(String, String)>,
    known: RefCell<Knowledge>,
}

/// What a survey need not ask again. Its requests would otherwise be most of a story's cost.
#[derive(Default)]
struct Knowledge {
    /// The owner's uploads that no survey has seen yet.
    uploaded: BTreeSet<Content>,
    /// The content and the time of each object that the owner has uploaded, or a GET has returned.
    readable: BTreeSet<(Content, String)>,
    /// The readers of a bucket, by its record and by the signers of the store.
    readers: BTreeMap<(String, BTreeSet<Reader>), BTreeSet<Reader>>,
}

/// A version that is no delete marker.
pub struct Version {
    pub key: String,
    pub id: String,
    pub content: Content,
    pub modified: String,
    pub is_current: bool,
}

fn list_aliases(record: &Value) -> Vec<String> {
    serde_json::from_value(record["globalAliases"].clone()).expect("names")
}

fn is_marked(record: &Value) -> bool {
    list_aliases(record).iter().any(|alias| alias.starts_with(MARK_PREFIX))
}

/// The buckets of an answer to `ListBucketRecords`, in the order of their names. Leaves out the
/// bucket that each daemon begins with, and those that a killed restore has not named yet.
fn list_named_buckets(answer: &Value) -> Vec<(BucketName, &Value)> {
    let mut buckets = Vec::new();
    for record in answer["buckets"].as_array().expect("a list") {
        let mut aliases = list_aliases(record);
        aliases.retain(|alias| !alias.starts_with(MARK_PREFIX));
        aliases.sort();
        if aliases.first().is_some_and(|alias| alias != BUCKET) {
            let id = record["id"].as_str().expect("an ID").to_owned();
            buckets.push((BucketName { id, aliases }, record));
        }
    }
    buckets.sort_by(|(one, _), (other, _)| one.aliases.cmp(&other.aliases));
    buckets
}

fn has_marks(answer: &Value) -> bool {
    answer["buckets"].as_array().expect("a list").iter().any(is_marked)
}

fn start_site(clock: &Clock) -> Site {
    let daemon = Daemon::start_with(programs::mewsd(), &clock.list_env_vars());
    Site { daemon, scratch: tempfile::tempdir().expect("a folder") }
}

impl Node {
    pub fn start(clock: Clock) -> Self {
        let site = start_site(&clock);
        let node = Self { site, clock, secrets: Vec::new(), known: RefCell::default() };
        node.confirm_clock();
        node
    }

    /// Destroys the store, and starts an empty one.
    pub fn replace_store(&mut self) {
        self.site = start_site(&self.clock);
        self.known.take();
        self.confirm_clock();
    }

    pub fn stop_daemon(&mut self) {
        let status = self.site.daemon.terminate();
        assert!(status.success(), "{status} after SIGTERM:\n{}", self.site.daemon.output());
    }

    /// Starts a stopped or killed daemon. The next survey reads all objects again.
    pub fn start_again(&mut self) {
        self.site.daemon.start_again();
        self.known.take();
        self.wait_for_admin();
    }

    pub fn restart_daemon(&mut self) {
        self.stop_daemon();
        self.start_again();
    }

    /// Waits until the node's directory names the address of the Admin API.
    fn wait_for_admin(&self) {
        let daemon = &self.site.daemon;
        let file = daemon.dir().join("meta/admin.url");
        let address = daemon.admin().to_string();
        let is_named = || std::fs::read_to_string(&file).is_ok_and(|url| url.contains(&address));
        wait_until("the address of the Admin API", is_named);
    }

    pub fn format_time(&self) -> String {
        let since = self.clock.read_time().duration_since(UNIX_EPOCH).expect("it is past 1970");
        date::to_iso8601(Timestamp(since.as_millis() as u64))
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

    fn fetch_bucket_records(&self) -> Value {
        call_ok(&self.site.daemon, "GET ListBucketRecords", None)
    }

    /// Gives up each unfinished restore, which would hold up `--adopt` and the expiry.
    pub fn keep_unfinished_buckets(&self) {
        // A restore that was killed before it had named its new bucket leaves nothing to keep, and
        // `mews fix` says to delete that bucket.
        for bucket in self.fetch_bucket_records()["buckets"].as_array().expect("a list") {
            let aliases = bucket["globalAliases"].as_array().expect("a list");
            let is_mark =
                |alias: &Value| alias.as_str().is_some_and(|it| it.starts_with(MARK_PREFIX));
            if !aliases.is_empty() && aliases.iter().all(is_mark) {
                let id = bucket["id"].as_str().expect("an ID");
                self.run_command(&["bucket", "delete", id, "--yes"]);
            }
        }
        wait_until("the end of all marks", || {
            if !has_marks(&self.fetch_bucket_records()) {
                return true;
            }
            let status = self.run_command(&["status"]);
            for problem in status["problems"].as_array().expect("a list") {
                if problem["code"] == "unfinished-restore" {
                    let name = problem["remedy"]["problem"].as_str().expect("a name");
                    self.run_command(&["fix", name, "keepBucket", "--yes"]);
                }
            }
            !has_marks(&self.fetch_bucket_records())
        });
    }

    /// As `mews node confirm` does.
    pub fn confirm_warning(&self, warning: &str) {
        let body = Some(json!({ "warning": warning }));
        single_node_result(&call_ok(&self.site.daemon, "POST ConfirmNodeWarning?node=self", body));
    }

    pub fn confirm_clock(&self) {
        self.wait_for_admin();
        self.confirm_warning("clock");
    }

    /// Waits until the node tells a backup of this problem.
    pub fn wait_for_doubt(&self, code: &str) {
        let has_code = |doubts: &Vec<Value>| doubts.iter().any(|doubt| doubt == code);
        wait_until(code, || self.fetch_bucket_records()["doubts"].as_array().is_some_and(has_code));
    }

    pub fn list_reports(&self) -> Vec<Value> {
        serde_json::from_value(call_ok(&self.site.daemon, "GET ListBackups", None)).expect("a list")
    }

    /// The store's report about the backup at this path.
    pub fn find_report(&self, path: &str) -> Option<Value> {
        let is_named =
            |report: &Value| report["name"].as_str().is_some_and(|it| it.ends_with(path));
        self.list_reports().into_iter().find(is_named)
    }

    /// The stranger creates a bucket through S3. A store that lacks the key gets it.
    pub fn create_strangers_bucket(&self, bucket: &str) {
        if !self.accepts_signature(Reader::Stranger) {
            self.run_command(&["key", "import", STRANGER.id, STRANGER.secret]);
        }
        self.run_command(&["key", "allow", STRANGER.id, "--create-bucket"]);
        let target = self.presign_target(BucketAccess { bucket, ..STRANGER }, "PUT", "");
        let response = self.exchange_request("PUT", &target, b"").expect("a response");
        assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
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
        let sum = STANDARD.encode(digest::md5(body));
        let head = format!(
            "{method} {target} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {len}\r\n\
             content-md5: {sum}"
        );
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
    pub fn send_ok(&self, method: &str, bucket: &str, key: &str, body: &[u8]) -> Response {
        let mut response = self.try_send(method, bucket, key, body).expect("a response");
        // A restore need not give the owner's key its permissions.
        if response.status == 403 {
            self.allow_owner(bucket);
            response = self.try_send(method, bucket, key, body).expect("a response");
        }
        let text = String::from_utf8_lossy(&response.body);
        assert!(response.status < 300, "{method} {bucket}/{key}: {text}");
        response
    }

    /// `bytes` must be new to the store, or it may use a block that it has lost.
    pub fn upload_content(&self, bucket: &str, key: &str, bytes: &[u8]) {
        self.send_ok("PUT", bucket, key, bytes);
        self.known.borrow_mut().uploaded.insert(identify_content(bytes));
    }

    pub fn delete_version(&self, bucket: &str, key: &str, id: &str) {
        self.send_ok("DELETE", bucket, &format!("{key}?versionId={id}"), b"");
    }

    fn get_as(&self, reader: Reader, bucket: &str, key: &str) -> Option<Response> {
        let target = match reader {
            Reader::Anonymous => format!("/{bucket}/{key}"),
            Reader::Guest(at) => {
                let (id, secret) = &self.secrets[at];
                self.presign_target(BucketAccess { id, secret, bucket }, "GET", key)
            }
            Reader::Stranger => {
                self.presign_target(BucketAccess { bucket, ..STRANGER }, "GET", key)
            }
        };
        self.exchange_request("GET", &target, b"")
    }

    /// Whether a reader gets an object, under any alias of its bucket.
    pub fn lets_read(&self, reader: Reader, bucket: &BucketName, key: &str) -> bool {
        let lets_read = |alias: &String| self.get_as(reader, alias, key);
        bucket.aliases.iter().filter_map(lets_read).any(|response| response.status == 200)
    }

    fn accepts_signature(&self, reader: Reader) -> bool {
        let response = self.get_as(reader, BUCKET, PROBE).expect("a response");
        let text = String::from_utf8_lossy(&response.body);
        !matches!(
            find_elements(&text, "Code")[..],
            ["InvalidAccessKeyId" | "SignatureDoesNotMatch"]
        )
    }

    fn list_signers(&self) -> BTreeSet<Reader> {
        let readers = (0..self.secrets.len()).map(Reader::Guest).chain([Reader::Stranger]);
        readers.filter(|reader| self.accepts_signature(*reader)).collect()
    }

    /// Those who could read a new object.
    pub fn probe_readers(&self, bucket: &BucketName) -> BTreeSet<Reader> {
        self.probe_signers(bucket, &self.list_signers())
    }

    fn probe_signers(&self, bucket: &BucketName, signers: &BTreeSet<Reader>) -> BTreeSet<Reader> {
        let stored = self.send_ok("PUT", bucket.main_alias(), PROBE, b"");
        let readers = signers.iter().copied().chain([Reader::Anonymous]);
        let readers = readers.filter(|it| self.lets_read(*it, bucket, PROBE)).collect();
        let id = stored.header("x-amz-version-id").unwrap_or("null");
        self.delete_version(bucket.main_alias(), PROBE, id);
        readers
    }

    pub fn list_buckets(&self) -> Vec<BucketName> {
        list_named_buckets(&self.fetch_bucket_records()).into_iter().map(|it| it.0).collect()
    }

    pub fn list_versions(&self, bucket: &str) -> Vec<Version> {
        let page = self.send_ok("GET", bucket, "?versions=", b"").body;
        let page = String::from_utf8(page).expect("UTF-8");
        assert_eq!(find_elements(&page, "IsTruncated"), ["false"]);
        let parse = |element: &str| {
            let [key, id, content, modified, is_latest] =
                ["Key", "VersionId", "ETag", "LastModified", "IsLatest"]
                    .map(|name| find_elements(element, name)[0].trim_matches('"').to_owned());
            Version { key, id, content, modified, is_current: is_latest == "true" }
        };
        find_elements(&page, "Version").into_iter().map(parse).collect()
    }

    fn read_object(&self, bucket: &str, version: Version) -> (String, Object) {
        let Version { key, content, modified, .. } = version;
        let identity = (content.clone(), modified.clone());
        let known = &mut *self.known.borrow_mut();
        let is_readable =
            known.uploaded.remove(&content) || known.readable.contains(&identity) || {
                let response = self.try_send("GET", bucket, &key, b"");
                response.is_some_and(|it| identify_content(&it.body) == content)
            };
        known.readable.extend(is_readable.then_some(identity));
        (key, Object { content, modified, is_readable })
    }

    /// The current versions by their keys, and the contents of the others.
    fn read_versions(&self, bucket: &str) -> (BTreeMap<String, Object>, BTreeSet<Content>) {
        let (current, older): (Vec<_>, Vec<_>) =
            self.list_versions(bucket).into_iter().partition(|version| version.is_current);
        let objects = current.into_iter().map(|version| self.read_object(bucket, version));
        (objects.collect(), older.into_iter().map(|version| version.content).collect())
    }

    pub fn read_objects(&self, bucket: &BucketName) -> BTreeMap<String, Object> {
        self.read_versions(bucket.main_alias()).0
    }

    pub fn survey_store(&self) -> Store {
        let answer = self.fetch_bucket_records();
        let signers = self.list_signers();
        let survey = |(name, record): (BucketName, &Value)| {
            let (objects, older) = self.read_versions(name.main_alias());
            let settings = &record["settings"];
            let known = &mut self.known.borrow_mut().readers;
            let readers = known.entry((record.to_string(), signers.clone()));
            let readers = readers.or_insert_with(|| self.probe_signers(&name, &signers)).clone();
            StoreBucket {
                objects,
                older,
                readers,
                publicity: format!("{} {}", settings["policy"], record["publicPrefixes"]),
                has_lifecycle_rule: settings["lifecycle"].is_string(),
                is_created_by_stranger: record["creator"]["accessKeyId"] == STRANGER.id,
                is_marked: is_marked(record),
                name,
            }
        };
        Store {
            cluster_id: answer["clusterId"].as_str().expect("an ID").to_owned(),
            buckets: list_named_buckets(&answer).into_iter().map(survey).collect(),
            has_marks: has_marks(&answer),
            signers,
        }
    }
}

fn wait_until(event: &str, has_occurred: impl Fn() -> bool) {
    let began = Instant::now();
    while !has_occurred() {
        assert!(began.elapsed() < Duration::from_mins(2), "waited in vain: {event}");
        thread::sleep(Duration::from_millis(50));
    }
}
