//! Reads the buckets of any S3 store.

use super::{
    args::S3,
    inventory::{Grant, Inventory, InventoryBucket, InventoryKey},
    minio_defaults::apply_defaults,
    settings::{self, KINDS},
    source::ObjectSource,
    xml::Element,
};
use crate::{
    client::{
        DEFAULT_REGION, HttpResponse, S3Bucket, S3Connection, S3Request, S3Store, key_from_args,
        key_from_env, read_env, uri_encode,
    },
    failure::Failure,
};

/// The access key that reads the source.
#[derive(Default)]
pub struct Credentials {
    pub id: String,
    pub secret: String,
    session_token: Option<String>,
}

impl Credentials {
    /// From the arguments, or else from the environment.
    pub fn find(
        id: Option<String>,
        secret: Option<String>,
        session_token: Option<String>,
        is_imported: bool,
    ) -> Result<Self, Failure> {
        let missing = "missing access key of the source. Set AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY, or --access-key and --secret-key";
        let given = key_from_args(id.as_deref(), secret.as_deref())?;
        // The token in the environment belongs to the key in the environment.
        let session_token =
            session_token.or_else(|| read_env("AWS_SESSION_TOKEN").filter(|_| given.is_none()));
        let (id, secret) = given.or_else(key_from_env).ok_or_else(|| Failure::usage(missing))?;
        if session_token.is_some() && is_imported {
            let reason = "--import-key would make temporary credentials permanent. Create a key \
                 with `mews key create` instead";
            return Err(Failure::usage(reason));
        }
        Ok(Self { id, secret, session_token })
    }

    fn connect(&self, url: &str, region: &str) -> Result<S3Store, Failure> {
        let store = S3Store::resolve(url, region)?.with_key(&self.id, &self.secret);
        Ok(store.with_session_token(self.session_token.clone()))
    }

    /// The store in this region, or else in the one that it demands.
    pub fn open_store(&self, url: &str, region: Option<String>) -> Result<S3Store, Failure> {
        let store = self.connect(url, region.as_deref().unwrap_or(DEFAULT_REGION))?;
        if region.is_some() { Ok(store) } else { self.follow_region(store.bucket(""), "") }
    }

    /// The store of a bucket, in another region if it demands that for a GET with this query.
    pub fn follow_region(&self, bucket: S3Bucket, query: &str) -> Result<S3Store, Failure> {
        let response = send_get(&bucket, query).map_err(Failure::Failed)?;
        match find_demanded_region(&response) {
            Some(region) => self.connect(&to_regional_url(&bucket.store.url, &region), &region),
            None => Ok(bucket.store),
        }
    }
}

