//! Changes and observes one daemon of a story.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::domain::digest;
use serde_json::{Value, json};

use crate::{
    daemon::{BUCKET, Daemon, quickstart_args},
    programs,
    signed::{BucketAccess, read_anonymously},
    wire::{RawConnection, Response},
};

/// The access keys of the two old stores.
pub const READER_KEYS: [&str; 2] = ["reader-of-the-first", "reader-of-the-second"];

const READER_SECRET: &str = "secret-of-a-reader";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Anybody,
    Key(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectView {
    /// No two writes of a story have the same content, so this identifies one, and its copies.
    pub etag: String,
    /// The value of the tag by which a policy publishes.
    pub tag: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketView {
    /// Sorted, and never empty.
    pub names: Vec<String>,
    pub objects: BTreeMap<String, ObjectView>,
    /// Those with a permission or a policy, whether or not it covers any object now.
    pub admitted: BTreeSet<Reader>,
    /// The real requests that succeed, with the ETags of their objects.
    pub reads: BTreeSet<(Reader, String)>,
}

impl BucketView {
    pub fn list_etags(&self) -> impl Iterator<Item = &String> {
        self.objects.values().map(|object| &object.etag)
    }

    pub fn has_etag(&self, etag: &str) -> bool {
        self.list_etags().any(|own| own == etag)
    }
}

/// By the IDs of the buckets.
pub type StoreView = BTreeMap<String, BucketView>;

pub struct Store {
    pub daemon: Daemon,
    pub token: String,
}

impl Store {
    pub fn start() -> Self {
        Self::new(Daemon::start(programs::mewsd()))
    }

    fn new(daemon: Daemon) -> Self {
        // The daemon has written the token once it prints this address.
        daemon.admin();
        let token = fs::read_to_string(daemon.dir().join("admin.token")).expect("a token");
        Self { daemon, token: token.trim().to_owned() }
    }

    /// Starts a second store with a copy of this one's data.
    pub fn start_twin(&mut self) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        self.daemon.kill();
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.daemon.dir().join(".")).arg(dir.path());
        assert!(copy.status().expect("cp runs").success());
        self.daemon.start_again();
        let args = quickstart_args(dir.path());
        Self::new(Daemon::launch(&programs::mewsd(), Arc::new(dir), args))
    }

    pub fn build_command(&self) -> Command {
        let mut command = Command::new(programs::mews());
        command.env_clear().arg("--dir").arg(self.daemon.dir()).stdin(Stdio::null());
        command
    }

    pub fn run_mews(&self, args: &[&str]) {
        let output = self.build_command().args(args).output().expect("mews runs");
        assert!(output.status.success(), "{args:?}: {output:?}");
    }

    fn send(&self, method: &str, target: &str, body: &str) -> Response {
        let host = self.daemon.admin();
        let fields = format!(
            "host: {host}\r\nauthorization: Bearer {}\r\ncontent-length: {}\r\ncontent-md5: {}",
            self.token,
            body.len(),
            STANDARD.encode(digest::md5(body.as_bytes()))
        );
        let mut connection = RawConnection::connect(host);
        connection.send(format!("{method} {target} HTTP/1.1\r\n{fields}\r\n\r\n{body}").as_bytes());
        let response = connection.response(false, Duration::from_mins(1)).expect("a response");
        let text = String::from_utf8_lossy(&response.body);
        assert!(response.status < 300, "{method} {target}: {text}");
        response
    }

    /// Sends a request of the S3 API for the bucket with this ID.
    pub fn send_s3(&self, method: &str, id: &str, query: &str, body: &str) {
        self.send(method, &format!("/backup/{id}?{query}"), body);
    }

    fn fetch(&self, call: &str) -> Value {
        serde_json::from_slice(&self.send("GET", &format!("/v2/{call}"), "").body).expect("JSON")
    }

    fn post(&self, call: &str, body: &Value) -> Response {
        self.send("POST", &format!("/v2/{call}"), &body.to_string())
    }

    pub fn import_key(&self, id: &str) {
        self.post("ImportKey", &json!({ "accessKeyId": id, "secretAccessKey": READER_SECRET }));
    }

    pub fn has_key(&self, id: &str) -> bool {
        self.fetch("ListKeys").as_array().expect("a list").iter().any(|key| key["id"] == id)
    }

    /// Returns its ID.
    pub fn create_bucket(&self, name: &str) -> String {
        let created = self.post("CreateBucket", &json!({ "globalAlias": name }));
        let info: Value = serde_json::from_slice(&created.body).expect("JSON");
        info["id"].as_str().expect("an ID").to_owned()
    }

    /// `call` is `AllowBucketKey` or `DenyBucketKey`.
    pub fn change_permissions(&self, call: &str, id: &str, key: &str, is_owner: bool) {
        let permissions = json!({ "read": true, "write": is_owner, "owner": is_owner });
        self.post(call, &json!({ "bucketId": id, "accessKeyId": key, "permissions": permissions }));
    }

    /// `call` is `AddBucketAlias` or `RemoveBucketAlias`.
    pub fn change_alias(&self, call: &str, id: &str, name: &str) {
        self.post(call, &json!({ "bucketId": id, "globalAlias": name }));
    }

    pub fn set_tag(&self, id: &str, key: &str, is_tagged: bool) {
        let value = if is_tagged { "public" } else { "private" };
        let tag = format!("<Tag><Key>state</Key><Value>{value}</Value></Tag>");
        let document = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
        self.send_s3("PUT", id, &format!("key={key}&tagging"), &document);
    }

    /// Lets anybody read the tagged objects.
    pub fn publish_by_tag(&self, id: &str, name: &str) {
        let policy = json!({ "Statement": [{
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": format!("arn:aws:s3:::{name}/*"),
            "Condition": { "StringEquals": { "s3:ExistingObjectTag/state": "public" } },
        }] });
        self.send_s3("PUT", id, "policy", &policy.to_string());
    }

    /// All buckets but the one of the quickstart, without their reads.
    pub fn list_buckets(&self) -> StoreView {
        let records = self.fetch("ListBucketRecords");
        let mut view = StoreView::new();
        for record in records["buckets"].as_array().expect("a list") {
            let id = record["id"].as_str().expect("an ID");
            let mut names: Vec<String> =
                serde_json::from_value(record["globalAliases"].clone()).expect("names");
            names.sort();
            if names != [BUCKET] {
                let objects = self.list_objects(id);
                let bucket = BucketView { names, objects, ..BucketView::default() };
                view.insert(
                    id.to_owned(),
                    BucketView { admitted: list_admitted(record), ..bucket },
                );
            }
        }
        view
    }

    fn list_objects(&self, id: &str) -> BTreeMap<String, ObjectView> {
        let page = self.fetch(&format!("ListObjectRecords?bucketId={id}"));
        let read = |record: &Value| {
            let [key, etag] =
                ["key", "etag"].map(|it| record[it].as_str().expect("text").to_owned());
            (key, ObjectView { etag, tag: record["tags"]["state"].as_str().map(str::to_owned) })
        };
        page["versions"].as_array().expect("a list").iter().map(read).collect()
    }

    /// The buckets with their reads. Each admitted reader tries each object.
    pub fn observe(&self) -> StoreView {
        let mut view = self.list_buckets();
        for BucketView { names, objects, admitted, reads } in view.values_mut() {
            for (key, object) in objects {
                let readers = admitted.iter().filter(|it| self.may_read(**it, &names[0], key));
                reads.extend(readers.map(|reader| (*reader, object.etag.clone())));
            }
        }
        view
    }

    fn may_read(&self, reader: Reader, bucket: &str, key: &str) -> bool {
        let status = match reader {
            Reader::Anybody => read_anonymously(&self.daemon, &format!("{bucket}/{key}")),
            Reader::Key(id) => {
                let access = BucketAccess { id, secret: READER_SECRET, bucket };
                access.send(&self.daemon, "GET", key, b"").status
            }
        };
        assert!(matches!(status, 200 | 403), "{reader:?} gets {status} for {bucket}/{key}");
        status == 200
    }
}

fn list_admitted(record: &Value) -> BTreeSet<Reader> {
    let grants = record["grants"].as_array().expect("a list");
    let may_read =
        |key: &&str| grants.iter().any(|it| it["accessKeyId"] == *key && it["read"] == true);
    let keys = READER_KEYS.into_iter().filter(may_read).map(Reader::Key);
    keys.chain(record["settings"]["policy"].is_string().then_some(Reader::Anybody)).collect()
}
