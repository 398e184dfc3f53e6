//! What the readers of all kinds of stores need: credentials, the right region, and the list of
//! buckets.

use crate::{
    client::{
        DEFAULT_REGION, HttpResponse, S3Bucket, S3Connection, S3Request, S3Store, key_from_args,
        key_from_env, read_env, uri_encode,
    },
    failure::Failure,
    transfer::{
        model::{
            grant::Grant,
            inventory::{Inventory, InventoryKey},
            xml::Element,
        },
        read::listing::is_store_down,
    },
};

/// The access key with which the import reads the source.
#[derive(Default)]
pub struct Credentials {
    pub id: String,
    pub secret: String,
    pub session_token: Option<String>,
}

impl Credentials {
    /// Takes the key from these arguments, or else from the environment. `is_imported` tells that
    /// the key shall also be created in the cluster (`--import-key`).
    pub fn find(
        id: Option<String>,
        secret: Option<String>,
        mut session_token: Option<String>,
        is_imported: bool,
    ) -> Result<Self, Failure> {
        let missing = "missing access key of the source. Set AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY, or --access-key and --secret-key";
        let given = key_from_args(id.as_deref(), secret.as_deref())?;
        // A token in the environment belongs to the key in the environment, and not to one in the
        // arguments.
        if given.is_none() && session_token.is_none() {
            session_token = read_env("AWS_SESSION_TOKEN");
        }
        let (id, secret) = given.or_else(key_from_env).ok_or_else(|| Failure::usage(missing))?;
        if session_token.is_some() && is_imported {
            let reason = "--import-key would make temporary credentials permanent. Create a key \
                 with `mews key create` instead";
            return Err(Failure::usage(reason));
        }
        Ok(Self { id, secret, session_token })
    }

    /// Addresses the store at `url` with this key. Sends no request.
    fn connect(&self, url: &str, region: &str) -> Result<S3Store, Failure> {
        let store = S3Store::resolve(url, region)?.with_key(&self.id, &self.secret);
        Ok(store.with_session_token(self.session_token.clone()))
    }

    /// Addresses a store in the given region. Without one, it asks the store which region it
    /// expects.
    pub fn open_store(&self, url: &str, region: Option<String>) -> Result<S3Store, Failure> {
        let store = self.connect(url, region.as_deref().unwrap_or(DEFAULT_REGION))?;
        if region.is_some() { Ok(store) } else { self.follow_region(store.bucket(""), "") }
    }

    /// Sends a GET with this query to a bucket. If the answer demands another region, returns the
    /// store in that region. Otherwise, returns the bucket's store as it is.
    pub fn follow_region(&self, bucket: S3Bucket, query: &str) -> Result<S3Store, Failure> {
        let response = send_get(&bucket, query).map_err(Failure::Failed)?;
        match find_demanded_region(&response) {
            Some(region) => self.connect(&to_regional_url(&bucket.store.url, &region), &region),
            None => Ok(bucket.store),
        }
    }
}

/// The address of a store, as the origin of a bucket records it.
pub fn find_address(store: &S3Store) -> String {
    store.url.trim_end_matches('/').to_ascii_lowercase()
}

/// The region that a store demands in an error response, in a header or in the body.
fn find_demanded_region(response: &HttpResponse) -> Option<String> {
    if response.is_success() {
        return None;
    }
    let in_header = response.header("x-amz-bucket-region").map(str::to_owned);
    let region = in_header.or_else(|| response.element("Region"))?;
    // The region may become a part of a host name. With a dot or a slash, it could lead to another
    // host.
    let is_plain = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && !region.is_empty() { Some(region) } else { None }
}

/// The URL of a store for another region. Only AWS has an endpoint for each region. Other stores
/// keep their URL, and only want the region in the signature.
fn to_regional_url(url: &str, region: &str) -> String {
    match url.trim_end_matches('/').split_once("://") {
        Some((scheme, host)) if host.starts_with("s3") && host.ends_with(".amazonaws.com") => {
            format!("{scheme}://s3.{region}.amazonaws.com")
        }
        Some(_) | None => url.to_owned(),
    }
}

