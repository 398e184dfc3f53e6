//! The access log and the trace tell who has read or deleted an object.

use std::{net::SocketAddr, path::Path, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::domain::digest::md5;
use serde_json::{Value, json};

use super::CliRunner;
use crate::{
    admin,
    daemon::{ACCESS_KEY, BUCKET, Daemon},
    signed::{self, BucketAccess},
    wire::{RawConnection, Response},
};

test_both_daemons! {
    the_log_names_the_source_of_each_copy,
    the_log_decodes_the_names_of_forms_and_batch_deletions,
    the_log_names_the_pages_that_a_website_sends,
    the_log_names_the_objects_and_secrets_that_tokens_read,
    the_log_and_the_trace_show_the_use_of_a_previous_secret,
}

const KEY: &str = "Müller pay";
const ENCODED_KEY: &str = "M%C3%BCller%20pay";
const OBJECT_FIELD: &str = r#" object="Müller pay""#;

fn start_with_object(binary: &Path) -> CliRunner {
    let daemon = Daemon::start_with(binary, &[("MEWS_LOG", "info,access=debug")]);
    assert_eq!(signed::put(&daemon, KEY, b"secret").status, 200);
    CliRunner { daemon }
}

/// `line` has the method and the target.
fn send(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let mut head = format!("{line} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "host") {
        head += &format!("Host: {address}\r\n");
    }
    head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    let mut connection = RawConnection::connect(address);
    connection.send(format!("{head}\r\n{body}").as_bytes());
    connection.response(false, Duration::from_mins(1)).expect("a response")
}

/// Stops the daemon, and checks that its log has a line with all parts of each entry.
#[track_caller]
fn check_log(mut cli: CliRunner, entries: &[&[&str]]) -> String {
    cli.daemon.terminate();
    let log = cli.daemon.output();
    for parts in entries {
        let is_entry = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(log.lines().any(is_entry), "no line has {parts:?}:\n{log}");
    }
    log
}

fn the_log_names_the_source_of_each_copy(binary: &Path) {
    let cli = start_with_object(binary);
    cli.run_ok(&["bucket", "create", "shared", "--key", ACCESS_KEY]);
    let shared = BucketAccess { bucket: "shared", ..signed::DEFAULT_ACCESS };
    let begun = shared.send(&cli.daemon, "POST", "b?uploads=", b"").body;
    let begun = String::from_utf8(begun).expect("XML");
    let (_, rest) = begun.split_once("<UploadId>").expect("an upload");
    let (upload, _) = rest.split_once('<').expect("an upload");
    let headers = [("x-amz-copy-source", &*format!("{BUCKET}/{ENCODED_KEY}"))];
    for key in ["a", &format!("b?partNumber=1&uploadId={upload}")] {
        let target = shared.presign(&cli.daemon, "PUT", key, &headers);
        assert_eq!(send(cli.daemon.s3(), &format!("PUT {target}"), &headers, "").status, 200);
    }
    let shown = format!(r#"CopyObject  "shared/a"  from "{BUCKET}/Müller pay"  200"#);
    cli.expect(&["trace", "--bucket", BUCKET], &shown);

    let source = &format!(r#" source="{BUCKET}/Müller pay""#);
    let target = r#" bucket="shared""#;
    check_log(
        cli,
        &[
            &["PUT /shared/a 200", target, r#" object="a""#, source, ACCESS_KEY],
            &["operation=UploadPartCopy", target, r#" object="b""#, source, ACCESS_KEY],
        ],
    );
}

fn the_log_decodes_the_names_of_forms_and_batch_deletions(binary: &Path) {
    let cli = start_with_object(binary);
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": ["s3:PutObject", "s3:DeleteObject"],
        "Resource": format!("arn:aws:s3:::{BUCKET}/*"),
    });
    let policy = json!({ "Statement": [statement] }).to_string();
    assert_eq!(signed::put(&cli.daemon, "?policy=", policy.as_bytes()).status, 204);
    let form = "--X\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nin/${filename}\r\n\
                --X\r\nContent-Disposition: form-data; name=\"file\"; filename=\"ü\"\r\n\r\n\
                data\r\n--X--\r\n";
    let headers = [("content-type", "multipart/form-data; boundary=X")];
    assert_eq!(send(cli.daemon.s3(), &format!("POST /{BUCKET}"), &headers, form).status, 204);
    let batch = "<Delete><Object><Key>Müller pay</Key></Object>\
                 <Object><Key>a\" source=\"b</Key></Object></Delete>";
    let md5 = STANDARD.encode(md5(batch.as_bytes()));
    let target = signed::presign_target(&cli.daemon, "POST", "?delete=", &[]);
    let line = format!("POST {target}");
    assert_eq!(send(cli.daemon.s3(), &line, &[("content-md5", &md5)], batch).status, 200);

    let bucket = &format!(r#" bucket="{BUCKET}""#);
    let log = check_log(
        cli,
        &[
            &["operation=PutObject", ENCODED_KEY, bucket, OBJECT_FIELD],
            &["operation=PostObject", bucket, r#" object="in/ü""#],
            &["DeleteObjects", bucket, OBJECT_FIELD, ACCESS_KEY],
            &["DeleteObjects", r#" object="a\" source=\"b""#],
        ],
    );
    assert!(!log.contains(r#" source=""#), "{log}");
}

fn the_log_names_the_pages_that_a_website_sends(binary: &Path) {
    let cli = start_with_object(binary);
    assert_eq!(signed::put(&cli.daemon, "docs/index.html", b"page").status, 200);
    cli.run_ok(&["bucket", "website", BUCKET, "--allow", "-e", KEY]);
    let web = cli.daemon.web().expect("a port for websites");
    for (path, status) in [(ENCODED_KEY, 200), ("docs/", 200), ("absent", 404)] {
        assert_eq!(send(web, &format!("GET /{path}"), &[("host", BUCKET)], "").status, status);
    }
    let bucket = &format!(r#" bucket="{BUCKET}""#);
    let source = &format!(r#" source="{BUCKET}/Müller pay""#);
    let log = check_log(
        cli,
        &[
            &["operation=GET", bucket, OBJECT_FIELD],
            &["/docs/ 200", bucket, r#" object="docs/index.html""#],
            &["/absent 404", bucket, r#" object="absent""#, source],
        ],
    );
    assert_eq!(log.matches(" source=").count(), 1, "{log}");
}

fn the_log_names_the_objects_and_secrets_that_tokens_read(binary: &Path) {
    let cli = start_with_object(binary);
    let get_text = |answer: &Value, field: &str| answer[field].as_str().expect(field).to_owned();
    let id = get_text(&cli.json(&["bucket", "info", BUCKET]), "id");
    let [backup, reader] = ["Backup", "ReadObjects"]
        .map(|scope| cli.json(&["token", "create", scope, "--scope", scope]));
    let bearer = |token: &Value| format!("Bearer {}", get_text(token, "secretToken"));
    let call = |line: &str, headers: &[(&str, &str)], body: &str| {
        let response = send(cli.daemon.admin(), line, headers, body);
        assert_eq!(response.status, 200, "{line}");
        response.body
    };
    call(
        &format!("GET /backup/{id}?key={ENCODED_KEY}"),
        &[("authorization", &bearer(&backup))],
        "",
    );
    let request = json!({ "bucketId": id, "key": KEY }).to_string();
    let ticket =
        call("POST /v2/CreateObjectTicket", &[("authorization", &bearer(&reader))], &request);
    let ticket = get_text(&serde_json::from_slice(&ticket).expect("JSON"), "ticket");
    call(&format!("GET /s3/{id}?key={ENCODED_KEY}&ticket={ticket}"), &[], "");
    admin::call_ok(
        &cli.daemon,
        &format!("GET InspectObject?bucketId={id}&key={ENCODED_KEY}"),
        None,
    );
    let shown = get_text(&cli.json(&["key", "create", "shown"]), "accessKeyId");
    cli.run_ok(&["key", "info", "shown", "--show-secret"]);
    cli.run_ok(&["key", "info", ACCESS_KEY]);

    let bucket = &format!(r#" bucket="{BUCKET}""#);
    let log = check_log(
        cli,
        &[
            &["GET /backup/", bucket, OBJECT_FIELD, &get_text(&backup, "id")],
            &["GET /s3/", bucket, OBJECT_FIELD, &get_text(&reader, "id")],
            &["operation=InspectObject", bucket, OBJECT_FIELD, "token_id=config"],
            &[&format!("showed the secret of access key {shown}"), "token_id=config"],
        ],
    );
    assert_eq!(log.matches("showed the secret").count(), 1, "{log}");
}

fn the_log_and_the_trace_show_the_use_of_a_previous_secret(binary: &Path) {
    let cli = start_with_object(binary);
    let rotated = cli.json(&["key", "rotate", ACCESS_KEY, "--overlap", "1d"]);
    let secret = rotated["secretAccessKey"].as_str().expect("a secret");
    let updated = BucketAccess { secret, ..signed::DEFAULT_ACCESS };
    assert_eq!(updated.send(&cli.daemon, "GET", KEY, b"").status, 200);
    assert_eq!(signed::put(&cli.daemon, "late", b"").status, 200);

    let trace = cli.run_ok(&["trace", "--key", ACCESS_KEY]);
    assert!(trace.contains("with its previous secret  PutObject"), "{trace}");
    assert_eq!(trace.matches("previous secret").count(), 1, "{trace}");
    let log = check_log(cli, &[&[r#" object="late""#, " previous_secret=true"]]);
    assert_eq!(log.matches("previous_secret").count(), 1, "{log}");
}
