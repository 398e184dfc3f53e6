//! Simulated clients: their signed requests, and the interpretation of the answers.
//!
//! Every object records the requests that created it. Its origin, the request that uploaded the
//! bytes, puts its number into the metadata, which copies inherit. A copy puts its number into the
//! redirect location, which is not inherited.

use bytes::Bytes;
use mews_core::{
    checksum::Algorithm,
    daemon::identity::KeyPair,
    domain::digest,
    http::RequestHead,
    s3::sign::{PayloadSigning, RequestSigner},
    seed::Seed,
    time::Timestamp,
};

use crate::{counter, host::SentRequest};

/// The bucket of all requests.
pub const BUCKET: &str = "bucket";

/// The bytes of an object, identified by a number. They are generated again when needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TestContent {
    pub number: u64,
    pub len: usize,
}

impl TestContent {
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
pub struct ContentSlice {
    pub content: TestContent,
    pub from: usize,
    pub len: usize,
}

impl ContentSlice {
    pub fn whole(content: TestContent) -> Self {
        Self { content, from: 0, len: content.len }
    }
}

/// The concatenated bytes of these slices.
pub fn concat_slices(slices: &[ContentSlice]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for ContentSlice { content, from, len } in slices {
        bytes.extend_from_slice(&content.bytes()[*from..from + len]);
    }
    bytes
}

/// The range between two offsets of these slices, as slices.
pub fn cut_slices(slices: &[ContentSlice], first: usize, end: usize) -> Vec<ContentSlice> {
    let mut at = 0;
    let mut cut = Vec::new();
    for slice in slices {
        let from = first.max(at);
        let until = end.min(at + slice.len);
        if from < until {
            cut.push(ContentSlice { from: slice.from + from - at, len: until - from, ..*slice });
        }
        at += slice.len;
    }
    cut
}

pub fn total_len(slices: &[ContentSlice]) -> usize {
    slices.iter().map(|slice| slice.len).sum()
}

/// Metadata with the number of the request that uploaded an object's bytes.
pub const ORIGIN_HEADER: &str = "x-amz-meta-request";

/// The header with the number of the copy that wrote an object, after a slash.
pub const COPY_HEADER: &str = "x-amz-website-redirect-location";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    Put(String, TestContent),
    /// PutObject with `If-None-Match: *`.
    PutIfAbsent(String, TestContent),
    /// PutObject with `If-Match`: key, content, and the content that it replaces.
    PutIfMatch(String, TestContent, TestContent),
    /// PutObject with a tag: the number of its content.
    PutTagged(String, TestContent),
    /// PutObjectTagging with this number.
    PutTags(String, u64),
    /// DeleteObjectTagging.
    DeleteTags(String),
    /// GetObjectTagging.
    GetTags(String),
    /// PutBucketVersioning.
    EnableVersioning,
    /// GetObject of a version: key and id.
    GetVersion(String, String),
    /// DeleteObject of a version.
    DeleteVersion(String, String),
    /// PutObjectLockConfiguration.
    EnableLock,
    /// PutBucketNotificationConfiguration.
    EnableEvents,
    /// Sets a subresource of the bucket to this document.
    Configure(&'static str, &'static str),
    /// PutObject of one byte with a checksum, as a default retention demands.
    PutWithChecksum(String),
    /// PutObjectLegalHold of a version: key, id, and whether to set or release the hold.
    SetLegalHold(String, String, bool),
    /// Conditional PutObject that increments the counter if it still has this value.
    Increment(u64),
    ReadCounter,
    /// ListObjectVersions of the whole bucket.
    ListVersions,
    Get(String),
    Head(String),
    /// HeadObject of the part with this number.
    HeadPart(String, u16),
    Delete(String),
    /// GetObject of a range: the first and the last byte.
    GetRange(String, usize, usize),
    DeleteObjects(Vec<String>),
    /// CopyObject: from, to.
    Copy(String, String),
    /// One page of ListObjectsV2: the key to start after, the number of entries, and the delimiter.
    ListPage(String, usize, String),
    /// ListObjectsV2 of the whole bucket: the page size, and the continuation token.
    List(usize, Option<String>),
    CreateUpload(String),
    /// UploadPart: key, upload, number, bytes.
    UploadPart(String, String, u16, TestContent),
    /// UploadPartCopy: key, upload, number, source, and the first and last byte of its range.
    PartCopy(String, String, u16, String, Option<(usize, usize)>),
    /// CompleteMultipartUpload: key, upload, entity tags of the parts from 1 on.
    Complete(String, String, Vec<String>),
    Abort(String, String),
    /// ListMultipartUploads of the whole bucket.
    ListUploads,
    /// PutObject with the concatenation of these contents.
    PutConcatenated(String, Vec<TestContent>),
    CreateBucket(String),
    DeleteBucket(String),
    /// A request to another bucket.
    InBucket(String, Box<ClientRequest>),
    /// A request with further header fields, such as for encryption or an ACL.
    WithHeaders(Vec<(&'static str, &'static str)>, Box<ClientRequest>),
}