/// Sends a GET to a bucket, on a new connection. The bucket with the empty name is the store
/// itself.
pub fn send_get(bucket: &S3Bucket, query: &str) -> Result<HttpResponse, String> {
    let request = S3Request::bucket("GET").query(query);
    smol::block_on(S3Connection::new(&bucket.store).send(bucket, &request))
}

/// The names of all buckets that the store shows to its key, from all pages of the list.
pub fn list_buckets(store: &S3Store) -> Result<Vec<String>, Failure> {
    let failed = |reason| Failure::Failed(format!("{}: cannot list buckets: {reason}", store.url));
    let mut names = Vec::new();
    // The query of each page so far. All queries are kept, to detect a store that sends its pages
    // in a circle.
    let mut queries = vec![String::new()];
    while let Some(query) = queries.last() {
        let answer = send_get(&store.bucket(""), query).and_then(HttpResponse::require_success);
        let page = answer.and_then(|answer| parse_bucket_list(&answer.text())).map_err(failed)?;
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

/// Parses an answer to `ListBuckets`. It must have the usual root element, or else a list of
/// buckets. Any other document, such as the login page of a proxy, must not pass for an empty
/// store.
fn parse_bucket_list(document: &str) -> Result<Element, String> {
    match Element::parse_any(document) {
        Ok(root) if root.find("Buckets").is_some() => Ok(root),
        Ok(_) | Err(_) => Element::parse(document, "ListAllMyBucketsResult"),
    }
}

/// Notes that a bucket could not be read, so that the import goes on without it. Fails instead if
/// the whole store is down.
pub fn skip_bucket(
    inventory: &mut Inventory,
    store: &S3Store,
    name: &str,
    reason: &str,
) -> Result<(), Failure> {
    if smol::block_on(is_store_down(store)) {
        return Err(Failure::Failed(format!("the source is down: bucket {name}: {reason}")));
    }
    inventory.notes.report_omission(format!("bucket {name}: {reason}. It is not imported"));
    Ok(())
}

/// For `--import-key`: adds the import's own key to the inventory, with all permissions for all
/// buckets.
pub fn add_own_key(inventory: &mut Inventory, key: &Credentials) {
    for bucket in &mut inventory.buckets {
        bucket.grants.push(Grant::full(&key.id));
    }
    inventory.keys.push(InventoryKey {
        id: key.id.clone(),
        name: key.id.clone(),
        secret: key.secret.clone(),
        creates_buckets: true,
        ..InventoryKey::default()
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{
        list_page_edges, response_with_body, split_into_pages, start_server,
    };

    #[test]
    fn bucket_list_is_complete_at_the_edges_of_pages() {
        // The source chooses the size of a page.
        const PAGE: usize = 3;
        let build_page = |names: &[String]| {
            let buckets = names.iter().map(|name| format!("<Bucket><Name>{name}</Name></Bucket>"));
            let mut body = format!("<Buckets>{}</Buckets>", String::from_iter(buckets));
            if let Some(last) = names.get(PAGE - 1) {
                body += &format!("<ContinuationToken>{last}+</ContinuationToken>");
            }
            response_with_body(&format!("<ListAllMyBucketsResult>{body}</ListAllMyBucketsResult>"))
        };
        for count in list_page_edges(PAGE) {
            let names = Vec::from_iter((1..=count).map(|number| format!("b{number}")));
            let connections = split_into_pages(&names, PAGE).map(|page| vec![build_page(page)]);
            let (addr, server) = start_server(connections.collect());
            let store = S3Store::resolve(&addr.to_string(), DEFAULT_REGION).unwrap();
            assert_eq!(list_buckets(&store).unwrap(), names);
            for (page, request) in server.join().unwrap().iter().enumerate().skip(1) {
                let query = format!("?continuation-token=b{}%2B ", page * PAGE);
                assert!(request.contains(&query), "{request}");
            }
        }
    }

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
