//! A running cluster as the source of a backup. Everything is read through the Admin API.
//!
//! A backup runs unattended, so it waits for a node that restarts. But it must not wait as long for
//! each of a million lost objects. So after a failure, this module decides whether the cluster is
//! down, which ends the run, or whether only one object is unreadable, which the run then skips.

use std::{
    collections::{BTreeSet, VecDeque},
    io::Write,
    sync::atomic::{AtomicBool, Ordering},
};

use mews_admin_api::{
    api::{self, BucketRecord, ObjectRecord},
    call::{self, NoBody, TypedCall},
};
use mews_backup::{Coverage, KeyListing, KeyRecord, ListError, ObjectReader, ReadError, Source};
use mews_cluster::problem::code;
use serde::de::DeserializeOwned;

use crate::{
    admin::{Client, LIST_PAGE_SIZE},
    client::{ATTEMPTS_MAX, HttpResponse, S3Bucket, S3Connection, S3Request, back_off},
    failure::Failure,
    terminal,
    transfer::{
        model::exclusion::{BucketName, Exclusions},
        read::inspect::select_version,
    },
};

/// How often an object is tried if the cluster says that its data is lost. Once one object has
/// failed for good, this limit also applies to any other failure of a later object. With the usual
/// retries of half a minute, many lost objects would take days.
const ATTEMPTS_AFTER_LOSS: u32 = 3;

/// Makes a read-only call, and repeats it for half a minute while the cluster restarts or is busy.
/// Returns `None` if the bucket, key or object of the call does not exist.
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
    // `parse_as` has the better errors, but builds a JSON tree first, which is slow for large
    // pages.
    match serde_json::from_slice(&response.body) {
        Ok(answer) if response.is_success() => Ok(Some(answer)),
        Ok(_) | Err(_) => client.parse_as(call, &response).map(Some),
    }
}

/// Fetches a page of versions, which names the keys with damaged records.
fn fetch_versions(
    client: &Client,
    query: &[(&str, &str)],
) -> Result<Option<api::ListObjectRecordsResponse>, Failure> {
    let skipping = [query, &[("skipDamaged", "true")]].concat();
    fetch_patiently(client, call::ListObjectRecords, &skipping)
}

/// Like [`fetch_patiently`], for a call whose answer always exists, such as a list of buckets.
pub fn fetch_list<C: TypedCall<Body = NoBody, Answer: DeserializeOwned> + Copy>(
    client: &Client,
    call: C,
    query: &[(&str, &str)],
) -> Result<C::Answer, Failure> {
    match fetch_patiently(client, call, query)? {
        Some(answer) => Ok(answer),
        // Here, 404 means that the daemon does not know the call. `Client::fetch` repeats the
        // call, and turns that status into the right error message.
        None => client.fetch(call, query),
    }
}

/// Fetches all pages of the cluster's buckets, and joins them into one answer.
pub fn fetch_buckets(client: &Client) -> Result<api::ListBucketRecordsResponse, Failure> {
    let mut all = fetch_list(client, call::ListBucketRecords, &[])?;
    while let Some(after) = all.next.take() {
        let page = fetch_list(client, call::ListBucketRecords, &[("after", &after)])?;
        all.buckets.extend(page.buckets);
        all.next = page.next;
    }
    Ok(all)
}

/// Decides by the `doubts` from [`fetch_buckets`] whether objects may be missing from the
/// cluster's listings. A wrong clock removes no object, and an object with lost data is still
/// listed. Any other problem may have removed objects from the listings. That includes a code of a
/// later release, which this program does not know.
pub fn judge_coverage(codes: &[String]) -> Coverage {
    let harmless =
        [code::CLOCK_JUMP, code::CLOCK_SKEW, code::UNREADABLE_OBJECTS, code::FAILED_BLOCKS];
    let is_harmless = |name: &String| harmless.iter().any(|code| code.name == *name);
    if codes.iter().all(is_harmless) { Coverage::Whole } else { Coverage::AfterLoss }
}

/// Puts the `doubts` from [`fetch_buckets`] into words. `None` if there is no code.
pub fn describe_problem_codes(codes: &[String]) -> Option<String> {
    if codes.is_empty() {
        return None;
    }
    Some(format!("the store reports {}; see `mews status`", codes.join(", ")))
}

/// Fetches all access keys with their secrets. An access key that is deleted meanwhile is left out.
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
    exclude: &'a Exclusions,
    /// The global aliases of all buckets. In a pattern, they hide equal local aliases.
    global_aliases: BTreeSet<String>,
    /// Whether some object has stayed unreadable although the cluster was up.
    has_seen_lost_object: AtomicBool,
}

