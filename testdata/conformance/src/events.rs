//! Event notifications, over HTTP and HTTPS.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::Duration,
};

use serde_json::Value;
use tokio_rustls::rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{PrivateKeyDer, pem::PemObject},
};

use crate::{daemon::Daemon, signed};

const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The answers of a webhook, in turn. The last one is repeated.
const WEBHOOK_RESPONSES: [&str; 3] = [
    "500 Internal Server Error\r\nContent-Length: 0",
    "302 Found\r\nLocation: /elsewhere\r\nContent-Length: 0",
    "200 OK\r\nContent-Length: 2",
];

/// The head and the document of a request to a webhook.
type WebhookRequest = (String, Value);

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    webhooks_over_http_and_https_get_events_after_retries,
}

fn webhooks_over_http_and_https_get_events_after_retries(binary: &Path) {
    let certificate = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
    let certificate = certificate.expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(certificate.signing_key.serialize_pem().as_bytes());
    #[expect(deprecated, reason = "its provider is the daemon's")]
    let tls = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.cert.der().clone()], key.expect("a key"));
    let (plain, plain_port) = start_webhook(None);
    let (secure, secure_port) = start_webhook(Some(Arc::new(tls.expect("both fit"))));
    let mut daemon = Daemon::start(binary);
    let trusted = daemon.dir().join("trusted.pem");
    fs::write(&trusted, certificate.cert.pem()).expect("written");
    daemon.set_env(&[("SSL_CERT_FILE", &trusted.display().to_string())]);
    let token = daemon.dir().join("webhook.token");
    fs::write(&token, "a secret\n").expect("written");
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).expect("its mode");
    let webhooks = format!(
        r#"
        [[webhook]]
        name = "plain"
        url = "http://127.0.0.1:{plain_port}/events?from=mews"
        token_file = "{}"
        [[webhook]]
        name = "secure"
        url = "https://localhost:{secure_port}"
        "#,
        token.display()
    );
    daemon.restart_with("", &webhooks);
    let rule = |name: &str, prefix: &str| {
        let filter = format!("<FilterRule><Name>prefix</Name><Value>{prefix}</Value></FilterRule>");
        format!(
            "<QueueConfiguration><Queue>arn:mews:webhook:::{name}</Queue>\
             <Event>s3:ObjectCreated:*</Event><Filter><S3Key>{filter}</S3Key></Filter></\
             QueueConfiguration>"
        )
    };
    let rules = [rule("plain", "a"), rule("secure", "b")].concat();
    let rules = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    let set = signed::send(&daemon, "PUT", "?notification=", rules.as_bytes());
    assert_eq!(set.status, 200, "{}", String::from_utf8_lossy(&set.body));
    for (key, requests, start) in [
        ("a", &plain, "POST /events?from=mews HTTP/1.1\r\n"),
        ("b", &secure, "POST / HTTP/1.1\r\n"),
    ] {
        // The first two requests are refused. Only the real event is repeated.
        assert_eq!(next_request(requests, &daemon).1["Event"], "s3:TestEvent");
        assert_eq!(signed::put(&daemon, key, b"x").status, 200);
        for _ in &WEBHOOK_RESPONSES[1..] {
            let (head, event) = next_request(requests, &daemon);
            assert!(head.starts_with(start), "{head}");
            assert_eq!(event["Records"][0]["s3"]["object"]["key"], key, "{event}");
            assert_eq!(head.contains("authorization: a secret\r\n"), key == "a", "{head}");
        }
    }
}

fn next_request(requests: &Receiver<WebhookRequest>, daemon: &Daemon) -> WebhookRequest {
    let next = requests.recv_timeout(EVENT_TIMEOUT);
    next.unwrap_or_else(|error| panic!("no event, {error}:\n{}", daemon.output()))
}

/// Starts a webhook. Returns what it receives, and its port.
fn start_webhook(tls: Option<Arc<ServerConfig>>) -> (Receiver<WebhookRequest>, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("its address").port();
    let (sender, requests) = channel();
    thread::spawn(move || {
        let mut responses =
            WEBHOOK_RESPONSES.into_iter().chain(std::iter::repeat(WEBHOOK_RESPONSES[2]));
        for stream in listener.incoming() {
            let stream = stream.expect("a connection");
            match &tls {
                None => serve_connection(stream, &sender, &mut responses),
                Some(tls) => {
                    let server = ServerConnection::new(Arc::clone(tls)).expect("a server");
                    serve_connection(StreamOwned::new(server, stream), &sender, &mut responses);
                }
            }
        }
    });
    (requests, port)
}

/// Answers all requests of a connection.
fn serve_connection(
    mut stream: impl Read + Write,
    sender: &Sender<WebhookRequest>,
    responses: &mut impl Iterator<Item = &'static str>,
) {
    let mut bytes = Vec::new();
    let mut piece = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut piece) {
        bytes.extend_from_slice(&piece[..count]);
        let text = String::from_utf8_lossy(&bytes);
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let Ok(document) = serde_json::from_str(body) else { continue };
        let response = responses.next().expect("the last is repeated");
        let body = if response.starts_with("200") { "ok" } else { "" };
        // The test may have ended.
        let is_over = sender.send((format!("{head}\r\n"), document)).is_err();
        if is_over || write!(stream, "HTTP/1.1 {response}\r\n\r\n{body}").is_err() {
            return;
        }
        bytes.clear();
    }
}
