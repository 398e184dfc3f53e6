//! Early answers to long copies and completions: `200`, the XML declaration, white space, and at
//! last the result.
//!
//! A handler offers the head, because it knows when its checks have passed. The server of the port
//! sends it, and keeps the client waiting until the handler has ended.
//!
//! A failure after the head breaks the connection. AWS sends an `<Error>` document instead, but
//! some clients take any complete `200` for a success, and then delete the source of a rename.

use std::time::Duration;

use bytes::Bytes;
use mews_cluster::{
    effect::{ClientGone, ResponseBody},
    flow::{BoxFuture, Either, Window, either},
    task::{Cx, Reason},
};
use mews_domain::{
    data::Target,
    object::row::{self, WriteAttempt},
};
use mews_http::ResponseHead;
use mews_store::table::object::VersionSlot;

use crate::{
    call::{Body, Response, S3Call},
    cors::{self, CorsRequest},
    error::{Code, S3Error},
    serve::answer::add_common_headers,
    xml::DECLARATION,
};

/// Impatient clients wait ten seconds for a byte, so the first one leaves just before. Until then,
/// errors keep their status.
const SILENCE_MAX: Duration = Duration::from_secs(9);

/// Only work that has advanced within this time gets a head; a wait for a quorum ends with its
/// status. With steady steps of up to ten seconds, the head still leaves within ten seconds.
const ADVANCE_AGE_MAX: Duration = Duration::from_secs(4);

/// When the current version is read: a busy line may need seconds for that, and must not delay the
/// head.
const READ_STAMP_AFTER: Duration = Duration::from_secs(5);

const WHITE_SPACE_INTERVAL: Duration = Duration::from_secs(4);

/// The fields of an early head that the rest of the work can contradict.
const PROMISED_HEADERS: [&str; 2] = ["x-amz-version-id", "x-amz-copy-source-version-id"];

/// Precedes the code and the message of a late failure. Caddy 2.6 ends a broken response as if it
/// were complete. So this comment is never closed, which every XML parser refuses. The crate
/// object_store parses nothing, but looks for the first word.
const FAILURE_PREFIX: &str = "<!-- InternalError after the status 200. ";

/// A handler's part of the early answer, for all attempts of its request.
#[derive(Default)]
pub(crate) struct EarlyAnswer {
    is_offered: bool,
    version: Option<WriteAttempt>,
}

/// The contents of an early head.
pub(crate) struct EarlyHead<'a> {
    pub(crate) call: &'a S3Call,
    /// The header fields that are known already.
    pub(crate) known: Response,
    /// The object that gets a new version, unless the write has a condition. Such a write takes its
    /// ID from the version that it finds at its end.
    pub(crate) target: Option<&'a Target>,
}

impl EarlyAnswer {
    /// Runs the part of a request that moves data, and offers the head if that takes long and
    /// [advances](Cx::record_advance). Call it only after the checks of permissions and
    /// preconditions.
    pub(crate) async fn run_long_work<T>(
        &mut self,
        cx: &Cx,
        head: EarlyHead<'_>,
        mut work: BoxFuture<'_, Result<T, S3Error>>,
    ) -> Result<T, S3Error> {
        let result = match either(&mut work, Box::pin(self.offer_head(cx, head))).await {
            Either::Left(result) => result,
            Either::Right(()) => work.await,
        };
        result.map_err(|error| {
            // See `BlockSlices::until_disconnect`.
            let is_abandoned = error.code == Code::ServiceUnavailable && cx.is_client_gone();
            if is_abandoned { ClientGone.into() } else { error }
        })
    }

    /// The version that the head has promised. Only one write may use it. It is dated now, because
    /// a returning node would take a version with an early date for one that the others have seen.
    pub(crate) fn take_version(&mut self, cx: &Cx) -> Option<WriteAttempt> {
        self.version.take().map(|version| version.date_now(cx))
    }

    async fn offer_head(&mut self, cx: &Cx, EarlyHead { call, known, target }: EarlyHead<'_>) {
        if self.is_offered || call.request.head.has_http_1_0_hop() {
            return;
        }
        let sleep_until =
            |age: Duration| cx.sleep(age.saturating_sub(cx.age()), Reason("a request may be long"));
        let mut seen = None;
        if let Some(target) = target.filter(|target| target.slot == Some(VersionSlot::Id)) {
            sleep_until(READ_STAMP_AFTER).await;
            // The work may outlast an outage, and succeed.
            let log = |error: &_| log::warn!("cannot promise a version ID: {}", error);
            seen = row::read_stamp(cx, target).await.map_err(S3Error::from).inspect_err(log).ok();
        }
        sleep_until(SILENCE_MAX).await;
        cx.wait_for_advance(ADVANCE_AGE_MAX).await;
        self.is_offered = true;
        self.version = seen.map(|seen| WriteAttempt::next(cx, None, seen));
        let version = self.version.map(|it| ("x-amz-version-id", it.version.to_string()));
        let rules = &call.bucket().row.cors.value;
        let cors = CorsRequest::parse(&call.request.head);
        let response = known
            .headers(version.as_slice())
            .headers(&cors::response_headers(rules, cors.as_ref()))
            .header("content-type", "application/xml")
            // nginx would hold the white space back.
            .header("x-accel-buffering", "no");
        cx.offer_early_head(response.head);
    }
}