impl<'a> ClusterSource<'a> {
    pub fn new(client: &'a Client, exclude: &'a Exclusions, buckets: &[BucketRecord]) -> Self {
        let global_aliases = buckets.iter().flat_map(|it| it.global_aliases.clone()).collect();
        Self { client, exclude, global_aliases, has_seen_lost_object: AtomicBool::new(false) }
    }

    /// The names by which a pattern can mean a bucket: its ID, and its global aliases. Without a
    /// global alias, its local aliases count instead.
    fn list_pattern_names(&self, bucket: &BucketRecord) -> Vec<BucketName> {
        let mut aliases = Vec::from_iter(&bucket.global_aliases);
        if aliases.is_empty() {
            let local = bucket.grants.iter().flat_map(|grant| &grant.local_aliases);
            aliases.extend(local.filter(|alias| !self.global_aliases.contains(*alias)));
        }
        let names = aliases.into_iter().map(|alias| BucketName::from_alias(alias));
        names.chain([BucketName::from_id(&bucket.id)]).collect()
    }

    /// Decides what it means that an object has failed for `reason`. If its bucket can still be
    /// listed, only the object is unreadable. Otherwise, the cluster is down.
    fn judge_failure(&self, bucket: &BucketRecord, reason: String) -> ReadError {
        let query = [("bucketId", &*bucket.id), ("limit", "1")];
        if let Err(failure) = fetch_versions(self.client, &query) {
            return ReadError::Unreachable(failure.to_string());
        }
        self.has_seen_lost_object.store(true, Ordering::Relaxed);
        ReadError::Failed(reason)
    }
}

impl Source for ClusterSource<'_> {
    fn list_keys<'a>(&'a self, bucket: &'a BucketRecord) -> KeyListing<'a> {
        let mut pages = VersionPages::new(self.client, bucket, "");
        let keys = std::iter::from_fn(move || pages.read_key().transpose());
        Box::new(keys.filter(move |listed| match listed {
            Ok(versions) => !self.excludes_key(bucket, &versions[0].key),
            Err(ListError::DamagedKey(key)) => !self.excludes_key(bucket, key),
            Err(ListError::Failed(_)) => true,
        }))
    }

    /// Whether `--exclude` matches a whole bucket.
    fn excludes_bucket(&self, bucket: &BucketRecord) -> bool {
        let local = bucket.grants.iter().flat_map(|grant| &grant.local_aliases).next();
        let shown = match (bucket.global_aliases.first(), local) {
            (Some(global), _) => global.clone(),
            (None, Some(local)) => format!("{} (local alias {local})", bucket.id),
            (None, None) => bucket.id.clone(),
        };
        self.exclude.excludes_bucket(&shown, &self.list_pattern_names(bucket))
    }

    /// Whether `--exclude` matches an object, under any name of its bucket.
    fn excludes_key(&self, bucket: &BucketRecord, key: &str) -> bool {
        !self.exclude.is_empty() && self.exclude.excludes_key(&self.list_pattern_names(bucket), key)
    }

    fn open_reader(&self) -> Box<dyn ObjectReader + '_> {
        Box::new(ClusterReader { source: self, open: None })
    }
}

/// Lists the object keys with a prefix, page by page. The versions of one key may span several
/// pages.
struct VersionPages<'a> {
    client: &'a Client,
    bucket: &'a BucketRecord,
    prefix: &'a str,
    /// The rest of the last page. The cluster lists the newest version of a key first.
    page: std::iter::Peekable<std::vec::IntoIter<ObjectRecord>>,
    /// The keys with damaged records that are not passed on yet, in order.
    damaged: VecDeque<String>,
    /// Where the next page begins: empty for the first page, and `None` if there is no further
    /// page.
    after: Option<String>,
    /// Whether the listing has failed because the bucket no longer exists.
    is_bucket_gone: bool,
}

impl<'a> VersionPages<'a> {
    fn new(client: &'a Client, bucket: &'a BucketRecord, prefix: &'a str) -> Self {
        let page = Vec::new().into_iter().peekable();
        let damaged = VecDeque::new();
        let after = Some(String::new());
        Self { client, bucket, prefix, page, damaged, after, is_bucket_gone: false }
    }

