//! A mock of another store, as the source of an import.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Command, Output},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use mews_core::domain::digest;
use serde_json::Value;

use super::parse_summary;
use crate::{
    daemon::{ACCESS_KEY, BUCKET, Daemon, SECRET_KEY},
    programs,
};

#[derive(Clone, Default)]
pub struct MockObject {
    /// One for an object that is no multipart upload.
    pub parts: Vec<&'static str>,
    /// Header lines.
    pub fields: String,
    /// An ETag that says nothing about the content.
    pub etag: Option<String>,
    /// The status of each read, unless it is 0.
    pub refusal: u16,
    /// Whether listings omit it.
    pub is_hidden: bool,
    /// One tag, as `KEY=VALUE`. Only MinIO's listing shows it.
    pub tag: Option<&'static str>,
}

impl MockObject {
    pub fn with_parts(parts: &[&'static str]) -> Self {
        Self { parts: parts.to_vec(), ..Self::default() }
    }

    pub fn etag(&self) -> String {
        let sums: Vec<_> = self.parts.iter().map(|part| digest::md5(part.as_bytes())).collect();
        self.etag.clone().unwrap_or_else(|| match &sums[..] {
            [sum] => hex::encode(sum),
            _ => digest::multipart_etag(&sums),
        })
    }

    /// The elements of a complete listing. Like MinIO, it omits `Expires` from the metadata.
    fn format_details(&self, lists_metadata: bool) -> String {
        let mut details = format!(
            "<ETag>{}</ETag><Size>{}</Size><StorageClass>STANDARD</StorageClass>\
             <LastModified>2020-01-01T00:00:00.000Z</LastModified>",
            self.etag(),
            self.parts.concat().len()
        );
        if lists_metadata {
            let fields = self.fields.lines().filter_map(|line| line.split_once(": "));
            let fields: String = fields
                .filter(|(name, _)| *name != "expires")
                .map(|(name, value)| format!("<{name}>{value}</{name}>"))
                .collect();
            let tag = self.tag.unwrap_or_default();
            details += &format!(
                "<UserMetadata>{fields}</UserMetadata><UserTags>{tag}</UserTags><Internal/>"
            );
        }
        details
    }
}

/// The bucket [`BUCKET`] in the region `far-away`, for temporary credentials. All its objects are
/// from 2020.
#[derive(Default)]
pub struct MockBucket {
    pub objects: BTreeMap<String, MockObject>,
    /// Documents by their query.
    settings: BTreeMap<&'static str, String>,
    /// Whole answers, by the beginning of the request.
    pub answers: BTreeMap<&'static str, (u16, String, String)>,
    /// Whether a listing has more than the keys.
    lists_details: bool,
    /// Requests that begin with this text get no answer.
    pub stalled_request: Option<&'static str>,
    /// The method and the target of each request so far.
    requests: Vec<String>,
}

impl MockBucket {
    /// Like SeaweedFS 4.18, compares `If-Match` with the current version, whichever one is read.
    fn fails_condition(&self, key: &str, head: &str) -> bool {
        let wanted = head.lines().find_map(|line| line.strip_prefix("if-match: "));
        let current = self.objects.get(key).map(MockObject::etag);
        wanted.is_some_and(|wanted| current.as_deref() != Some(wanted.trim_matches('"')))
    }

    fn format_listing(&self, query: &str) -> String {
        let format_entry = |(key, object): (&String, &MockObject)| {
            let details =
                self.lists_details.then(|| object.format_details(query.contains("metadata=true")));
            format!("<Contents><Key>{key}</Key>{}</Contents>", details.unwrap_or_default())
        };
        let entries: String =
            self.objects.iter().filter(|(_, object)| !object.is_hidden).map(format_entry).collect();
        format!("<ListBucketResult>{entries}</ListBucketResult>")
    }

