//! The requests of the story's clients. Like an SDK, they repeat a request after a server error.

use std::{fmt::Debug, time::Duration};

use bytes::Bytes;
use mews_core::{admin_api::call::Call, http::RequestHead};
use serde_json::Value;

use super::{
    BLOCK_SIZE,
    ledger::{Headers, Object},
    story::Story,
};
use crate::{
    client::{BUCKET, ClientRequest, TestContent, xml_texts},
    host::{HttpResponse, SentRequest},
    stress::Stress,
};

/// Longer than a move to more shards may wait for a clock that is off by ten minutes.
const RETRY_TIME_MAX: Duration = Duration::from_mins(25);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Inline,
    OneBlock,
    ManyBlocks,
    Multipart,
}

impl Shape {
    pub(super) const ALL: [Self; 4] =
        [Self::Inline, Self::OneBlock, Self::ManyBlocks, Self::Multipart];

    /// The length of each part.
    fn list_lengths(self) -> Vec<usize> {
        let block = BLOCK_SIZE as usize;
        match self {
            Self::Inline => vec![48],
            Self::OneBlock => vec![block - 1000],
            Self::ManyBlocks => vec![3 * block + 100],
            Self::Multipart => vec![block + 50, 2 * block, 40],
        }
    }
}

pub(super) fn with_headers(headers: Headers, request: ClientRequest) -> ClientRequest {
    ClientRequest::WithHeaders(headers, Box::new(request))
}

