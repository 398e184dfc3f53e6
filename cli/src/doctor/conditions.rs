//! Conditional requests: writes of which only one may win, conditional reads, and ranges.

use super::{
    Probe, ProbeResult,
    report::Finding,
    session::{RequestError, Session},
};
use crate::client::{HttpResponse, S3Request};

/// In order of execution.
pub const PROBES: &[Probe] = &[
    ("put-if-none-match", put_if_none_match),
    ("put-if-none-match-race", put_if_none_match_race),
    ("put-if-match", put_if_match),
    ("get-if-none-match", get_if_none_match),
    ("get-if-match", get_if_match),
    ("get-if-modified-since", get_if_modified_since),
    ("get-if-unmodified-since", get_if_unmodified_since),
    ("copy-if-match", copy_if_match),
    ("range", probe_range),
    ("range-of-the-end", probe_suffix_range),
    ("range-beyond-the-end", probe_unsatisfiable_range),
];

/// A time before the creation of all objects.
const LONG_AGO: &str = "Mon, 01 Jan 2001 00:00:00 GMT";

const BODY: &[u8] = b"0123456789abcdefghij";

/// Puts an object. Returns its key and its entity tag.
fn create_with_etag(session: &mut Session, name: &str) -> Result<(String, String), RequestError> {
    let key = session.register_key(name);
    let response = session.require(S3Request::put(&key, BODY))?;
    let etag = response.header("etag").unwrap_or_default().to_owned();
    Ok((key, etag))
}

fn put_if_none_match(session: &mut Session) -> ProbeResult {
    let key = session.create_object("if-none-match", BODY)?;
    let request = S3Request::put(&key, b"later").header("if-none-match", "*");
    let response = session.send(request)?;
    if !response.is_success() {
        return Ok(expect_status(&response, 412));
    }
    Ok(match &session.read_object(&key)?[..] {
        b"later" => Finding::ignored("an existing object was overwritten"),
        _ => Finding::wrong("reported success without writing"),
    })
}

/// Of several concurrent writes that may only create an object, one wins, and its body is stored.
fn put_if_none_match_race(session: &mut Session) -> ProbeResult {
    const ROUNDS: usize = 5;
    const RACERS: usize = 8;
    for round in 0..ROUNDS {
        let key = session.register_key(&format!("race-{round}"));
        let bodies: Vec<String> = (0..RACERS).map(|racer| format!("racer {racer}")).collect();
        let request = S3Request::object("PUT", &key).header("if-none-match", "*");
        let responses = session.send_concurrently(&request, &bodies)?;
        let won = (0..RACERS).filter(|racer| responses[*racer].is_success()).collect::<Vec<_>>();
        let [winner] = won[..] else {
            let Some(refusal) = responses.iter().find(|response| !response.is_success()) else {
                return Ok(Finding::ignored(format!(
                    "all {RACERS} concurrent writes reported success"
                )));
            };
            if won.is_empty() && refusal.is_unsupported() {
                return Ok(Finding::refused(refusal));
            }
            return Ok(Finding::wrong(format!(
                "{} of {RACERS} concurrent writes succeeded",
                won.len()
            )));
        };
        if session.read_object(&key)? != bodies[winner].as_bytes() {
            return Ok(Finding::wrong("a rejected write was stored"));
        }
    }
    Ok(Finding::honoured(format!("1 of {RACERS} concurrent writes succeeds, {ROUNDS} times")))
}

fn put_if_match(session: &mut Session) -> ProbeResult {
    let (key, etag) = create_with_etag(session, "if-match")?;
    let put = |etag: &str| S3Request::put(&key, b"later").header("if-match", etag);
    let response = session.send(put("\"00000000000000000000000000000000\""))?;
    if response.is_success() {
        return Ok(Finding::ignored("an object with another ETag was overwritten"));
    }
    if response.status != 412 {
        return Ok(expect_status(&response, 412));
    }
    let right = session.send(put(&etag))?;
    Ok(if right.is_success() {
        Finding::honoured("412 for another ETag")
    } else {
        Finding::wrong(format!("the matching ETag is refused, too: {}", right.summary()))
    })
}

