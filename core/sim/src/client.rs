//! Simulated clients: their signed requests, and the interpretation of the answers.
//!
//! Every object records the requests that created it. Its origin, the request that uploaded the bytes, puts its number
//! into the metadata, which copies inherit. A copy puts its number into the redirect location, which is not inherited.

use bytes::Bytes;
use mews_core::{
    checksum::Algorithm,
    daemon::identity::KeyPair,
    http::RequestHead,
    s3::{
        digest,
        sign::{Payload, Signer},
    },
    seed::Seed,
    time::Timestamp,
};

use crate::{counter, host::Sent};

/// The bucket of all requests.
pub const BUCKET: &str = "bucket";

/// The bytes of an object, identified by a number. They are generated again when needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    pub number: u64,
    pub len: usize,
}

impl Content {
    /// The bytes. Contents with odd numbers compress well.
    pub fn bytes(self) -> Vec<u8> {
        let mut bytes = vec![0; self.len];
        let random = if self.number % 2 == 1 { self.len / 8 } else { self.len };
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.number.to_le_bytes());
        hasher.finalize_xof().fill(&mut bytes[..random]);
        bytes
    }
}

/// A part of a content's bytes: the offset and the length.
#[derive(Clone, Copy, Debug)]
pub struct Slice {
    pub content: Content,
    pub from: usize,
    pub len: usize,
}

impl Slice {
    pub fn whole(content: Content) -> Self {
        Self { content, from: 0, len: content.len }
    }
}

/// The concatenated bytes of these slices.
pub fn bytes(slices: &[Slice]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for Slice { content, from, len } in slices {
        bytes.extend_from_slice(&content.bytes()[*from..from + len]);
    }
    bytes
}

/// The range between two offsets of these slices, as slices.
pub fn cut(slices: &[Slice], first: usize, end: usize) -> Vec<Slice> {
    let mut at = 0;
    let mut cut = Vec::new();
    for slice in slices {
        let (from, until) = (first.max(at), end.min(at + slice.len));
        if from < until {
            cut.push(Slice { from: slice.from + from - at, len: until - from, ..*slice });
        }
        at += slice.len;
    }
    cut
}

pub fn len(slices: &[Slice]) -> usize {
    slices.iter().map(|slice| slice.len).sum()
}

/// Metadata with the number of the request that uploaded an object's bytes.
pub const BYTES: &str = "x-amz-meta-request";

/// The header with the number of the copy that wrote an object, after a slash.
pub const COPY: &str = "x-amz-website-redirect-location";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    Put(String, Content),
    /// PutObject with `If-None-Match: *`.
    PutNew(String, Content),
    /// PutObject with a tag: the number of its content.
    PutTagged(String, Content),
    /// PutObjectTagging with this number.
    Tag(String, u64),
    /// DeleteObjectTagging.
    Untag(String),
    /// GetObjectTagging.
    Tags(String),
    /// PutBucketVersioning.
    Enable,
    /// GetObject of a version: key and id.
    Version(String, String),
    /// DeleteObject of a version.
    DeleteVersion(String, String),
    /// PutObjectLockConfiguration.
    EnableLock,
    /// PutBucketNotificationConfiguration.
    Report,
    /// Sets a subresource of the bucket to this document.
    Configure(&'static str, &'static str),
    /// PutObject of one byte with a checksum, as a default retention demands.
    PutChecked(String),
    /// PutObjectLegalHold of a version: key, id, and whether to set or release the hold.
    Hold(String, String, bool),
    /// Conditional PutObject that increments the counter if it still has this value.
    Increment(u64),
    ReadCounter,
    /// ListObjectVersions of the whole bucket.
    Versions,
    Get(String),
    Head(String),
    Delete(String),
    /// GetObject of a range: the first and the last byte.
    Range(String, usize, usize),
    DeleteAll(Vec<String>),
    /// CopyObject: from, to.
    Copy(String, String),
    /// One page of ListObjectsV2: the key to start after, the number of entries, and the delimiter.
    Page(String, usize, String),
    /// ListObjectsV2 of the whole bucket: the page size, and the continuation token.
    List(usize, Option<String>),
    Create(String),
    /// UploadPart: key, upload, number, bytes.
    Part(String, String, u16, Content),
    /// UploadPartCopy: key, upload, number, source, and the first and last byte of its range.
    PartCopy(String, String, u16, String, Option<(usize, usize)>),
    /// CompleteMultipartUpload: key, upload, entity tags of the parts from 1 on.
    Complete(String, String, Vec<String>),
    Abort(String, String),
    /// ListMultipartUploads of the whole bucket.
    Uploads,
    /// PutObject with the concatenation of these contents.
    Join(String, Vec<Content>),
    CreateBucket(String),
    DeleteBucket(String),
    /// A request to another bucket.
    In(String, Box<ClientRequest>),
}

impl ClientRequest {
    /// PutBucketVersioning that suspends it.
    pub const SUSPEND: Self = Self::Configure(
        "versioning",
        "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>",
    );

    pub fn is_write(&self) -> bool {
        !["GET", "HEAD"].contains(&wording(BUCKET, self).0)
    }
}

