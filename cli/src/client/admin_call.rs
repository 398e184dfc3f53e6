//! Carries the Admin API calls below `/v2/` with `http-types` and `async-h1`. No other module may
//! use these crates: `core/ARCHITECTURE.md` says why.
//!
//! They panic on header fields that are not ASCII, send line breaks in fields unchecked, rewrite
//! paths, and accept truncated bodies. So this module checks their input and their output.

use std::io;

use async_h1::client::{Encoder, decode};
use http_types::{Method, Request, StatusCode, Url};
use mews_http::{RequestHead, check::Framing};
use smol::io::{AsyncReadExt, AsyncWriteExt, Cursor};

use super::{
    Endpoint, HttpClient, HttpResponse,
    endpoint::Stream,
    http::{ParsedHead, parse_head, truncation_error},
};

/// The limits of `async-h1` for the head of a response.
const HEAD_LEN_MAX: usize = (8 << 10) - 1;
const HEADERS_MAX: usize = 128;

/// Sends one call on a new connection, and reads a response of at most `body_max` bytes.
pub async fn send_admin_call(
    endpoint: &Endpoint,
    mut stream: Box<dyn Stream>,
    head: &RequestHead,
    body: &[u8],
    body_max: usize,
) -> io::Result<HttpResponse> {
    // One write, so that the body does not wait for the acknowledgement of the head.
    let mut request = Vec::new();
    Encoder::new(build_request(head, body)?).read_to_end(&mut request).await?;
    let sent = async {
        stream.write_all(&request).await?;
        stream.flush().await
    };
    let sent = sent.await;
    // A server may answer before it has read everything. Its answer says more than a broken pipe.
    let received = match receive_head(&mut stream).await {
        Ok(received) => received,
        Err(error) => return sent.and(Err(error)),
    };
    match parse_plain_head(&received, body_max) {
        Some(head) => decode_response(received, stream, head).await,
        None => {
            let client = HttpClient::with_stream(endpoint, stream, body_max);
            client.with_received(&received).finish_request(sent).await
        }
    }
}

fn build_request(head: &RequestHead, body: &[u8]) -> io::Result<Request> {
    let method: Method = head.method.parse().map_err(io::Error::other)?;
    let mut request = Request::new(method, build_url(&head.target)?);
    request.set_body(body);
    // `set_body` adds a type of its own.
    request.remove_header("content-type");
    for (name, value) in &head.headers {
        if !is_printable(name.as_bytes()) || !is_printable(value) {
            let field = match name.as_str() {
                "authorization" => "the token".to_owned(),
                _ => format!("the header {name:?}"),
            };
            let reason = format!("{field} may contain only printable ASCII characters");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        request.append_header(name.as_str(), &*String::from_utf8_lossy(value));
    }
    Ok(request)
}

fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| (b' '..=b'~').contains(byte))
}

/// Refuses a target that `Url` would rewrite. The host is a placeholder that is never sent.
fn build_url(target: &[u8]) -> io::Result<Url> {
    let target = String::from_utf8_lossy(target);
    let text = format!("http://mews.invalid{target}");
    let is_exact = |url: &Url| url.as_str() == text && url.fragment().is_none();
    let url = Url::parse(&text).ok().filter(|url| is_exact(url) && target.starts_with("/v2/"));
    url.ok_or_else(|| {
        let reason = format!("{target:?} is not an encoded path below /v2/");
        io::Error::new(io::ErrorKind::InvalidInput, reason)
    })
}

/// Reads until the head is complete, invalid, truncated, or too long for `async-h1`.
async fn receive_head(stream: &mut Box<dyn Stream>) -> io::Result<Vec<u8>> {
    let mut received = vec![0; HEAD_LEN_MAX];
    let mut len = 0;
    while len < HEAD_LEN_MAX && matches!(parse_head(&received[..len], false), Ok(None)) {
        match stream.read(&mut received[len..]).await? {
            0 => break,
            read => len += read,
        }
    }
    received.truncate(len);
    Ok(received)
}

/// The head, if `async-h1` reads this response correctly. Otherwise [`HttpClient`] must read it.
///
/// That includes all chunked bodies: `async-h1` refuses chunk extensions, hangs if the last line
/// arrives in two pieces, and does not notice if that line is missing.
fn parse_plain_head(received: &[u8], body_max: usize) -> Option<ParsedHead> {
    let (len, head) = parse_head(received, true).ok()??;
    let text = &received[..len];
    let is_plain_text =
        text.is_ascii() && text.starts_with(b"HTTP/1.1 ") && text.ends_with(b"\r\n\r\n");
    let has_body = head.status >= 200 && !matches!(head.status, 204 | 304);
    let lengths = head.headers.iter().filter(|(name, _)| name == "content-length");
    let is_plain = is_plain_text
        && has_body
        && StatusCode::try_from(head.status).is_ok()
        && head.headers.len() <= HEADERS_MAX
        && lengths.count() == 1
        && matches!(head.framing, Some(Framing::Length(len)) if len <= body_max as u64);
    is_plain.then_some(head)
}