fn find_demanded_region(response: &HttpResponse) -> Option<String> {
    let region = response.header("x-amz-bucket-region").map(str::to_owned);
    // It may become a part of a host name.
    let is_name = |it: &String| {
        !it.is_empty() && it.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    region.or_else(|| response.element("Region")).filter(|it| is_name(it) && !response.is_success())
}

/// AWS has an endpoint for each region. Other stores only need another signature.
fn to_regional_url(url: &str, region: &str) -> String {
    match url.trim_end_matches('/').split_once("://") {
        Some((scheme, host)) if host.starts_with("s3") && host.ends_with(".amazonaws.com") => {
            format!("{scheme}://s3.{region}.amazonaws.com")
        }
        Some(_) | None => url.to_owned(),
    }
}

fn send_get(bucket: &S3Bucket, query: &str) -> Result<HttpResponse, String> {
    let request = S3Request::bucket("GET").query(query);
    smol::block_on(S3Connection::new(&bucket.store).send(bucket, &request))
}

/// `mews import s3`.
pub fn read_source(args: S3) -> Result<Inventory, Failure> {
    let common = args.common();
    let key =
        Credentials::find(args.access_key, args.secret_key, args.session_token, args.import_key)?;
    let store = key.open_store(&args.url, args.region.or_else(|| read_env("AWS_REGION")))?;
    let mut names = if args.bucket.is_empty() { list_buckets(&store)? } else { args.bucket };
    names.sort();
    names.dedup();
    let mut inventory = Inventory::default();
    for name in names.into_iter().filter(|name| common.selects_name(name)) {
        match read_bucket(&key, store.bucket(&name)) {
            Ok(Some(bucket)) => inventory.buckets.push(bucket),
            Ok(None) => return Err(Failure::Failed(format!("the source has no bucket {name}"))),
            Err(reason) => inventory.skip_bucket(&store, &name, &reason)?,
        }
    }
    if args.import_key {
        inventory.add_key(&key.id, &key.secret);
    } else {
        inventory.notes.hint("no access key is imported. See --import-key, or `mews bucket allow`");
    }
    Ok(inventory)
}

/// `None` if the bucket does not exist.
fn read_bucket(key: &Credentials, access: S3Bucket) -> Result<Option<InventoryBucket>, String> {
    let name = access.name.clone();
    let probe = "list-type=2&max-keys=1";
    let access = key.follow_region(access, probe).map_err(|it| it.to_string())?.bucket(&name);
    let listed = send_get(&access, probe)?;
    if listed.code() == "NoSuchBucket" {
        return Ok(None);
    } else if !listed.is_success() {
        return Err(format!("cannot list it: {}", listed.error_text()));
    }
    let mut bucket = InventoryBucket { aliases: vec![name], ..InventoryBucket::default() };
    settings::read_from_source(&mut bucket, &access, &KINDS)?;
    if listed.header("server") == Some("MinIO") {
        apply_defaults(&mut bucket, &access, &serde_json::Value::Null);
    }
    if !bucket.knows_restrictions() {
        bucket.close_public_access();
    }
    bucket.remove_partly_public_website();
    bucket.access = Some(ObjectSource::Store(access.into()));
    bucket.has_owner_access = true;
    Ok(Some(bucket))
}

/// Whether a failure concerns the whole store, so that each further bucket would wait for its retries in vain.
pub async fn is_store_down(store: &S3Store) -> bool {
    let response =
        S3Connection::new(store).open_response(&store.bucket(""), &S3Request::bucket("GET")).await;
    response.ok().is_none_or(|it| it.is_transient())
}

/// The names of the buckets that the key can list.
pub fn list_buckets(store: &S3Store) -> Result<Vec<String>, Failure> {
    let failed = |reason| Failure::Failed(format!("{}: cannot list buckets: {reason}", store.url));
    let mut names = Vec::new();
    let mut queries = vec![String::new()];
    while let Some(query) = queries.last() {
        let answer = send_get(&store.bucket(""), query).and_then(HttpResponse::require_success);
        let page = answer.and_then(|it| parse_bucket_list(&it.text()));
        let page = page.map_err(failed)?;
        let buckets = page.find_all("Buckets").flat_map(|list| list.find_all("Bucket"));
        names.extend(buckets.filter_map(|bucket| bucket.find_text("Name").map(str::to_owned)));
        let Some(token) = page.find_text("ContinuationToken") else { break };
        let next = format!("continuation-token={}", uri_encode(token, false));
        if queries.contains(&next) {
            return Err(failed("the store repeats a page".to_owned()));
        }
        queries.push(next);
    }
    Ok(names)
}

/// SDKs ignore the name of the root, so stores may have another one. No other document may pass for an empty list.
fn parse_bucket_list(document: &str) -> Result<Element, String> {
    let list = Element::parse_any(document).ok().filter(|root| root.find("Buckets").is_some());
    list.map_or_else(|| Element::parse(document, "ListAllMyBucketsResult"), Ok)
}

impl Inventory {
    /// Names a bucket that cannot be read. Fails only if its store is down.
    pub fn skip_bucket(
        &mut self,
        store: &S3Store,
        name: &str,
        reason: &str,
    ) -> Result<(), Failure> {
        if smol::block_on(is_store_down(store)) {
            return Err(Failure::Failed(format!("the source is down: bucket {name}: {reason}")));
        }
        self.notes.omit(format!("bucket {name}: {reason}. It is not imported"));
        Ok(())
    }

    /// Adds a key with all permissions for all buckets.
    pub fn add_key(&mut self, id: &str, secret: &str) {
        self.buckets.iter_mut().for_each(|bucket| bucket.grants.push(Grant::full(id)));
        let name = id.to_owned();
        let id = id.to_owned();
        let secret = secret.to_owned();
        self.keys.push(InventoryKey {
            id,
            name,
            secret,
            creates_buckets: true,
            ..Default::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_list_is_recognised_by_its_root_or_its_content() {
        assert!(parse_bucket_list("<ListAllMyBucketsResult/>").is_ok());
        assert!(parse_bucket_list("<Response><Buckets/></Response>").is_ok());
        assert!(parse_bucket_list("<html><body>Sign in</body></html>").is_err());
    }

    #[test]
    fn only_aws_has_another_endpoint_for_another_region() {
        let regional = |url| to_regional_url(url, "eu-west-1");
        assert_eq!(regional("https://s3.amazonaws.com/"), "https://s3.eu-west-1.amazonaws.com");
        assert_eq!(regional("http://127.0.0.1:9000"), "http://127.0.0.1:9000");
        let demands = |status, region: &str| {
            let headers = vec![("x-amz-bucket-region".to_owned(), region.to_owned())];
            find_demanded_region(&HttpResponse { status, headers, ..HttpResponse::default() })
        };
        assert_eq!(demands(301, "eu-west-1").as_deref(), Some("eu-west-1"));
        assert_eq!([demands(200, "eu-west-1"), demands(301, "a.example/")], [None, None]);
    }
}
