//! Reads buckets and objects from a running cluster, through its Admin API.

use std::{
    io::Write,
    sync::atomic::{AtomicBool, Ordering},
};

use mews_admin_api::{
    api::{self, BucketRecord, ObjectRecord},
    call::{self, NoBody, TypedCall},
};
use mews_backup::{KeyListing, KeyRecord, ObjectReader, ReadError, Source};
use mews_cluster::problem::{DataState, code};
use serde::de::DeserializeOwned;

use crate::{
    admin::{Client, LIST_PAGE_SIZE},
    client::{ATTEMPTS_MAX, HttpResponse, S3Bucket, S3Connection, S3Request, back_off},
    failure::Failure,
    import::{matches_pattern, select_version},
    terminal,
};

/// The attempts for an object that seems lost, or once another one has used up all of its own. Full patience would take days for a lost disk.
const ATTEMPTS_AFTER_LOSS: u32 = 3;

/// A read-only call, repeated while the cluster restarts or is busy. `None` if its subject does not exist.
fn fetch_patiently<C: TypedCall<Body = NoBody, Answer: DeserializeOwned>>(
    client: &Client,
    call: C,
    query: &[(&str, &str)],
) -> Result<Option<C::Answer>, Failure> {
    let mut response = client.get_response(C::CALL, query);
    for attempts in 0..ATTEMPTS_MAX - 1 {
        if response.as_ref().is_ok_and(|response| !response.is_transient()) {
            break;
        }
        if attempts == 1 {
            terminal::clear_status_line();
            terminal::print_message("The cluster does not answer. Trying for half a minute.");
        }
        smol::block_on(back_off(attempts));
        response = client.get_response(C::CALL, query);
    }
    let response = response?;
    if response.status == 404 {
        return Ok(None);
    }
    // Pages of objects are too large for the detour through a tree of values.
    match serde_json::from_slice(&response.body) {
        Ok(answer) if response.is_success() => Ok(Some(answer)),
        Ok(_) | Err(_) => client.parse_as(call, &response).map(Some),
    }
}

/// Like [`fetch_patiently`], for a call without a subject.
pub fn fetch_list<C: TypedCall<Body = NoBody, Answer: DeserializeOwned> + Copy>(
    client: &Client,
    call: C,
    query: &[(&str, &str)],
) -> Result<C::Answer, Failure> {
    // The plain call has the error for a daemon that lacks it.
    fetch_patiently(client, call, query)?.map_or_else(|| client.fetch(call, query), Ok)
}

/// All pages as one.
pub fn fetch_buckets(client: &Client) -> Result<api::ListBucketRecordsResponse, Failure> {
    let mut all = fetch_list(client, call::ListBucketRecords, &[])?;
    while let Some(after) = all.next.take() {
        let page = fetch_list(client, call::ListBucketRecords, &[("after", &after)])?;
        all.buckets.extend(page.buckets);
        all.next = page.next;
    }
    Ok(all)
}

/// Why the store may have lost data, or have a wrong clock.
pub fn find_doubt(client: &Client, store: &api::ListBucketRecordsResponse) -> Option<String> {
    // A node of 0.4.0 tells that only to a token that may read the status. The checks of the backup itself remain.
    let read_status = || {
        let problems = client.fetch(call::GetClusterStatus, &[]).ok()?.problems;
        let doubts = code::ALL.iter().filter(|code| code.data != DataState::Sound);
        let names = doubts.map(|code| code.name.to_owned());
        Some(names.filter(|name| problems.iter().any(|it| it.code == *name)).collect())
    };
    let codes: Vec<String> = store.doubts.clone().or_else(read_status)?;
    (!codes.is_empty())
        .then(|| format!("the store reports {}; see `mews status`", codes.join(", ")))
}