impl ClientRequest {
    /// PutBucketVersioning that suspends it.
    pub const SUSPEND_VERSIONING: Self = Self::Configure(
        "versioning",
        "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>",
    );

    /// PutBucketEncryption with the cluster's key.
    pub const ENABLE_ENCRYPTION: Self = Self::Configure(
        "encryption",
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
         <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></\
         ServerSideEncryptionConfiguration>",
    );

    pub fn is_write(&self) -> bool {
        !["GET", "HEAD"].contains(&build_request(BUCKET, self).0)
    }
}

pub struct SigningClient {
    signer: RequestSigner,
    seed: Seed,
}

impl SigningClient {
    pub fn new(key: &KeyPair, seed: Seed) -> Self {
        Self { signer: RequestSigner::new(&key.id, &key.secret, "mews"), seed }
    }

    /// The request with this number, signed at `now`.
    pub fn sign_request(
        &mut self,
        number: u64,
        s3_op: &ClientRequest,
        now: Timestamp,
    ) -> SentRequest {
        let (method, target, body) = build_request(BUCKET, s3_op);
        let mut headers = vec![
            ("host".to_owned(), Bytes::from_static(b"s3.example")),
            ("content-length".to_owned(), body.len().to_string().into()),
        ];
        headers.extend(
            build_headers(number, s3_op, &body)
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
            is_http_1_0: false,
        };
        let signed = self.seed.below(2) == 0;
        let payload = if signed { PayloadSigning::Signed(&body) } else { PayloadSigning::Unsigned };
        self.signer.sign(&mut head, payload, now).expect("our targets can be read");
        SentRequest { head, pieces: self.split_body(body.into()), is_broken: false }
    }

