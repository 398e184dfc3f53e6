//! A writer: puts, deletes, copies and multipart uploads, one after the other, until the daemon is
//! dead.

use std::{sync::atomic::Ordering, time::Duration};

use super::{
    WriteCounts,
    model::{Content, KeyModel, SeededBytes, XorShift},
};
use crate::{
    daemon::{BUCKET, Daemon},
    signed::SignedSession,
    wire::Response,
};

/// Longer than any answer takes, even on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// Writes until the daemon no longer answers.
pub(super) fn write_until_killed(
    daemon: &Daemon,
    keys: &mut [KeyModel],
    mut random: XorShift,
    counts: &WriteCounts,
) {
    let Some(mut client) = SignedSession::open(daemon).map(WriterSession) else { return };
    loop {
        let (content, acknowledged, at) = match random.range(0, 100) {
            0..15 => delete_object(&mut client, keys, &mut random),
            15..30 => copy_object(&mut client, keys, &mut random),
            30..40 => upload_multipart(&mut client, keys, &mut random),
            _ => put_object(&mut client, keys, &mut random),
        };
        keys[at].record_write(content, acknowledged);
        let count = if acknowledged { &counts.acknowledged } else { &counts.unanswered };
        count.fetch_add(1, Ordering::Relaxed);
        if !acknowledged {
            return;
        }
    }
}

/// The new content of a key, whether the write was acknowledged, and the index of the key.
type WriteOutcome = (Content, bool, usize);

fn pick_key(keys: &[KeyModel], random: &mut XorShift) -> usize {
    usize::try_from(random.range(0, keys.len() as u64)).expect("an index")
}

/// Stored in a row, in one block, or in several.
fn random_blob(random: &mut XorShift) -> SeededBytes {
    let len = match random.range(0, 10) {
        0..6 => random.range(0, 8 << 10),
        6..9 => random.range(8 << 10, 300 << 10),
        _ => random.range(1 << 20, 5 << 19),
    };
    SeededBytes { seed: random.next(), len: usize::try_from(len).expect("a few MiB") }
}

fn put_object(
    client: &mut WriterSession<'_>,
    keys: &[KeyModel],
    random: &mut XorShift,
) -> WriteOutcome {
    let at = pick_key(keys, random);
    let blob = random_blob(random);
    let response = client.send("PUT", &keys[at].name, &[], &blob.bytes());
    (Some(blob), expect_status(response, 200).is_some(), at)
}

fn delete_object(
    client: &mut WriterSession<'_>,
    keys: &[KeyModel],
    random: &mut XorShift,
) -> WriteOutcome {
    let at = pick_key(keys, random);
    let response = client.send("DELETE", &keys[at].name, &[], b"");
    (None, expect_status(response, 204).is_some(), at)
}

/// Copies an existing key, or puts one if there is none.
fn copy_object(
    client: &mut WriterSession<'_>,
    keys: &[KeyModel],
    random: &mut XorShift,
) -> WriteOutcome {
    let at = pick_key(keys, random);
    let from = pick_key(keys, random);
    let known =
        keys[from].acknowledged.filter(|_| keys[from].unacknowledged.is_empty() && from != at);
    let Some(blob) = known else { return put_object(client, keys, random) };
    let source = format!("{BUCKET}/{}", keys[from].name);
    let response = client.send("PUT", &keys[at].name, &[("x-amz-copy-source", &source)], b"");
    (Some(blob), expect_status(response, 200).is_some(), at)
}

/// Uploads a single part, because all but the last must have 5 MiB.
fn upload_multipart(
    client: &mut WriterSession<'_>,
    keys: &[KeyModel],
    random: &mut XorShift,
) -> WriteOutcome {
    let at = pick_key(keys, random);
    let blob = random_blob(random);
    let name = &keys[at].name;
    // Nothing changes before the completion.
    let unchanged = (keys[at].acknowledged, false, at);
    let response = client.send("POST", &format!("{name}?uploads="), &[], b"");
    let Some(response) = expect_status(response, 200) else { return unchanged };
    let text = String::from_utf8_lossy(&response.body).into_owned();
    let id = text.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next());
    let id = id.expect("an upload has an id").to_owned();
    let target = format!("{name}?partNumber=1&uploadId={id}");
    let Some(part) = expect_status(client.send("PUT", &target, &[], &blob.bytes()), 200) else {
        return unchanged;
    };
    let etag = part.header("etag").expect("a part has an entity tag");
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></\
         CompleteMultipartUpload>"
    );
    let response = client.send("POST", &format!("{name}?uploadId={id}"), &[], list.as_bytes());
    (Some(blob), expect_status(response, 200).is_some(), at)
}

/// The response, if there was one. Any other status is a failure, because nothing disturbs the
/// writer.
fn expect_status(response: Option<Response>, status: u16) -> Option<Response> {
    let response = response?;
    assert_eq!(response.status, status, "{}", String::from_utf8_lossy(&response.body));
    Some(response)
}

struct WriterSession<'a>(SignedSession<'a>);

impl WriterSession<'_> {
    /// Sends a request. `None` if the daemon dies before the end of the answer.
    fn send(
        &mut self,
        method: &str,
        key: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Option<Response> {
        self.0.send(method, key, headers, body, RESPONSE_TIMEOUT)
    }
}