pub fn fetch_keys(client: &Client) -> Result<Vec<KeyRecord>, Failure> {
    let listed = client.get_all(call::ListKeys, LIST_PAGE_SIZE)?.parse()?;
    let mut keys = Vec::new();
    for api::ListKeysResponseItem { id, .. } in listed {
        let query = [("id", &*id), ("showSecretKey", "true")];
        let found = fetch_patiently(client, call::GetKeyInfo, &query)?;
        let Some(key) = found else { continue };
        let hidden = || Failure::Failed(format!("the token may not read the secret of key {id}"));
        keys.push(KeyRecord {
            secret_access_key: key.secret_access_key.ok_or_else(hidden)?,
            access_key_id: key.access_key_id,
            name: key.name,
            create_bucket: key.permissions.create_bucket,
            max_size: key.quotas.max_size,
            max_objects: key.quotas.max_objects,
            expiration: key.expiration,
        });
    }
    Ok(keys)
}

pub struct ClusterSource<'a> {
    client: &'a Client,
    /// Patterns of `BUCKET/KEY`.
    exclude: &'a [String],
    /// Whether an object was unreadable although the cluster answered.
    has_met_loss: AtomicBool,
}

impl<'a> ClusterSource<'a> {
    pub fn new(client: &'a Client, exclude: &'a [String]) -> Self {
        Self { client, exclude, has_met_loss: AtomicBool::new(false) }
    }

    /// Whether a pattern matches a name of the bucket, followed by `rest`.
    pub fn is_excluded(&self, bucket: &BucketRecord, rest: &str) -> bool {
        let local = bucket.grants.iter().flat_map(|grant| &grant.local_aliases);
        let local = local.filter(|_| bucket.global_aliases.is_empty());
        let mut names = bucket.global_aliases.iter().chain(local).chain([&bucket.id]);
        !self.exclude.is_empty()
            && names.any(|name| {
                self.exclude
                    .iter()
                    .any(|pattern| matches_pattern(pattern, &format!("{name}{rest}")))
            })
    }
}

impl Source for ClusterSource<'_> {
    fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
        let mut pages = VersionPages::new(self.client, bucket, "");
        let keys = std::iter::from_fn(move || pages.read_key().transpose());
        let is_excluded = |versions: &Vec<ObjectRecord>| {
            !self.exclude.is_empty() && self.is_excluded(bucket, &format!("/{}", versions[0].key))
        };
        Box::new(keys.filter(move |listed| !listed.as_ref().is_ok_and(is_excluded)))
    }

    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        Box::new(ClusterReader { source: self, open: None })
    }
}

/// The versions of the keys with a prefix.
struct VersionPages<'a> {
    client: &'a Client,
    bucket: &'a BucketRecord,
    prefix: &'a str,
    page: std::iter::Peekable<std::vec::IntoIter<ObjectRecord>>,
    /// The parameter of the next page: empty for the first one, and `None` after the last one.
    after: Option<String>,
}

impl<'a> VersionPages<'a> {
    fn new(client: &'a Client, bucket: &'a BucketRecord, prefix: &'a str) -> Self {
        let page = Vec::new().into_iter().peekable();
        Self { client, bucket, prefix, page, after: Some(String::new()) }
    }

    /// The versions of the next key, the oldest first.
    fn read_key(&mut self) -> Result<Option<Vec<ObjectRecord>>, String> {
        let mut versions: Vec<ObjectRecord> = Vec::new();
        loop {
            while self.page.peek().is_none() && self.after.is_some() {
                self.fetch_page()?;
            }
            let key = versions.first().map(|first| &first.key);
            let Some(next) = self.page.next_if(|next| key.is_none_or(|key| *key == next.key))
            else {
                versions.reverse();
                return Ok((!versions.is_empty()).then_some(versions));
            };
            versions.push(next);
        }
    }

    fn fetch_page(&mut self) -> Result<(), String> {
        let after = self.after.take().unwrap_or_default();
        let query = [("bucketId", &*self.bucket.id), ("prefix", self.prefix), ("after", &after)];
        let query: Vec<_> = query.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let page = fetch_patiently(self.client, call::ListObjectRecords, &query);
        let page: api::ListObjectRecordsResponse =
            page.map_err(|failure| failure.to_string())?.ok_or("it was deleted during the run")?;
        self.page = page.versions.into_iter().peekable();
        self.after = page.next;
        Ok(())
    }
}