    /// Splits a body into pieces, as a network might deliver it.
    fn split_body(&mut self, mut body: Bytes) -> Vec<Bytes> {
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
fn build_headers(number: u64, s3_op: &ClientRequest, body: &[u8]) -> Vec<(&'static str, String)> {
    let source = |from: &str| ("x-amz-copy-source", format!("/{BUCKET}/{from}"));
    let range = |(first, last): (usize, usize)| format!("bytes={first}-{last}");
    match s3_op {
        ClientRequest::Put(..)
        | ClientRequest::CreateUpload(_)
        | ClientRequest::PutConcatenated(..) => {
            vec![(ORIGIN_HEADER, number.to_string())]
        }
        ClientRequest::PutIfAbsent(..) => {
            vec![(ORIGIN_HEADER, number.to_string()), ("if-none-match", "*".to_owned())]
        }
        ClientRequest::PutIfMatch(.., base) => {
            let etag = hex::encode(digest::md5(&base.bytes()));
            vec![(ORIGIN_HEADER, number.to_string()), ("if-match", etag)]
        }
        ClientRequest::Increment(0) => vec![("if-none-match", "*".to_owned())],
        ClientRequest::Increment(number) => {
            vec![("if-match", hex::encode(digest::md5(&counter::encode_value(*number))))]
        }
        ClientRequest::PutTagged(_, content) => {
            vec![
                (ORIGIN_HEADER, number.to_string()),
                ("x-amz-tagging", format!("n={}", content.number)),
            ]
        }
        ClientRequest::Copy(from, _) => vec![source(from), (COPY_HEADER, format!("/{number}"))],
        ClientRequest::PartCopy(_, _, _, from, part) => {
            let range = part.map(|part| ("x-amz-copy-source-range", range(part)));
            [source(from)].into_iter().chain(range).collect()
        }
        ClientRequest::GetRange(_, first, last) => vec![("range", range((*first, *last)))],
        ClientRequest::DeleteObjects(_)
        | ClientRequest::PutTags(..)
        | ClientRequest::EnableLock
        | ClientRequest::Configure(..)
        | ClientRequest::PutWithChecksum(_)
        | ClientRequest::SetLegalHold(..) => {
            let checksum = digest::compute_checksum(Algorithm::Crc32, body);
            vec![("x-amz-checksum-crc32", checksum.to_base64(None))]
        }
        ClientRequest::Get(_)
        | ClientRequest::Head(_)
        | ClientRequest::HeadPart(..)
        | ClientRequest::Delete(_)
        | ClientRequest::DeleteTags(_)
        | ClientRequest::GetTags(_)
        | ClientRequest::EnableVersioning
        | ClientRequest::EnableEvents
        | ClientRequest::GetVersion(..)
        | ClientRequest::DeleteVersion(..)
        | ClientRequest::ListVersions
        | ClientRequest::ReadCounter
        | ClientRequest::List(..)
        | ClientRequest::ListPage(..)
        | ClientRequest::UploadPart(..)
        | ClientRequest::Complete(..)
        | ClientRequest::Abort(..)
        | ClientRequest::ListUploads
        | ClientRequest::CreateBucket(_)
        | ClientRequest::DeleteBucket(_) => Vec::new(),
        ClientRequest::InBucket(_, inside) => build_headers(number, inside, body),
        ClientRequest::WithHeaders(further, inside) => {
            let mut headers = build_headers(number, inside, body);
            headers.extend(further.iter().map(|(name, value)| (*name, (*value).to_owned())));
            headers
        }
    }
}

/// The method, target and body of a request.
fn build_request(bucket: &str, s3_op: &ClientRequest) -> (&'static str, String, Vec<u8>) {
    let at = |key: &str| format!("/{bucket}/{key}");
    match s3_op {
        ClientRequest::Put(key, content)
        | ClientRequest::PutIfAbsent(key, content)
        | ClientRequest::PutIfMatch(key, content, _)
        | ClientRequest::PutTagged(key, content) => ("PUT", at(key), content.bytes()),
        ClientRequest::PutTags(key, number) => {
            let tag = format!("<Tag><Key>n</Key><Value>{number}</Value></Tag>");
            let document = format!("<Tagging><TagSet>{tag}</TagSet></Tagging>");
            ("PUT", format!("{}?tagging=", at(key)), document.into_bytes())
        }
        ClientRequest::EnableVersioning => {
            let status = "<Status>Enabled</Status>";
            let document = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
            ("PUT", format!("/{bucket}?versioning="), document.into_bytes())
        }
        ClientRequest::EnableEvents => {
            let events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"];
            let events = events.map(|event| format!("<Event>{event}</Event>")).concat();
            let queue = "<Queue>arn:mews:webhook:::sim</Queue>";
            let rule = format!("<QueueConfiguration>{queue}{events}</QueueConfiguration>");
            let document = format!("<NotificationConfiguration>{rule}</NotificationConfiguration>");
            ("PUT", format!("/{bucket}?notification="), document.into_bytes())
        }
        ClientRequest::GetVersion(key, id) => {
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
        ClientRequest::PutWithChecksum(key) => ("PUT", at(key), b"x".to_vec()),
        ClientRequest::SetLegalHold(key, id, begins) => {
            let status = if *begins { "ON" } else { "OFF" };
            let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
            ("PUT", format!("{}?legal-hold=&versionId={id}", at(key)), document.into_bytes())
        }
        ClientRequest::Increment(number) => {
            ("PUT", at(counter::KEY), counter::encode_value(number + 1))
        }
        ClientRequest::ReadCounter => ("GET", at(counter::KEY), Vec::new()),
        ClientRequest::ListVersions => ("GET", format!("/{bucket}?versions="), Vec::new()),
        ClientRequest::DeleteTags(key) => ("DELETE", format!("{}?tagging=", at(key)), Vec::new()),
        ClientRequest::GetTags(key) => ("GET", format!("{}?tagging=", at(key)), Vec::new()),
        ClientRequest::Get(key) | ClientRequest::GetRange(key, ..) => ("GET", at(key), Vec::new()),
        ClientRequest::Head(key) => ("HEAD", at(key), Vec::new()),
        ClientRequest::HeadPart(key, number) => {
            ("HEAD", format!("{}?partNumber={number}", at(key)), Vec::new())
        }
        ClientRequest::Delete(key) => ("DELETE", at(key), Vec::new()),
        ClientRequest::DeleteObjects(keys) => {
            let keys = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>"));
            let document = format!("<Delete>{}</Delete>", keys.collect::<String>());
            ("POST", format!("/{bucket}?delete="), document.into_bytes())
        }
        ClientRequest::Copy(_, to) => ("PUT", at(to), Vec::new()),
        ClientRequest::ListPage(after, max, delimiter) => {
            let query =
                format!("list-type=2&max-keys={max}&start-after={after}&delimiter={delimiter}");
            ("GET", format!("/{bucket}?{query}"), Vec::new())
        }
        ClientRequest::List(max, token) => {
            let token = token.iter().map(|token| format!("&continuation-token={token}"));
            let token: String = token.collect();
            ("GET", format!("/{bucket}?list-type=2&max-keys={max}{token}"), Vec::new())
        }
        ClientRequest::CreateUpload(key) => ("POST", format!("{}?uploads=", at(key)), Vec::new()),
        ClientRequest::UploadPart(key, upload, number, content) => {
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
        ClientRequest::ListUploads => ("GET", format!("/{bucket}?uploads="), Vec::new()),
        ClientRequest::PutConcatenated(key, contents) => {
            ("PUT", at(key), contents.iter().flat_map(|content| content.bytes()).collect())
        }
        ClientRequest::CreateBucket(name) => ("PUT", format!("/{name}"), Vec::new()),
        ClientRequest::DeleteBucket(name) => ("DELETE", format!("/{name}"), Vec::new()),
        ClientRequest::InBucket(name, inside) => build_request(name, inside),
        ClientRequest::WithHeaders(_, inside) => build_request(bucket, inside),
    }
}

/// The texts between `<tag>` and `</tag>`, in order. Sufficient for documents without escapes.
pub fn xml_texts<'a>(document: &'a str, tag: &str) -> Vec<&'a str> {
    let open = format!("<{tag}>");
    let close = format!("</{tag}>");
    let pieces = document.split(&open).skip(1);
    pieces.filter_map(|piece| piece.split(&close).next()).collect()
}
