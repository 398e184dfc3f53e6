//! Imports from a mock store that behaves in ways that Mews does not.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Command, Output},
    sync::{Arc, Mutex},
    thread,
};

use mews_core::domain::digest;

use super::{assert_omitted, parse_incomplete, parse_summary};
use crate::{
    daemon::{BUCKET, Daemon},
    programs, signed,
};

#[derive(Clone, Default)]
struct MockObject {
    /// One for an object that is no multipart upload.
    parts: Vec<&'static str>,
    /// Header lines.
    fields: String,
    /// An ETag that says nothing about the content.
    etag: Option<String>,
    /// The status of each read, unless it is 0.
    refusal: u16,
}

impl MockObject {
    fn with_parts(parts: &[&'static str]) -> Self {
        Self { parts: parts.to_vec(), ..Self::default() }
    }

    fn etag(&self) -> String {
        let sums: Vec<_> = self.parts.iter().map(|part| digest::md5(part.as_bytes())).collect();
        self.etag.clone().unwrap_or_else(|| match &sums[..] {
            [sum] => hex::encode(sum),
            _ => digest::multipart_etag(&sums),
        })
    }
}

/// The bucket [`BUCKET`] in the region `far-away`, for temporary credentials. All its objects are
/// from 2020.
#[derive(Default)]
struct MockBucket {
    objects: BTreeMap<String, MockObject>,
    /// Documents by their query.
    settings: BTreeMap<&'static str, String>,
    /// Whole answers, by the beginning of the request.
    answers: BTreeMap<&'static str, (u16, String, String)>,
}

impl MockBucket {
    /// Like SeaweedFS 4.18, compares `If-Match` with the current version, whichever one is read.
    fn fails_condition(&self, key: &str, head: &str) -> bool {
        let wanted = head.lines().find_map(|line| line.strip_prefix("if-match: "));
        let current = self.objects.get(key).map(MockObject::etag);
        wanted.is_some_and(|wanted| current.as_deref() != Some(wanted.trim_matches('"')))
    }