/// The finding for an answer that should have this status.
fn expect_status(response: &HttpResponse, expected: u16) -> Finding {
    if response.status == expected {
        Finding::honoured(response.summary())
    } else if response.is_unsupported() {
        Finding::refused(response)
    } else {
        Finding::wrong(format!("{}, not {expected}", response.summary()))
    }
}

/// Sends a request whose condition should fail.
fn expect_rejection(session: &mut Session, request: S3Request<'_>, expected: u16) -> ProbeResult {
    let response = session.send(request)?;
    Ok(if response.is_success() {
        Finding::ignored("the condition is ignored")
    } else {
        expect_status(&response, expected)
    })
}

fn get_if_none_match(session: &mut Session) -> ProbeResult {
    let (key, etag) = create_with_etag(session, "get-if")?;
    expect_rejection(session, S3Request::object("GET", &key).header("if-none-match", etag), 304)
}

fn get_if_match(session: &mut Session) -> ProbeResult {
    let key = session.create_object("get-if", BODY)?;
    expect_rejection(session, S3Request::object("GET", &key).header("if-match", "\"0\""), 412)
}

fn get_if_modified_since(session: &mut Session) -> ProbeResult {
    let key = session.create_object("get-if", BODY)?;
    let head = session.require(S3Request::object("HEAD", &key))?;
    let Some(date) = head.header("last-modified").map(str::to_owned) else {
        return Ok(Finding::wrong("missing last-modified header"));
    };
    let request = S3Request::object("GET", &key).header("if-modified-since", date);
    expect_rejection(session, request, 304)
}

fn get_if_unmodified_since(session: &mut Session) -> ProbeResult {
    let key = session.create_object("get-if", BODY)?;
    let request = S3Request::object("GET", &key).header("if-unmodified-since", LONG_AGO);
    expect_rejection(session, request, 412)
}

fn copy_if_match(session: &mut Session) -> ProbeResult {
    let from = session.create_object("copy-if", BODY)?;
    let to = session.register_key("copied-if");
    let source = format!("/{}/{from}", session.bucket.name);
    let request = S3Request::object("PUT", &to).header("x-amz-copy-source", source);
    expect_rejection(session, request.header("x-amz-copy-source-if-match", "\"0\""), 412)
}

fn get_range(session: &mut Session, range: &str) -> Result<HttpResponse, RequestError> {
    let key = session.create_object("ranged", BODY)?;
    Ok(session.send(S3Request::object("GET", &key).header("range", range))?)
}

fn check_range_response(response: &HttpResponse, expected: &[u8], content_range: &str) -> Finding {
    match response.status {
        206 if response.body != expected => Finding::wrong("206 with wrong bytes"),
        206 if response.header("content-range") != Some(content_range) => {
            let actual = response.header("content-range").unwrap_or("none");
            Finding::wrong(format!("content-range: {actual}, not {content_range}"))
        }
        206 => Finding::honoured(content_range),
        200 => Finding::ignored("the whole object is sent"),
        _ => expect_status(response, 206),
    }
}

fn probe_range(session: &mut Session) -> ProbeResult {
    let response = get_range(session, "bytes=3-6")?;
    Ok(check_range_response(&response, &BODY[3..7], "bytes 3-6/20"))
}

fn probe_suffix_range(session: &mut Session) -> ProbeResult {
    let response = get_range(session, "bytes=-5")?;
    Ok(check_range_response(&response, &BODY[15..], "bytes 15-19/20"))
}

fn probe_unsatisfiable_range(session: &mut Session) -> ProbeResult {
    let response = get_range(session, "bytes=20-30")?;
    Ok(if response.is_success() {
        Finding::ignored(format!("{} for an unsatisfiable range", response.status))
    } else {
        expect_status(&response, 416)
    })
}