    /// The versions of the next key, the oldest first. `None` at the end of the listing.
    fn read_key(&mut self) -> Result<Option<Vec<ObjectRecord>>, ListError> {
        let mut versions: Vec<ObjectRecord> = Vec::new();
        loop {
            while self.page.peek().is_none() && self.after.is_some() {
                self.fetch_page().map_err(ListError::Failed)?;
            }
            let key = versions.first().map(|first| &first.key);
            // Damage on a later page also voids the versions of that key from earlier pages.
            let next_sound = key.or(self.page.peek().map(|next| &next.key));
            let is_next = |damaged: &mut String| next_sound.is_none_or(|sound| *damaged <= *sound);
            if let Some(damaged) = self.damaged.pop_front_if(is_next) {
                return Err(ListError::DamagedKey(damaged));
            }
            match self.page.next_if(|next| key.is_none_or(|key| *key == next.key)) {
                Some(next) => versions.push(next),
                None => break,
            }
        }
        versions.reverse();
        Ok(if versions.is_empty() { None } else { Some(versions) })
    }

    /// Replaces the used-up page by the next one.
    fn fetch_page(&mut self) -> Result<(), String> {
        let after = self.after.take().unwrap_or_default();
        let query = [("bucketId", &*self.bucket.id), ("prefix", self.prefix), ("after", &after)];
        let query: Vec<_> = query.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let page = fetch_versions(self.client, &query).map_err(|failure| failure.to_string())?;
        self.is_bucket_gone = page.is_none();
        let page = page.ok_or("it was deleted during the run")?;
        self.page = page.versions.into_iter().peekable();
        self.damaged.extend(page.damaged);
        self.after = page.next;
        Ok(())
    }
}

/// Downloads the objects of one bucket, for one thread of the backup.
struct ClusterReader<'a> {
    source: &'a ClusterSource<'a>,
    /// The bucket and the connection to it. They are opened for the first object.
    open: Option<(S3Bucket, S3Connection)>,
}

/// Why one request has not delivered the rest of an object.
enum Interruption {
    /// Another attempt would not help.
    Final(ReadError),
    /// Another attempt may help. If none does, this is the error.
    Transient(ReadError),
    /// The status 500: the cluster is up, but finds no sound copy of the data. An outage gives 503.
    Lost(String),
}

impl ClusterReader<'_> {
    /// Downloads a version from `offset` on, and advances `offset` by each byte that is written to
    /// `into`. So after a broken connection, the next call continues where this one has ended.
    async fn read_rest(
        (bucket, connection): &mut (S3Bucket, S3Connection),
        version: &ObjectRecord,
        offset: &mut u64,
        into: &mut dyn Write,
    ) -> Result<(), Interruption> {
        let mut request = S3Request::object("GET", &version.key)
            .query(select_version("", Some(version.version_id.as_deref().unwrap_or("null"))))
            .header("if-match", format!("\"{}\"", version.etag));
        if *offset > 0 {
            request = request.header("range", format!("bytes={offset}-"));
        }
        let head = connection.open_response(bucket, &request).await.map_err(|error| {
            let reason = format!("{}: {error}", bucket.store.url);
            Interruption::Transient(ReadError::Unreachable(reason))
        })?;
        check_response(&head)?;
        let cut_off = |error| {
            let reason = format!("cannot read it to its end: {error}");
            Interruption::Transient(ReadError::Failed(reason))
        };
        while let Some(piece) = connection.read_chunk().await.map_err(cut_off)? {
            if let Err(error) = into.write_all(piece) {
                return Err(Interruption::Final(ReadError::Unreachable(error.to_string())));
            }
            *offset += piece.len() as u64;
        }
        Ok(())
    }
}

/// Classifies the status of a download.
fn check_response(head: &HttpResponse) -> Result<(), Interruption> {
    let reason = || format!("cannot read it: {}", head.error_text());
    Err(match head.status {
        200 | 206 => return Ok(()),
        // The version was replaced after the listing: by one with SSE-C (400), by nothing (404), by
        // a delete marker (405), or by another content (412).
        400 | 404 | 405 | 412 => Interruption::Final(ReadError::Changed),
        401 | 403 => Interruption::Final(ReadError::Unreachable(head.error_text())),
        500 => Interruption::Lost(reason()),
        _ if head.is_transient() => Interruption::Transient(ReadError::Failed(reason())),
        _ => Interruption::Final(ReadError::Failed(reason())),
    })
}