pub struct Client {
    signer: Signer,
    seed: Seed,
}

impl Client {
    pub fn new(key: &KeyPair, seed: Seed) -> Self {
        Self { signer: Signer::new(&key.id, &key.secret, "mews"), seed }
    }

    /// The request with this number, signed at `now`.
    pub fn request(&mut self, number: u64, ask: &ClientRequest, now: Timestamp) -> Sent {
        let (method, target, body) = wording(BUCKET, ask);
        let mut headers = vec![
            ("host".to_owned(), Bytes::from_static(b"s3.example")),
            ("content-length".to_owned(), body.len().to_string().into()),
        ];
        headers.extend(
            fields(number, ask, &body)
                .into_iter()
                .map(|(name, value)| (name.to_owned(), Bytes::from(value))),
        );
        let mut head = RequestHead {
            method: method.to_owned(),
            target: target.into_bytes(),
            headers,
            body_len: Some(body.len() as u64),
            peer: "client".to_owned(),
            is_secure: false,
        };
        let signed = self.seed.below(2) == 0;
        let payload = if signed { Payload::Signed(&body) } else { Payload::Unsigned };
        self.signer.sign(&mut head, payload, now).expect("our targets can be read");
        Sent { head, pieces: self.cut(body.into()), broken: false }
    }

    /// Splits a body into pieces, as a network might deliver it.
    fn cut(&mut self, mut body: Bytes) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        while !body.is_empty() {
            let most = (body.len() as u64).min(64 << 10);
            let len = 1 + usize::try_from(self.seed.below(most)).unwrap_or(0);
            pieces.push(body.split_to(len));
        }
        pieces
    }
}

/// The header fields of a request, without those that every request has.
fn fields(number: u64, ask: &ClientRequest, body: &[u8]) -> Vec<(&'static str, String)> {
    let source = |from: &str| ("x-amz-copy-source", format!("/{BUCKET}/{from}"));
    let range = |(first, last): (usize, usize)| format!("bytes={first}-{last}");
    match ask {
        ClientRequest::Put(..) | ClientRequest::Create(_) | ClientRequest::Join(..) => {
            vec![(BYTES, number.to_string())]
        }
        ClientRequest::PutNew(..) => {
            vec![(BYTES, number.to_string()), ("if-none-match", "*".to_owned())]
        }
        ClientRequest::Increment(0) => vec![("if-none-match", "*".to_owned())],
        ClientRequest::Increment(number) => {
            vec![("if-match", hex::encode(digest::md5(&counter::bytes(*number))))]
        }
        ClientRequest::PutTagged(_, content) => {
            vec![(BYTES, number.to_string()), ("x-amz-tagging", format!("n={}", content.number))]
        }
        ClientRequest::Copy(from, _) => vec![source(from), (COPY, format!("/{number}"))],
        ClientRequest::PartCopy(_, _, _, from, part) => {
            let range = part.map(|part| ("x-amz-copy-source-range", range(part)));
            [source(from)].into_iter().chain(range).collect()
        }
        ClientRequest::Range(_, first, last) => vec![("range", range((*first, *last)))],
        ClientRequest::DeleteAll(_)
        | ClientRequest::Tag(..)
        | ClientRequest::EnableLock
        | ClientRequest::Configure(..)
        | ClientRequest::PutChecked(_)
        | ClientRequest::Hold(..) => {
            let checksum = digest::checksum(Algorithm::Crc32, body);
            vec![("x-amz-checksum-crc32", checksum.text(None))]
        }
        ClientRequest::Get(_)
        | ClientRequest::Head(_)
        | ClientRequest::Delete(_)
        | ClientRequest::Untag(_)
        | ClientRequest::Tags(_)
        | ClientRequest::Enable
        | ClientRequest::Report
        | ClientRequest::Version(..)
        | ClientRequest::DeleteVersion(..)
        | ClientRequest::Versions
        | ClientRequest::ReadCounter
        | ClientRequest::List(..)
        | ClientRequest::Page(..)
        | ClientRequest::Part(..)
        | ClientRequest::Complete(..)
        | ClientRequest::Abort(..)
        | ClientRequest::Uploads
        | ClientRequest::CreateBucket(_)
        | ClientRequest::DeleteBucket(_) => Vec::new(),
        ClientRequest::In(_, inside) => fields(number, inside, body),
    }
}