/// The result of a request.
pub struct Handled {
    pub result: Result<Response, S3Error>,
    pub answer: AnswerState,
}

/// How far the response to a handled request is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerState {
    /// The caller must send the response.
    Unsent,
    /// An early answer has ended with the result.
    Complete,
    /// An early answer has no end, because the request has failed or its client has gone. The host
    /// breaks the connection.
    Broken,
}

/// Runs a request. If its handler offers an early head, sends that with the port's changes, then
/// white space, and the end of the response.
pub async fn run_with_keep_alive(
    cx: &Cx,
    mut request: BoxFuture<'_, Result<Response, S3Error>>,
    adapt_head: fn(ResponseHead) -> ResponseHead,
) -> Handled {
    match either(&mut request, cx.wait_for_early_head()).await {
        Either::Left(result) => Handled { result, answer: AnswerState::Unsent },
        Either::Right(head) => {
            let result = Box::pin(answer_early(cx, adapt_head(head), request)).await;
            let answer = Box::pin(send_result(cx, &result)).await.unwrap_or(AnswerState::Broken);
            Handled { result, answer }
        }
    }
}

async fn answer_early(
    cx: &Cx,
    head: ResponseHead,
    request: BoxFuture<'_, Result<Response, S3Error>>,
) -> Result<Response, S3Error> {
    let mut promised = head.headers.clone();
    promised.retain(|(name, _)| PROMISED_HEADERS.contains(&&**name));
    let id = cx.request_id().to_text();
    cx.respond(add_common_headers(cx, &id, head), ResponseBody::Unsized);
    let response = send_white_space_during(cx, request).await?;
    if promised.iter().all(|field| response.head.headers.contains(field)) {
        return Ok(response);
    }
    let message = "A concurrent request has changed the versions that this response has announced. \
         Please try again.";
    Err(S3Error::new(Code::SlowDown, message))
}

/// Never drops the request: it notices a disconnect itself, and cleans up.
async fn send_white_space_during<F: Future>(cx: &Cx, request: F) -> F::Output {
    let mut window = Window::new(1);
    window.push(request);
    let mut piece = DECLARATION;
    while window.run_during(cx.send(Bytes::from_static(piece.as_bytes()))).await.is_ok() {
        let pause = cx.sleep(WHITE_SPACE_INTERVAL, Reason("the next white space"));
        if let Either::Left(Some(output)) = either(window.next(), pause).await {
            return output;
        }
        piece = " ";
    }
    window.next().await.expect("the request is still in the window")
}

async fn send_result(
    cx: &Cx,
    result: &Result<Response, S3Error>,
) -> Result<AnswerState, ClientGone> {
    match result {
        Ok(response) => {
            let Body::Full(document) = &response.body else {
                unreachable!("copies and completions have a document")
            };
            let root = document.trim_prefix(DECLARATION.as_bytes());
            cx.send(document.slice_ref(root)).await?;
            cx.send(Bytes::new()).await?;
            Ok(AnswerState::Complete)
        }
        Err(error) => {
            // No message may close the comment.
            let cause = error.to_string().replace('>', "");
            cx.send(Bytes::from(format!("{FAILURE_PREFIX}{cause}"))).await?;
            Ok(AnswerState::Broken)
        }
    }
}

/// A failure after an early head, as it would have been answered before the head.
#[derive(Debug)]
pub struct LateFailure {
    pub status: u16,
    /// An `<Error>` document.
    pub document: Vec<u8>,
}

/// For clients: the failure in the body of a `200` to a copy or a completion. AWS sends an
/// `<Error>` document. A body without a root element has broken off, also if a proxy has ended it
/// properly.
pub fn find_late_failure(body: &[u8]) -> Option<LateFailure> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start();
    let has_declaration = text.starts_with("<?xml");
    let root = if has_declaration { text.split_once("?>")?.1.trim_start() } else { text };
    if root.starts_with("<Error>") || root.starts_with("<Error ") {
        let name = root.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
        let status = parse_code(name.unwrap_or_default()).status();
        return Some(LateFailure { status, document: body.to_vec() });
    }
    let cause = root.strip_prefix(FAILURE_PREFIX).and_then(|cause| cause.split_once(": "));
    let is_cut = root.is_empty() || (root.starts_with("<!") && !root.contains('>'));
    let error = match cause {
        Some((name, message)) => S3Error::new(parse_code(name), message.to_owned()),
        None if has_declaration && is_cut => {
            S3Error::new(Code::ServiceUnavailable, "The response broke off. Please try again.")
        }
        None => return None,
    };
    Some(LateFailure { status: error.code.status(), document: error.to_xml("", "", "").to_vec() })
}

fn parse_code(name: &str) -> Code {
    Code::ALL.iter().copied().find(|code| code.name() == name).unwrap_or(Code::InternalError)
}
