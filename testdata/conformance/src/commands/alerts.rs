//! `mews alert` against a receiver on loopback, and `mews health --strict`.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    path::Path,
    sync::mpsc::{Receiver, channel},
    thread,
};

use serde_json::{Value, json};

use super::CliRunner;

test_both_daemons! {
    each_service_gets_its_documented_format,
    alert_test_fails_where_real_alerts_would,
    the_alert_command_gets_the_text_and_no_secret,
    strict_health_fails_for_a_warning,
}

/// Returns its URL, and the head and the body of each request. It redirects `/moved`, answers
/// `/small` as ntfy does, and `/ping/unknown` as Healthchecks does.
fn start_receiver() -> (String, Receiver<(String, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("its address"));
    let (sender, requests) = channel();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.expect("a connection"));
            let mut head = String::new();
            let mut body = String::new();
            while stream.read_line(&mut head).expect("a head") > 2 {}
            let len = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
            (&mut stream).take(len.unwrap_or(0)).read_to_string(&mut body).expect("a body");
            let (status, answer) = if head.contains("/moved") {
                ("307 Moved\r\nlocation: /elsewhere", "")
            } else if head.contains("/small") && body.len() > 4096 {
                ("400 Bad Request", "attachments not allowed")
            } else if head.contains("/ping/unknown") {
                ("200 OK", "OK (not found)")
            } else {
                ("200 OK", "")
            };
            if sender.send((head, body)).is_err() {
                return;
            }
            let len = answer.len();
            write!(stream.get_mut(), "HTTP/1.1 {status}\r\ncontent-length: {len}\r\n\r\n{answer}")
                .expect("sent");
        }
    });
    (url, requests)
}

/// The number of dots depends on the format.
fn remove_padding(text: &str) -> String {
    text.replace("..", "\0").replace("\0.", "").replace('\0', "")
}

fn alert_test_fails_where_real_alerts_would(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let (url, _requests) = start_receiver();
    let ntfy = &format!("{url}/small");
    cli.expect(&["alert", "add", ntfy], "format json is a guess");
    cli.expect_err(&["alert", "test"], 1, "has not reached every target");
    cli.run_ok(&["alert", "add", ntfy, "--format", "ntfy"]);
    cli.run_ok(&["alert", "add", &format!("{url}/ping/known")]);
    cli.run_ok(&["alert", "test"]);
    cli.run_ok(&["alert", "add", &format!("{url}/ping/unknown")]);
    cli.expect_err(&["alert", "test"], 1, "has not reached every target");
}

fn each_service_gets_its_documented_format(binary: &Path) {
    let cli = &CliRunner::start(binary);
    let (url, receiver) = start_receiver();
    cli.expect_err(&["alert", "test"], 1, "mews alert add URL");
    for format in ["ntfy", "slack", "discord", "json", "heartbeat"] {
        cli.run_ok(&[
            "alert",
            "add",
            &format!("{url}/{format}"),
            "--format",
            format,
            "--auth",
            "tk",
        ]);
    }
    cli.expect(&["alert", "add", &format!("{url}/message?token=secret-path")], "format gotify");
    cli.expect(&["alert", "test"], "Delivered");
    let requests: Vec<_> = receiver.try_iter().collect();
    let find =
        |start: &str| requests.iter().find(|(head, _)| head.starts_with(start)).expect(start);
    let parse = |path: &str| {
        let (head, body) = find(&format!("POST /{path} "));
        assert!(head.contains("content-type: application/json\r\n"), "{head}");
        serde_json::from_str::<Value>(&remove_padding(body)).expect("JSON")
    };
    let title = format!("Mews test: from {}", cli.node_name());
    let (head, text) = find("POST /ntfy ");
    for header in [&format!("x-title: {title}"), "x-priority: 3", "authorization: Bearer tk"] {
        assert!(head.lines().any(|line| line == header), "{head}");
    }
    assert!(text.starts_with("This is a test."), "{text}");
    let text = remove_padding(text);
    assert_eq!(
        parse("message?token=secret-path"),
        json!({ "title": title, "message": text, "priority": 4 })
    );
    let chat = format!("{title}\n```\n{}\n```", text.replace('`', "\""));
    assert_eq!(parse("slack")["text"], chat);
    assert_eq!(
        parse("discord"),
        json!({ "content": chat, "allowed_mentions": { "parse": [] }, "flags": 4 })
    );
    assert_eq!(parse("json")["event"], "test");
    assert_eq!(find("GET /heartbeat ").1, "");

    let moved = cli.json(&["alert", "add", &format!("{url}/moved")]);
    cli.expect_err(&["alert", "test"], 1, "has not reached every target");
    assert!(receiver.try_iter().all(|(head, _)| !head.contains("/elsewhere")));
    cli.expect(&["alert", "remove", moved["id"].as_str().expect("an ID")], "Removed");
    let listed = cli.run_ok(&["alert", "list"]);
    assert_eq!(listed.matches(&url).count(), 6, "{listed}");
    assert!(!(listed + &cli.daemon.output()).contains("secret-path"));
}

fn the_alert_command_gets_the_text_and_no_secret(binary: &Path) {
    let mut cli = CliRunner::start(binary);
    let mail = cli.daemon.dir().join("mail");
    cli.daemon.set_env(&[("MEWS_METRICS_TOKEN", "0123456789abcdef0123456789abcdef")]);
    let option =
        format!(r#"alert_command = ["sh", "-c", '(env; cat) > "$0"', "{}"]"#, mail.display());
    cli.daemon.restart_with(&option, "[admin]\napi_bind_addr = \"127.0.0.1:0\"");
    cli.expect(&["alert", "test"], "Delivered to sh");
    let mail = fs::read_to_string(mail).expect("a mail");
    assert!(mail.contains("MEWS_ALERT_TITLE=Mews test") && mail.contains("\nThis is a test."));
    assert!(!mail.contains("MEWS_METRICS_TOKEN"));
}

fn strict_health_fails_for_a_warning(binary: &Path) {
    let cli = &CliRunner::start(binary);
    cli.run_ok(&["health", "--strict"]);
    cli.run_ok(&["layout", "assign", &cli.node_name(), "--zone", "other"]);
    cli.run_ok(&["health"]);
    cli.expect_err(&["health", "--strict"], 1, "Staged layout changes");
    cli.expect_err(&["health", "--strict", "--serving"], 2, "not both");
}