    /// The status, the header lines and the body.
    fn answer_request(&self, head: &str) -> (u16, String, String) {
        let target = head.split(' ').nth(1).expect("a request line");
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix(&format!("/{BUCKET}/"));
        if !head.contains("x-amz-security-token: a-token") && !head.contains(ACCESS_KEY) {
            (403, String::new(), String::new())
        } else if !head.contains("/far-away/s3/") {
            (301, "x-amz-bucket-region: far-away\r\n".to_owned(), String::new())
        } else if key.is_some_and(|key| self.fails_condition(key, head)) {
            (412, String::new(), String::new())
        } else if let Some((_, answer)) = self.answers.iter().find(|it| head.starts_with(*it.0)) {
            answer.clone()
        } else if let (None, true) = (key, query.contains("list-type=2")) {
            (200, String::new(), self.format_listing(query))
        } else if let (None, Some(document)) = (key, self.settings.get(query)) {
            (200, String::new(), document.clone())
        } else if let Some(object) = key.and_then(|key| self.objects.get(key))
            && (query.is_empty() || query.starts_with("partNumber="))
        {
            let number = query.strip_prefix("partNumber=").and_then(|it| it.parse::<usize>().ok());
            let body = number.map_or(object.parts.concat(), |it| object.parts[it - 1].to_owned());
            let etag = object.etag();
            let date = "Wed, 01 Jan 2020 00:00:00 GMT";
            let mut fields =
                format!("etag: \"{etag}\"\r\nlast-modified: {date}\r\n{}", object.fields);
            if object.tag.is_some() {
                fields += "x-amz-tagging-count: 1\r\n";
            }
            (object.refusal.max(200), fields, body)
        } else {
            (404, String::new(), String::new())
        }
    }
}

fn serve_connection(mut stream: TcpStream, bucket: &Mutex<MockBucket>) {
    let mut lines =
        BufReader::new(stream.try_clone().expect("a socket")).lines().map_while(Result::ok);
    loop {
        let head = lines.by_ref().take_while(|it| !it.is_empty()).collect::<Vec<_>>().join("\n");
        if head.is_empty() {
            return;
        }
        let mut locked = bucket.lock().expect("no panic");
        locked.requests.extend(head.split(" HTTP/").next().map(str::to_owned));
        if locked.stalled_request.is_some_and(|request| head.starts_with(request)) {
            continue;
        }
        let (status, fields, body) = locked.answer_request(&head);
        drop(locked);
        let len = body.len();
        let body = if head.starts_with("HEAD") { "" } else { &body };
        let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {len}\r\n{fields}\r\n{body}");
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

pub struct MockImport {
    source: SocketAddr,
    bucket: Arc<Mutex<MockBucket>>,
    pub target: Daemon,
}

impl MockImport {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let source = listener.local_addr().expect("an address");
        let bucket = Arc::default();
        let shared: Arc<Mutex<MockBucket>> = Arc::clone(&bucket);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let bucket = Arc::clone(&shared);
                thread::spawn(move || serve_connection(stream, &bucket));
            }
        });
        Self { source, bucket, target: Daemon::start(programs::mewsd()) }
    }

    /// A mock for [`Self::run_minio_import`]. Its only user is root, with the target's own key.
    pub fn start_minio() -> Self {
        let import = Self::start();
        import.lock_bucket().lists_details = true;
        let empty_zip = format!("PK\x05\x06{}", "\0".repeat(18));
        import.put_answer("GET / ", "", &format_bucket_list(&[BUCKET]));
        import.put_answer("GET /minio/admin/v3/export-iam", "", &empty_zip);
        import.put_answer("GET /minio/admin/v3/info", "", "{}");
        import.put_answer("GET /minio/admin/v3/get-bucket-quota", "", "{}");
        import.put_answer("OPTIONS ", "access-control-allow-origin: *\r\n", "");
        import
    }

    pub fn lock_bucket(&self) -> MutexGuard<'_, MockBucket> {
        self.bucket.lock().expect("no panic")
    }

    /// The requests for objects since the last call, sorted and without the bucket, as in `GET a`.
    pub fn take_object_requests(&self) -> Vec<String> {
        let requests = std::mem::take(&mut self.lock_bucket().requests);
        let bucket = format!("/{BUCKET}/");
        let for_objects = requests.iter().filter(|request| request.contains(&bucket));
        let mut requests: Vec<_> = for_objects.map(|it| it.replace(&bucket, "")).collect();
        requests.sort();
        requests
    }

    pub fn put_object(&self, key: &str, object: MockObject) {
        self.lock_bucket().objects.insert(key.to_owned(), object);
    }

    pub fn delete_object(&self, key: &str) {
        self.lock_bucket().objects.remove(key).expect("an object");
    }

    pub fn put_setting(&self, query: &'static str, document: &str) {
        self.lock_bucket().settings.insert(query, document.to_owned());
    }

    pub fn put_answer(&self, request: &'static str, fields: &str, body: &str) {
        let answer = (200, fields.to_owned(), body.to_owned());
        self.lock_bucket().answers.insert(request, answer);
    }

    pub fn refuse_request(&self, request: &'static str) {
        let answer = (403, String::new(), String::new());
        self.lock_bucket().answers.insert(request, answer);
    }

    pub fn run_import(&self, args: &[&str]) -> Output {
        self.import_from("s3", &[&["--bucket", BUCKET], args].concat())
    }

    pub fn run_minio_import(&self, args: &[&str]) -> Output {
        self.build_minio_import(args).output().expect("it runs")
    }

    pub fn build_minio_import(&self, args: &[&str]) -> Command {
        let key = ["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY, "--import-key"];
        self.build_import("minio", &[&key, args].concat())
    }

    pub fn import_from(&self, kind: &str, args: &[&str]) -> Output {
        self.build_import(kind, args).output().expect("it runs")
    }

    /// Runs a command at the target, and returns its result.
    pub fn run_at_target(&self, args: &[&str]) -> Value {
        let mut command = Command::new(programs::mews());
        command.env_clear().arg("--dir").arg(self.target.dir()).arg("--json").args(args);
        parse_summary(&command.output().expect("it runs"))
    }

    /// Without `--endpoint`: the directory must lead to the S3 port.
    fn build_import(&self, kind: &str, args: &[&str]) -> Command {
        let mut command = Command::new(programs::mews());
        command.env_clear().envs([
            ("AWS_ACCESS_KEY_ID", "temporary"),
            ("AWS_SECRET_ACCESS_KEY", "a-secret"),
            ("AWS_SESSION_TOKEN", "a-token"),
            ("AWS_REGION", "nearby"),
        ]);
        command.arg("--dir").arg(self.target.dir()).args(["--json", "import", kind]);
        command.arg(format!("http://{}", self.source)).args(args);
        command
    }
}

pub fn format_bucket_list(names: &[&str]) -> String {
    let list: String =
        names.iter().map(|it| format!("<Bucket><Name>{it}</Name></Bucket>")).collect();
    format!("<ListAllMyBucketsResult><Buckets>{list}</Buckets></ListAllMyBucketsResult>")
}