struct ClusterReader<'a> {
    source: &'a ClusterSource<'a>,
    /// Opened for the first object. A reader serves one bucket.
    open: Option<(S3Bucket, S3Connection)>,
}

/// Why one request has not delivered the rest of an object.
enum Interruption {
    Final(ReadError),
    /// The error if further attempts fail, too.
    Transient(ReadError),
    /// The cluster answers, but finds no sound copy of the data. An outage has another status.
    Lost(String),
}

impl ClusterReader<'_> {
    /// Writes the bytes from `offset` on, and advances that.
    async fn read_rest(
        (bucket, connection): &mut (S3Bucket, S3Connection),
        version: &ObjectRecord,
        offset: &mut u64,
        into: &mut dyn Write,
    ) -> Result<(), Interruption> {
        let range = (*offset > 0).then(|| ("range".to_owned(), format!("bytes={offset}-")));
        let request = S3Request::object("GET", &version.key)
            .query(select_version("", Some(version.version_id.as_deref().unwrap_or("null"))))
            .header("if-match", format!("\"{}\"", version.etag))
            .headers(range);
        let head = connection.open_response(bucket, &request).await.map_err(|error| {
            Interruption::Transient(ReadError::Unreachable(format!(
                "{}: {error}",
                bucket.store.url
            )))
        })?;
        check_response(&head)?;
        let cut = |error| {
            Interruption::Transient(ReadError::Failed(format!(
                "cannot read it to its end: {error}"
            )))
        };
        while let Some(piece) = connection.read_chunk().await.map_err(cut)? {
            let written = into.write_all(piece);
            written
                .map_err(|error| Interruption::Final(ReadError::Unreachable(error.to_string())))?;
            *offset += piece.len() as u64;
        }
        Ok(())
    }
}

fn check_response(head: &HttpResponse) -> Result<(), Interruption> {
    let reason = || format!("cannot read it: {}", head.error_text());
    Err(match head.status {
        200 | 206 => return Ok(()),
        // 405: the null version has become a delete marker. 400: or one with SSE-C.
        400 | 404 | 405 | 412 => Interruption::Final(ReadError::Changed),
        401 | 403 => Interruption::Final(ReadError::Unreachable(head.error_text())),
        500 => Interruption::Lost(reason()),
        _ if head.is_transient() => Interruption::Transient(ReadError::Failed(reason())),
        _ => Interruption::Final(ReadError::Failed(reason())),
    })
}