async fn decode_response(
    received: Vec<u8>,
    stream: Box<dyn Stream>,
    head: ParsedHead,
) -> io::Result<HttpResponse> {
    let mut response =
        decode(Cursor::new(received).chain(stream)).await.map_err(io::Error::other)?;
    let expected_len = response.len();
    let mut body = Vec::new();
    response.read_to_end(&mut body).await?;
    if expected_len != Some(body.len()) {
        return Err(truncation_error());
    }
    let status = response.status().into();
    // Not the fields of `response`, which include an invented date and type.
    Ok(HttpResponse { status, headers: head.headers, len: body.len() as u64, body })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{
        ServerUrl,
        tests::{response_with_body, start_server},
        uri_encode,
    };

    const BODY_MAX: usize = 1 << 20;
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

    fn build_head(target: &str) -> RequestHead {
        ServerUrl::parse("Nas:80").unwrap().build_head("GET", target.to_owned(), Some(0))
    }

    /// Returns the result, and the request that the server has received.
    fn exchange(head: &RequestHead, answer: &str) -> (io::Result<HttpResponse>, String) {
        let (addr, server) = start_server(vec![vec![answer.to_owned().leak()]]);
        let endpoint = Endpoint::new(&[addr], None);
        let result = smol::block_on(async {
            send_admin_call(&endpoint, endpoint.connect().await?, head, b"", BODY_MAX).await
        });
        (result, server.join().unwrap().concat())
    }

    fn receive(answer: &str) -> io::Result<HttpResponse> {
        exchange(&build_head("/v2/ListKeys"), answer).0
    }

    #[test]
    fn request_keeps_its_host_and_query() {
        let text = String::from_iter('\0'..='\u{ff}') + "/../";
        let target = format!("/v2/GetKeyInfo?search={}", uri_encode(&text, false));
        let (_, request) = exchange(&build_head(&target), response_with_body(""));
        let expected =
            format!("GET {target} HTTP/1.1\r\nhost: Nas:80\r\ncontent-length: 0\r\n\r\n");
        assert_eq!(request, expected);
    }

    #[test]
    fn request_keeps_its_body_and_type() {
        let mut head = build_head("/v2/CreateKey");
        head.method = "POST".to_owned();
        head.headers.push(("content-type".to_owned(), "application/json".into()));
        let mut encoder = Encoder::new(build_request(&head, "\"é\"".as_bytes()).unwrap());
        let mut request = String::new();
        smol::block_on(encoder.read_to_string(&mut request)).unwrap();
        let expected = "POST /v2/CreateKey HTTP/1.1\r\nhost: Nas:80\r\ncontent-length: 4\r\n\
                        content-type: application/json\r\n\r\n\"é\"";
        assert_eq!(request, expected);
    }

    #[test]
    fn other_paths_and_rewritten_targets_are_refused() {
        for target in ["/backup/a", "/s3/a", "/v2/a/../b", "/v2/a?b c", "/v2/a\r\n", "/v2/a#b"] {
            assert!(build_url(target.as_bytes()).is_err(), "{target}");
        }
    }

    #[test]
    fn header_fields_must_be_printable_ascii() {
        let refuse = |name: &str, value: &'static str| {
            let mut head = build_head("/v2/ListKeys");
            head.headers.push((name.to_owned(), value.into()));
            build_request(&head, b"").unwrap_err().to_string()
        };
        for value in ["é", "a\r\nb: c", "a\n", "\0", "\x7f"] {
            let reason = refuse("authorization", value);
            assert_eq!(reason, "the token may contain only printable ASCII characters");
            assert!(refuse("prefer", value).starts_with("the header \"prefer\" may"));
            assert!(refuse(value, "a").starts_with("the header"));
        }
    }

    #[test]
    fn plain_responses_are_decoded_by_async_h1() {
        let answer = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\n\r\n{}";
        assert!(parse_plain_head(answer.as_bytes(), BODY_MAX).is_some());
        let response = receive(answer).unwrap();
        assert_eq!(response.status, 503);
        assert_eq!(response.headers, [("content-length".to_owned(), "2".to_owned())]);
        assert_eq!(response.body, b"{}");
    }

    #[test]
    fn unusual_responses_are_read() {
        let with_field = |field: &str| format!("HTTP/1.1 200 OK\r\n{field}\r\n");
        let starts = [
            (200, with_field("server: é")),
            (200, with_field("content-length: 2")),
            (200, with_field(&["a: b"; 200].join("\r\n"))),
            (200, "HTTP/1.0 200 OK\r\n".to_owned()),
            (200, "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n".to_owned()),
            (520, "HTTP/1.1 520 Unknown\r\n".to_owned()),
        ];
        // Heads of 8191, 8192 and more bytes.
        let long = [8148, 8149, 20_000].map(|len| format!("a: {}", "b".repeat(len)));
        for (status, start) in starts.into_iter().chain(long.map(|it| (200, with_field(&it)))) {
            let response = receive(&format!("{start}content-length: 2\r\n\r\n{{}}")).unwrap();
            assert_eq!(response.status, status, "{start}");
            assert_eq!(response.body, b"{}", "{start}");
        }
        let chunked = receive(&format!("{CHUNKED}2;a=b\r\n{{}}\r\n0\r\na: b\r\n\r\n"));
        assert_eq!(chunked.unwrap().body, b"{}");
        assert_eq!(receive("HTTP/1.1 204 No Content\r\n\r\n").unwrap().status, 204);
    }

    #[test]
    fn truncated_responses_fail() {
        let chunked = format!("{CHUNKED}2\r\n{{}}\r\n0\r\n\r\n");
        for answer in [response_with_body("{}"), &chunked] {
            for len in 0..answer.len() {
                let error = receive(&answer[..len]).unwrap_err();
                assert_eq!(error.to_string(), "missing or truncated response", "{len}");
            }
        }
    }

    #[test]
    fn responses_need_a_length_within_the_limit() {
        let reason = |answer| receive(answer).unwrap_err().to_string();
        assert!(reason("HTTP/1.1 200 OK\r\n\r\n{}").contains("neither content-length nor"));
        let of_len = |len| response_with_body(&"x".repeat(len));
        assert_eq!(receive(of_len(BODY_MAX)).unwrap().body.len(), BODY_MAX);
        assert_eq!(reason(of_len(BODY_MAX + 1)), "the response is larger than the limit of 1 MiB");
    }
}
