//! Early answers to long copies and completions, as on AWS: `200`, the XML declaration, white space, and at last the
//! result or an `<Error>` document.
//!
//! A handler offers the head, because it knows when its checks have passed. The server of the port sends it, and keeps
//! the client waiting until the handler has ended.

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

/// Impatient clients wait ten seconds for a byte, so the first one leaves just before. Until then, errors keep their status.
const SILENCE_MAX: Duration = Duration::from_secs(9);

/// When the current version is read: a busy line may need seconds for that, and must not delay the head.
const READ_STAMP_AFTER: Duration = Duration::from_secs(5);

const WHITE_SPACE_INTERVAL: Duration = Duration::from_secs(4);

/// The fields of an early head that the rest of the work can contradict.
const PROMISED_HEADERS: [&str; 2] = ["x-amz-version-id", "x-amz-copy-source-version-id"];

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
    /// The object that gets a new version, unless the write has a condition. Such a write takes its ID from the version
    /// that it finds at its end.
    pub(crate) target: Option<&'a Target>,
}

impl EarlyAnswer {
    /// Runs the part of a request that moves data, and offers the head if that takes long. Call it only after the checks
    /// of permissions and preconditions.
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

    /// The version that the head has promised. Only one write may use it.
    pub(crate) fn take_version(&mut self) -> Option<WriteAttempt> {
        self.version.take()
    }

    async fn offer_head(&mut self, cx: &Cx, EarlyHead { call, known, target }: EarlyHead<'_>) {
        if self.is_offered {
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
        self.is_offered = true;
        self.version = seen.map(|seen| WriteAttempt::next(cx, None, seen));
        let version = self.version.map(|it| ("x-amz-version-id", it.version.to_string()));
        let rules = &call.bucket().row.cors.value;
        let cors = CorsRequest::parse(&call.request.head)
            .and_then(|request| cors::allow_headers(rules, &request));
        let response = known
            .headers(version.as_slice())
            .headers(&cors.unwrap_or_default())
            .header("content-type", "application/xml")
            // nginx would hold the white space back.
            .header("x-accel-buffering", "no");
        cx.offer_early_head(response.head);
    }
}

/// The result of a request.
pub struct Handled {
    pub result: Result<Response, S3Error>,
    /// If so, [`send_document`] ends the response.
    pub is_head_sent: bool,
}

/// Runs a request. If its handler offers an early head, sends that with the port's changes, and then white space.
pub async fn run_with_keep_alive(
    cx: &Cx,
    mut request: BoxFuture<'_, Result<Response, S3Error>>,
    adapt_head: fn(ResponseHead) -> ResponseHead,
) -> Handled {
    match either(&mut request, cx.wait_for_early_head()).await {
        Either::Left(result) => Handled { result, is_head_sent: false },
        Either::Right(head) => {
            let result = Box::pin(answer_early(cx, adapt_head(head), request)).await;
            Handled { result, is_head_sent: true }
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

/// Ends an early answer with the document of the final response. Returns true if the client has gone.
pub async fn send_document(cx: &Cx, response: Response) -> bool {
    let Body::Full(document) = response.body else {
        unreachable!("copies, completions and their errors have a document")
    };
    let root = document.strip_prefix(DECLARATION.as_bytes()).unwrap_or(&document);
    cx.send(document.slice_ref(root)).await.is_err() || cx.send(Bytes::new()).await.is_err()
}

/// For clients: the status that belongs to the body of a `200`, if that is an `<Error>` document.
pub fn find_late_status(body: &[u8]) -> Option<u16> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start();
    let root = if text.starts_with("<?xml") { text.split_once("?>")?.1 } else { text };
    let error = root.trim_start().strip_prefix("<Error")?;
    let error = error.strip_prefix(['>', ' '])?;
    let name = error.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    let code = Code::ALL.iter().find(|code| Some(code.name()) == name);
    Some(code.unwrap_or(&Code::InternalError).status())
}