/// The method, target and body of a request.
fn wording(bucket: &str, ask: &ClientRequest) -> (&'static str, String, Vec<u8>) {
    let at = |key: &str| format!("/{bucket}/{key}");
    match ask {
        ClientRequest::Put(key, content)
        | ClientRequest::PutNew(key, content)
        | ClientRequest::PutTagged(key, content) => ("PUT", at(key), content.bytes()),
        ClientRequest::Tag(key, number) => {
            let tag = format!("<Tag><Key>n</Key><Value>{number}</Value></Tag>");
            let document = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
            ("PUT", format!("{}?tagging=", at(key)), document.into_bytes())
        }
        ClientRequest::Enable => {
            let status = "<Status>Enabled</Status>";
            let document = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
            ("PUT", format!("/{bucket}?versioning="), document.into_bytes())
        }
        ClientRequest::Report => {
            let events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"];
            let events = events.map(|event| format!("<Event>{event}</Event>")).concat();
            let queue = "<Queue>arn:mews:webhook:::sim</Queue>";
            let rule = format!("<QueueConfiguration>{queue}{events}</QueueConfiguration>");
            let document = format!("<NotificationConfiguration>{rule}</NotificationConfiguration>");
            ("PUT", format!("/{bucket}?notification="), document.into_bytes())
        }
        ClientRequest::Version(key, id) => {
            ("GET", format!("{}?versionId={id}", at(key)), Vec::new())
        }
        ClientRequest::DeleteVersion(key, id) => {
            ("DELETE", format!("{}?versionId={id}", at(key)), Vec::new())
        }
        ClientRequest::EnableLock => {
            let enabled = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>";
            let document = format!("<ObjectLockConfiguration>{enabled}</ObjectLockConfiguration>");
            ("PUT", format!("/{bucket}?object-lock="), document.into_bytes())
        }
        ClientRequest::Configure(name, document) => {
            ("PUT", format!("/{bucket}?{name}="), document.as_bytes().to_vec())
        }
        ClientRequest::PutChecked(key) => ("PUT", at(key), b"x".to_vec()),
        ClientRequest::Hold(key, id, begins) => {
            let status = if *begins { "ON" } else { "OFF" };
            let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
            ("PUT", format!("{}?legal-hold=&versionId={id}", at(key)), document.into_bytes())
        }
        ClientRequest::Increment(number) => ("PUT", at(counter::KEY), counter::bytes(number + 1)),
        ClientRequest::ReadCounter => ("GET", at(counter::KEY), Vec::new()),
        ClientRequest::Versions => ("GET", format!("/{bucket}?versions="), Vec::new()),
        ClientRequest::Untag(key) => ("DELETE", format!("{}?tagging=", at(key)), Vec::new()),
        ClientRequest::Tags(key) => ("GET", format!("{}?tagging=", at(key)), Vec::new()),
        ClientRequest::Get(key) | ClientRequest::Range(key, ..) => ("GET", at(key), Vec::new()),
        ClientRequest::Head(key) => ("HEAD", at(key), Vec::new()),
        ClientRequest::Delete(key) => ("DELETE", at(key), Vec::new()),
        ClientRequest::DeleteAll(keys) => {
            let keys = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
            let document = format!("<Delete>{}</Delete>", keys.collect::<String>());
            ("POST", format!("/{bucket}?delete="), document.into_bytes())
        }
        ClientRequest::Copy(_, to) => ("PUT", at(to), Vec::new()),
        ClientRequest::Page(after, max, delimiter) => {
            let query =
                format!("list-type=2&max-keys={max}&start-after={after}&delimiter={delimiter}");
            ("GET", format!("/{bucket}?{query}"), Vec::new())
        }
        ClientRequest::List(max, token) => {
            let token = token.iter().map(|token| format!("&continuation-token={token}"));
            let token: String = token.collect();
            ("GET", format!("/{bucket}?list-type=2&max-keys={max}{token}"), Vec::new())
        }
        ClientRequest::Create(key) => ("POST", format!("{}?uploads=", at(key)), Vec::new()),
        ClientRequest::Part(key, upload, number, content) => {
            let target = format!("{}?partNumber={number}&uploadId={upload}", at(key));
            ("PUT", target, content.bytes())
        }
        ClientRequest::PartCopy(key, upload, number, ..) => {
            let target = format!("{}?partNumber={number}&uploadId={upload}", at(key));
            ("PUT", target, Vec::new())
        }
        ClientRequest::Complete(key, upload, etags) => {
            let parts = etags.iter().zip(1..).map(|(etag, number)| {
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            });
            let parts: String = parts.collect();
            let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
            ("POST", format!("{}?uploadId={upload}", at(key)), document.into_bytes())
        }
        ClientRequest::Abort(key, upload) => {
            ("DELETE", format!("{}?uploadId={upload}", at(key)), Vec::new())
        }
        ClientRequest::Uploads => ("GET", format!("/{bucket}?uploads="), Vec::new()),
        ClientRequest::Join(key, contents) => {
            ("PUT", at(key), contents.iter().flat_map(|content| content.bytes()).collect())
        }
        ClientRequest::CreateBucket(name) => ("PUT", format!("/{name}"), Vec::new()),
        ClientRequest::DeleteBucket(name) => ("DELETE", format!("/{name}"), Vec::new()),
        ClientRequest::In(name, inside) => wording(name, inside),
    }
}

/// The texts between `<tag>` and `</tag>`, in order. Sufficient for documents without escapes.
pub fn texts<'a>(document: &'a str, tag: &str) -> Vec<&'a str> {
    let (open, close) = (format!("<{tag}>"), format!("</{tag}>"));
    let pieces = document.split(&open).skip(1);
    pieces.filter_map(|piece| piece.split(&close).next()).collect()
}