impl ObjectReader for ClusterReader<'_> {
    /// Lists one key again. Returns its versions, the oldest first; none if the key is gone.
    fn look_up_key(
        &mut self,
        bucket: &BucketRecord,
        key: &str,
    ) -> Result<Vec<ObjectRecord>, String> {
        // The listing uses the key as its prefix. If the key exists, it sorts before all longer
        // keys, and so comes first.
        let mut pages = VersionPages::new(self.source.client, bucket, key);
        match pages.read_key() {
            Ok(Some(versions)) if versions[0].key == key => Ok(versions),
            Err(ListError::DamagedKey(damaged)) if damaged == key => {
                Err("its record in the store is damaged".to_owned())
            }
            Ok(_) | Err(ListError::DamagedKey(_)) => Ok(Vec::new()),
            // An error would end the whole run. The bucket's next listing reports its deletion.
            Err(ListError::Failed(_)) if pages.is_bucket_gone => Ok(Vec::new()),
            Err(ListError::Failed(reason)) => Err(reason),
        }
    }

    /// The lengths of the parts of a multipart version. Fails with `Changed` if the version was
    /// replaced.
    fn list_parts(
        &mut self,
        bucket: &BucketRecord,
        version: &ObjectRecord,
    ) -> Result<Vec<u64>, ReadError> {
        let id = version.version_id.as_deref().unwrap_or("null");
        let query = [("bucketId", &*bucket.id), ("key", &version.key), ("versionId", id)];
        match fetch_patiently(self.source.client, call::ListObjectParts, &query) {
            Ok(Some(parts)) if parts.etag == version.etag => Ok(parts.sizes),
            Ok(Some(_) | None) => Err(ReadError::Changed),
            Err(failure) => {
                Err(self.source.judge_failure(bucket, format!("cannot list its parts: {failure}")))
            }
        }
    }

    /// Downloads a version. After an interruption, it continues at the same byte, with growing
    /// pauses.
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
                self.open.insert((store.bucket(&bucket.id), S3Connection::with_blocking_io(&store)))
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
            // An attempt that has delivered some bytes begins the count anew.
            attempts = if offset > before { 1 } else { attempts + 1 };
            let has_seen_lost_object = self.source.has_seen_lost_object.load(Ordering::Relaxed);
            let attempts_max =
                if has_seen_lost_object { ATTEMPTS_AFTER_LOSS } else { ATTEMPTS_MAX };
            match (attempts, error) {
                // The first retry needs no pause: the server may only have closed an idle
                // connection.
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::client::tests::{response_with_body, start_server};

    const UNAVAILABLE: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n";
    const FORBIDDEN: &str = "HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";

    /// A client of a fake cluster that gives these answers, each on a new connection.
    fn connect_to(answers: Vec<&'static str>) -> Client {
        let (addr, _server) = start_server(answers.into_iter().map(|it| vec![it]).collect());
        Client::for_import_source(&format!("http://{addr}"), "t0ken".to_owned()).unwrap()
    }

    #[test]
    fn first_call_of_a_backup_outlasts_an_outage_and_has_the_doubts() {
        let page = r#"{"clusterId":"c","time":"","buckets":[],"doubts":["clock-jump"]}"#;
        let client = connect_to(vec![UNAVAILABLE, response_with_body(page)]);
        let store = fetch_buckets(&client).unwrap();
        assert_eq!(store.doubts.unwrap(), ["clock-jump"]);
    }

    #[test]
    fn only_a_loss_of_metadata_makes_the_listings_doubtful() {
        for (codes, coverage) in [
            ("", Coverage::Whole),
            ("clock-jump unreadable-objects", Coverage::Whole),
            ("clock-jump data-loss", Coverage::AfterLoss),
            ("code-of-a-later-release", Coverage::AfterLoss),
        ] {
            let list: Vec<_> = codes.split_whitespace().map(str::to_owned).collect();
            assert_eq!(judge_coverage(&list), coverage, "{codes}");
        }
    }

    #[test]
    fn lost_object_is_given_up_after_a_few_attempts() {
        let lost = "HTTP/1.1 500 Internal Server Error\r\nconnection: close\r\n\
                    content-length: 0\r\n\r\n";
        let client = connect_to(vec![lost; 3]);
        let exclude = Exclusions::default();
        let source = ClusterSource::new(&client, &exclude, &[]);
        let bucket = BucketRecord { id: "1".to_owned(), ..BucketRecord::default() };
        let version = ObjectRecord { key: "a".to_owned(), size: 1, ..ObjectRecord::default() };
        let read = source.open_reader().read_content(&bucket, &version, &mut Vec::new());
        assert_matches!(read, Err(ReadError::Failed(_)));
    }

    #[test]
    fn lost_objects_end_no_run_while_the_cluster_answers() {
        let mut answers = vec![response_with_body(r#"{"versions":[]}"#); 20];
        answers.push(FORBIDDEN);
        let client = connect_to(answers);
        let exclude = Exclusions::default();
        let source = ClusterSource::new(&client, &exclude, &[]);
        let judge = || source.judge_failure(&BucketRecord::default(), "lost".to_owned());
        for _ in 0..20 {
            assert_eq!(judge(), ReadError::Failed("lost".to_owned()));
        }
        assert_matches!(judge(), ReadError::Unreachable(_));
    }
}