impl Story<'_> {
    pub(super) fn pick_host(&mut self) -> usize {
        let hosts = self.stress.list_usable_hosts();
        self.stress.rng.pick(&hosts)
    }

    /// Tries at random hosts until one succeeds.
    pub(super) fn repeat<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Stress, usize) -> Result<T, String>,
    ) -> Result<T, String> {
        let end = self.now().after(RETRY_TIME_MAX);
        loop {
            let host = self.pick_host();
            let result = attempt(self.stress, host);
            if result.is_ok() || self.now() >= end {
                return result;
            }
            self.wait(RETRY_PAUSE)?;
        }
    }

    /// Returns the first whole response that is no server error.
    pub(super) fn send(&mut self, request: &ClientRequest) -> Result<HttpResponse, String> {
        let mut attempts = 0;
        let response = self.repeat(|stress, host| {
            attempts += 1;
            refuse_server_error(stress.call(host, request)?, request)
        });
        self.has_interrupted_write |= attempts > 1 && request.is_write();
        response
    }

    pub(super) fn expect_success(
        &mut self,
        request: &ClientRequest,
    ) -> Result<HttpResponse, String> {
        let response = self.send(request)?;
        if response.head.status / 100 == 2 {
            return Ok(response);
        }
        Err(describe_response(&response, request))
    }

    pub(super) fn call_admin(
        &mut self,
        call: Call,
        query: &str,
        body: &Value,
    ) -> Result<Value, String> {
        self.repeat(|stress, host| stress.call_admin(host, call, query, body))
    }

    pub(super) fn read_bucket_info(&mut self) -> Result<Value, String> {
        self.call_admin(Call::GetBucketInfo, &format!("globalAlias={BUCKET}"), &Value::Null)
    }

    /// Whether a client without an access key gets this object.
    pub(super) fn is_readable_by_all(
        &mut self,
        key: &str,
        mut headers: Headers,
    ) -> Result<bool, String> {
        headers.push(("host", "s3.example"));
        let to_field = |(name, value): (&str, &str)| {
            (name.to_owned(), Bytes::copy_from_slice(value.as_bytes()))
        };
        let head = RequestHead {
            method: "GET".to_owned(),
            target: format!("/{BUCKET}/{key}").into_bytes(),
            headers: headers.into_iter().map(to_field).collect(),
            body_len: Some(0),
            peer: "stranger".to_owned(),
            is_secure: false,
            is_http_1_0: false,
        };
        let sent = SentRequest { head, pieces: Vec::new(), is_broken: false };
        let name = format!("an unsigned GET of {key}");
        let response = self.repeat(|stress, host| {
            refuse_server_error(stress.exchange(host, sent.clone(), &name)?, &name)
        })?;
        match response.head.status {
            200 => Ok(true),
            403 | 404 => Ok(false),
            _ => Err(describe_response(&response, &name)),
        }
    }

    /// Bytes that no other write has.
    pub(super) fn create_content(&mut self, len: usize) -> TestContent {
        self.content_count += 1;
        TestContent { number: 1_000 + self.content_count, len }
    }

    /// Writes new bytes to a key, with its encryption and these further header fields. Returns the
    /// bytes.
    pub(super) fn write_object(
        &mut self,
        index: usize,
        shape: Shape,
        mut headers: Headers,
    ) -> Result<Vec<u8>, String> {
        let key = self.ledger[index].name.clone();
        let encryption = self.ledger[index].encryption;
        headers.extend(encryption.list_creation_headers());
        let lengths = shape.list_lengths().into_iter();
        let parts: Vec<TestContent> = lengths.map(|len| self.create_content(len)).collect();
        if let [content] = parts[..] {
            self.expect_success(&with_headers(headers, ClientRequest::Put(key, content)))?;
            return Ok(content.bytes());
        }
        let create = with_headers(headers, ClientRequest::CreateUpload(key.clone()));
        let created = self.expect_success(&create)?;
        let upload = xml_texts(&String::from_utf8_lossy(&created.body), "UploadId").concat();
        let mut etags = Vec::new();
        for (content, number) in parts.iter().zip(1..) {
            let part = ClientRequest::UploadPart(key.clone(), upload.clone(), number, *content);
            let stored = self.expect_success(&with_headers(encryption.list_key_headers(), part))?;
            etags.push(stored.header("etag").ok_or("a part has no ETag")?);
        }
        self.expect_success(&ClientRequest::Complete(key, upload, etags))?;
        Ok(parts.iter().flat_map(|content| content.bytes()).collect())
    }

    pub(super) fn read_object(&mut self, index: usize) -> Result<Option<Object>, String> {
        let key = self.ledger[index].name.clone();
        let headers = self.ledger[index].encryption.list_key_headers();
        let get = with_headers(headers.clone(), ClientRequest::Get(key.clone()));
        let response = self.send(&get)?;
        match response.head.status {
            200 => {}
            404 => return Ok(None),
            _ => return Err(describe_response(&response, &get)),
        }
        let etag = response.header("etag").ok_or("an object has no ETag")?;
        let mut part_count = None;
        if etag.contains('-') {
            let head = with_headers(headers, ClientRequest::HeadPart(key.clone(), 2));
            part_count = self.expect_success(&head)?.header("x-amz-mp-parts-count");
        }
        let tags = self.expect_success(&ClientRequest::GetTags(key))?.body;
        Ok(Some(Object { bytes: response.body, etag, part_count, tags }))
    }

    /// Records the current object of each key.
    pub(super) fn read_all_keys(&mut self) -> Result<(), String> {
        for index in 0..self.ledger.len() {
            let current = self.read_object(index)?;
            self.ledger[index].current = current;
        }
        Ok(())
    }

    /// Deletes all objects and versions, and then the bucket, as `mews bucket delete --force` does.
    pub(super) fn delete_bucket(&mut self) -> Result<(), String> {
        let delete = ClientRequest::DeleteBucket(BUCKET.to_owned());
        let end = self.now().after(RETRY_TIME_MAX);
        loop {
            self.delete_listed_versions()?;
            let response = self.send(&delete)?;
            match response.head.status {
                // An attempt without an answer may have deleted the bucket.
                204 | 404 => return Ok(()),
                409 if self.now() < end => self.wait(RETRY_PAUSE)?,
                _ => return Err(describe_response(&response, &delete)),
            }
        }
    }

    fn delete_listed_versions(&mut self) -> Result<(), String> {
        let listing = self.expect_success(&ClientRequest::ListVersions)?;
        let listing = String::from_utf8_lossy(&listing.body);
        let keys = xml_texts(&listing, "Key");
        for (key, id) in keys.into_iter().zip(xml_texts(&listing, "VersionId")) {
            let delete = if self.stress.plan.workload.versions {
                ClientRequest::DeleteVersion(key.to_owned(), id.to_owned())
            } else {
                ClientRequest::Delete(key.to_owned())
            };
            self.expect_success(&delete)?;
        }
        Ok(())
    }
}

fn refuse_server_error(response: HttpResponse, name: &impl Debug) -> Result<HttpResponse, String> {
    if response.complete && response.head.status < 500 {
        return Ok(response);
    }
    Err(describe_response(&response, name))
}

pub(super) fn describe_response(response: &HttpResponse, name: &impl Debug) -> String {
    let status = response.head.status;
    if !response.complete {
        return format!("{name:?} was answered {status}, and broke off");
    }
    format!("{name:?} was answered {status}: {:.300}", String::from_utf8_lossy(&response.body))
}