impl ObjectReader for ClusterReader<'_> {
    fn look_up_key(
        &mut self,
        bucket: &BucketRecord,
        key: &str,
    ) -> Result<Vec<ObjectRecord>, String> {
        let first = VersionPages::new(self.source.client, bucket, key).read_key()?;
        Ok(first.filter(|versions| versions[0].key == key).unwrap_or_default())
    }

    fn list_parts(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
    ) -> Result<Vec<u64>, ReadError> {
        let id = version.version_id.as_deref().unwrap_or("null");
        let query = [("bucketId", &*bucket.id), ("key", &version.key), ("versionId", id)];
        let parts: Option<api::ListObjectPartsResponse> =
            fetch_patiently(self.source.client, call::ListObjectParts, &query).map_err(
                |failure| {
                    self.source.judge_failure(bucket, format!("cannot list its parts: {failure}"))
                },
            )?;
        parts.filter(|it| it.etag == version.etag).map(|it| it.sizes).ok_or(ReadError::Changed)
    }

    fn read_content(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
        into: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let store = self.source.client.open_store();
                let store = store.map_err(|failure| ReadError::Unreachable(failure.to_string()))?;
                self.open.insert((store.bucket(&bucket.id), S3Connection::new(&store)))
            }
        };
        let mut offset = 0;
        let mut attempts = 0;
        while offset < version.size {
            let before = offset;
            let error = match smol::block_on(Self::read_rest(open, version, &mut offset, into)) {
                Ok(()) => break,
                Err(Interruption::Final(error)) => return Err(error),
                Err(Interruption::Transient(error)) => error,
                Err(Interruption::Lost(reason)) if attempts + 1 >= ATTEMPTS_AFTER_LOSS => {
                    return Err(ReadError::Failed(reason));
                }
                Err(Interruption::Lost(reason)) => ReadError::Failed(reason),
            };
            attempts = if offset > before { 1 } else { attempts + 1 };
            let has_met_loss = self.source.has_met_loss.load(Ordering::Relaxed);
            let attempts_max = if has_met_loss { ATTEMPTS_AFTER_LOSS } else { ATTEMPTS_MAX };
            match (attempts, error) {
                // The server has closed an idle or slow connection.
                (1, _) => {}
                (_, ReadError::Failed(reason)) if attempts >= attempts_max => {
                    return Err(self.source.judge_failure(bucket, reason));
                }
                (ATTEMPTS_MAX, error) => return Err(error),
                _ => smol::block_on(back_off(attempts - 1)),
            }
        }
        Ok(())
    }
}

impl ClusterSource<'_> {
    /// An object that fails while its bucket can be listed costs only itself.
    fn judge_failure(&self, bucket: &BucketRecord, reason: String) -> ReadError {
        let query = [("bucketId", &*bucket.id), ("limit", "1")];
        if let Err(failure) = fetch_patiently(self.client, call::ListObjectRecords, &query) {
            return ReadError::Unreachable(failure.to_string());
        }
        self.has_met_loss.store(true, Ordering::Relaxed);
        ReadError::Failed(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{response_with_body, start_server};

    const UNAVAILABLE: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n";
    const FORBIDDEN: &str = "HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";

    /// Each answer is for a connection of its own.
    fn connect_to(answers: Vec<&'static str>) -> Client {
        let (addr, _server) = start_server(answers.into_iter().map(|it| vec![it]).collect());
        Client::for_import_source(&format!("http://{addr}"), "t0ken".to_owned()).unwrap()
    }

    #[test]
    fn first_call_of_a_backup_outlasts_an_outage_and_has_the_doubts() {
        let page = r#"{"clusterId":"c","time":"","buckets":[],"doubts":["clock-jump"]}"#;
        let client = connect_to(vec![UNAVAILABLE, response_with_body(page)]);
        let store = fetch_buckets(&client).unwrap();
        assert!(find_doubt(&client, &store).unwrap().contains("clock-jump"));
    }

    #[test]
    fn lost_object_is_given_up_after_a_few_attempts() {
        let lost = "HTTP/1.1 500 Internal Server Error\r\nconnection: close\r\n\
                    content-length: 0\r\n\r\n";
        let client = connect_to(vec![lost; 3]);
        let source = ClusterSource::new(&client, &[]);
        let bucket = BucketRecord { id: "1".to_owned(), ..BucketRecord::default() };
        let version = ObjectRecord { key: "a".to_owned(), size: 1, ..ObjectRecord::default() };
        let read = source.open_reader().read_content(&bucket, &version, &mut Vec::new());
        assert!(matches!(read, Err(ReadError::Failed(_))), "{read:?}");
    }

    #[test]
    fn lost_objects_end_no_run_while_the_cluster_answers() {
        let mut answers = vec![response_with_body(r#"{"versions":[]}"#); 20];
        answers.push(FORBIDDEN);
        let client = connect_to(answers);
        let source = ClusterSource::new(&client, &[]);
        let judge = || source.judge_failure(&BucketRecord::default(), "lost".to_owned());
        for _ in 0..20 {
            assert_eq!(judge(), ReadError::Failed("lost".to_owned()));
        }
        assert!(matches!(judge(), ReadError::Unreachable(_)));
    }
}