    /// The status, the header lines and the body.
    fn answer_request(&self, head: &str) -> (u16, String, String) {
        let target = head.split(' ').nth(1).expect("a request line");
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix(&format!("/{BUCKET}/"));
        if !head.contains("x-amz-security-token: a-token") {
            (403, String::new(), String::new())
        } else if !head.contains("/far-away/s3/") {
            (301, "x-amz-bucket-region: far-away\r\n".to_owned(), String::new())
        } else if key.is_some_and(|key| self.fails_condition(key, head)) {
            (412, String::new(), String::new())
        } else if let Some((_, answer)) = self.answers.iter().find(|it| head.starts_with(*it.0)) {
            answer.clone()
        } else if let (None, true) = (key, query.contains("list-type=2")) {
            let line = |(key, _): (&String, _)| format!("<Contents><Key>{key}</Key></Contents>");
            let lines: String = self.objects.iter().map(line).collect();
            (200, String::new(), format!("<ListBucketResult>{lines}</ListBucketResult>"))
        } else if let (None, Some(document)) = (key, self.settings.get(query)) {
            (200, String::new(), document.clone())
        } else if let Some(object) = key.and_then(|key| self.objects.get(key))
            && (query.is_empty() || query.starts_with("partNumber="))
        {
            let number = query.strip_prefix("partNumber=").and_then(|it| it.parse::<usize>().ok());
            let body = number.map_or(object.parts.concat(), |it| object.parts[it - 1].to_owned());
            let etag = object.etag();
            let date = "Wed, 01 Jan 2020 00:00:00 GMT";
            let fields = format!("etag: \"{etag}\"\r\nlast-modified: {date}\r\n{}", object.fields);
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
        let (status, fields, body) = bucket.lock().expect("no panic").answer_request(&head);
        let len = body.len();
        let body = if head.starts_with("HEAD") { "" } else { &body };
        let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {len}\r\n{fields}\r\n{body}");
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

struct MockImport {
    source: SocketAddr,
    bucket: Arc<Mutex<MockBucket>>,
    target: Daemon,
}

impl MockImport {
    fn start() -> Self {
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

    fn put_object(&self, key: &str, object: MockObject) {
        self.bucket.lock().expect("no panic").objects.insert(key.to_owned(), object);
    }

    fn put_setting(&self, query: &'static str, document: &str) {
        self.bucket.lock().expect("no panic").settings.insert(query, document.to_owned());
    }

    fn put_answer(&self, request: &'static str, fields: &str, body: &str) {
        let answer = (200, fields.to_owned(), body.to_owned());
        self.bucket.lock().expect("no panic").answers.insert(request, answer);
    }

    fn refuse_request(&self, request: &'static str) {
        let answer = (403, String::new(), String::new());
        self.bucket.lock().expect("no panic").answers.insert(request, answer);
    }

    fn run_import(&self, args: &[&str]) -> Output {
        self.import_from("s3", &[&["--bucket", BUCKET], args].concat())
    }

    /// Without `--endpoint`: the directory must lead to the S3 port.
    fn import_from(&self, kind: &str, args: &[&str]) -> Output {
        let mut command = Command::new(programs::mews());
        command.env_clear().envs([
            ("AWS_ACCESS_KEY_ID", "temporary"),
            ("AWS_SECRET_ACCESS_KEY", "a-secret"),
            ("AWS_SESSION_TOKEN", "a-token"),
            ("AWS_REGION", "nearby"),
        ]);
        command.arg("--dir").arg(self.target.dir()).args(["--json", "import", kind]);
        command.arg(format!("http://{}", self.source)).args(args);
        command.output().expect("it runs")
    }
}

#[test]
fn unreadable_objects_are_named_in_the_preview_and_stop_no_others() {
    let import = MockImport::start();
    for number in 0..150 {
        let object = MockObject { refusal: 400, ..MockObject::with_parts(&["x"]) };
        import.put_object(&format!("archive/{number}"), object);
    }
    let fields = (0..90).map(|number| format!("x-amz-meta-{number}: v\r\n")).collect();
    import.put_object("photo", MockObject { fields, ..MockObject::with_parts(&["photo"]) });
    for mode in ["--diff", "--yes"] {
        assert_omitted(&parse_incomplete(&import.run_import(&[mode])), &["SSE-C: 150 objects"]);
    }
    assert_eq!(signed::get(&import.target, "photo").header("x-amz-meta-89"), Some("v"));
    let folder = format!("{BUCKET}/archive/");
    let output = import.run_import(&["--yes", "--exclude", &folder, "--exclude", "typo"]);
    let notes = parse_summary(&output)["notes"].to_string();
    assert!(notes.contains("typo matches no") && !notes.contains("/ matches no"), "{notes}");
}

#[test]
fn upload_that_is_older_than_the_copy_replaces_it_and_keeps_its_small_parts() {
    let import = MockImport::start();
    import.put_object("dump", MockObject::with_parts(&["before"]));
    parse_summary(&import.run_import(&["--yes"]));
    let completed = MockObject::with_parts(&["a", "ft", "er!"]);
    import.put_object("dump", completed.clone());
    assert_eq!(parse_summary(&import.run_import(&["--yes"]))["objects"], 1);
    let copy = signed::get(&import.target, "dump");
    assert_eq!(copy.header("etag"), Some(&*format!("\"{}\"", completed.etag())));
    assert_eq!(copy.body, b"after!");
}

#[test]
fn object_with_kms_stays_encrypted_and_verify_reads_its_content() {
    let import = MockImport::start();
    let opaque = |content| {
        let fields = "x-amz-server-side-encryption: aws:kms\r\n".to_owned();
        MockObject { fields, etag: Some("0".repeat(32)), ..MockObject::with_parts(&[content]) }
    };
    import.put_object("secret", opaque("one"));
    assert_omitted(&parse_incomplete(&import.run_import(&["--yes"])), &["instead of KMS"]);
    let copy = signed::get(&import.target, "secret");
    assert_eq!(copy.header("x-amz-server-side-encryption"), Some("AES256"));
    assert_eq!(parse_incomplete(&import.run_import(&["--yes"]))["objects"], 0);
    import.put_object("secret", opaque("two"));
    let verified = parse_incomplete(&import.run_import(&["--verify"]));
    assert_omitted(&verified, &["instead of KMS", "another content"]);
}

#[test]
fn website_with_private_objects_is_not_published() {
    let import = MockImport::start();
    let index = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";
    import
        .put_setting("website=", &format!("<WebsiteConfiguration>{index}</WebsiteConfiguration>"));
    let policy = serde_json::json!({ "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{BUCKET}/site/*"),
    }] });
    import.put_setting("policy=", &policy.to_string());
    assert_omitted(&parse_incomplete(&import.run_import(&["--yes"])), &["website: not imported"]);
    assert_eq!(signed::get(&import.target, "?website=").status, 404);
    assert_eq!(signed::get(&import.target, "?policy=").status, 200);
}

fn format_bucket_list(names: &[&str]) -> String {
    let list: String =
        names.iter().map(|it| format!("<Bucket><Name>{it}</Name></Bucket>")).collect();
    format!("<ListAllMyBucketsResult><Buckets>{list}</Buckets></ListAllMyBucketsResult>")
}

#[test]
fn unreadable_bucket_stops_no_other() {
    let import = MockImport::start();
    import.put_answer("GET / ", "", &format_bucket_list(&["a-bad", BUCKET]));
    // Unlike a broken connection, an oversized answer is not retried.
    import.put_answer("GET /a-bad?", "", &"x".repeat(9 << 20));
    let args = ["--yes", "--bucket", "a-bad", "--bucket", BUCKET];
    for kind in ["minio", "s3"] {
        import.put_object(kind, MockObject::with_parts(&["copied"]));
        let summary = parse_incomplete(&import.import_from(kind, &args));
        assert!(summary["omissions"].to_string().contains("It is not imported"), "{summary}");
        assert_eq!(signed::get(&import.target, kind).body, b"copied");
    }
}

#[test]
fn bucket_in_an_unreachable_region_stops_no_other() {
    let import = MockImport::start();
    let list = format_bucket_list(&["abroad", BUCKET]).replace("ListAllMyBucketsResult", "List");
    import.put_answer("GET / ", "", &list);
    let fields = "x-amz-bucket-region: far-away\r\n".to_owned();
    let redirect = (301, fields, "<Error><Code>PermanentRedirect</Code></Error>".to_owned());
    import.bucket.lock().expect("no panic").answers.insert("GET /abroad?", redirect);
    import.put_object("photo", MockObject::with_parts(&["copied"]));
    let args = ["--yes", "--region", "far-away"];
    let summary = parse_incomplete(&import.import_from("s3", &args));
    assert_omitted(&summary, &["bucket abroad: cannot list it: 301 PermanentRedirect"]);
    assert_eq!(signed::get(&import.target, "photo").body, b"copied");
}

#[test]
fn abandoned_bucket_keeps_versioning_enabled() {
    let import = MockImport::start();
    let suspended = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    import.put_setting("versioning=", suspended);
    // The mock cannot list versions.
    parse_incomplete(&import.run_import(&["--yes"]));
    let versioning = signed::get(&import.target, "?versioning=").body;
    assert!(String::from_utf8_lossy(&versioning).contains("Enabled"));
}

#[test]
fn old_versions_are_copied_from_a_store_that_checks_conditions_against_the_newest() {
    let import = MockImport::start();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    import.put_setting("versioning=", enabled);
    import.put_object("draft", MockObject::with_parts(&["new"]));
    let mut list = String::new();
    for (id, requests) in [
        ("new", ["HEAD /conformance/draft?versionId=new", "GET /conformance/draft?versionId=new"]),
        ("old", ["HEAD /conformance/draft?versionId=old", "GET /conformance/draft?versionId=old"]),
    ] {
        let etag = MockObject::with_parts(&[id]).etag();
        for request in requests {
            import.put_answer(request, &format!("etag: \"{etag}\"\r\n"), id);
        }
        list += &format!(
            "<Version><Key>draft</Key><VersionId>{id}</VersionId><IsLatest>{}</IsLatest>\
             <ETag>{etag}</ETag><Size>3</Size></Version>",
            id == "new"
        );
    }
    let list = format!("<ListVersionsResult>{list}</ListVersionsResult>");
    import.put_answer("GET /conformance?versions=", "", &list);
    parse_summary(&import.run_import(&["--yes"]));
    let copies = String::from_utf8(signed::get(&import.target, "?versions=").body).expect("XML");
    assert_eq!(copies.matches("<Version>").count(), 2, "{copies}");
    assert_eq!(signed::get(&import.target, "draft").body, b"new");
}

#[test]
fn server_settings_of_minio_become_bucket_settings() {
    let import = MockImport::start();
    import.put_answer("GET / ", "", &format_bucket_list(&[BUCKET]));
    // The mock has no users, so each import is incomplete.
    let run = || parse_incomplete(&import.import_from("minio", &["--yes", "--overwrite"]));
    let read = |query| String::from_utf8(signed::get(&import.target, query).body).expect("XML");
    import.refuse_request("GET /minio/admin/v3/info");
    let summary = run();
    assert!(summary["notes"].to_string().contains("admin:ServerInfo"), "{summary}");
    assert!(summary["omissions"][1].is_null(), "{summary}");
    import.put_answer("GET /minio/admin/v3/info", "", "{}");
    assert!(run()["omissions"].to_string().contains("add a CORS rule"));
    assert!(read("?cors=").contains("NoSuchCORS"));
    let info = r#"{"domain": ["s3.example"], "servers": [{"minio_env_vars":
        {"MINIO_API_CORS_ALLOW_ORIGIN": "https://a.example", "MINIO_KMS_AUTO_ENCRYPTION": "on"}}]}"#;
    import.put_answer("GET /minio/admin/v3/info", "", info);
    assert!(run()["notes"].to_string().contains("root_domain"));
    assert!(read("?encryption=").contains("AES256"));
    assert!(read("?cors=").contains(">https://a.example<") && !read("?cors=").contains("Origin>*"));
    import.put_answer("OPTIONS ", "access-control-allow-origin: *\r\n", "");
    assert!(!run()["omissions"].to_string().contains("CORS"));
    assert!(!read("?cors=").contains("Origin>*"), "an existing rule stays");
    assert_eq!(signed::send(&import.target, "DELETE", "?cors=", b"").status, 204);
    run();
    assert!(read("?cors=").contains("Origin>*") && read("?cors=").contains(">ETag<"));
}
