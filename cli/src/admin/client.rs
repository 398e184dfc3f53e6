//! An Admin API client: one request per connection.

use std::{collections::BTreeSet, fmt::Display, path::Path, sync::OnceLock, time::Duration};

use super::value::to_text;
use mews_admin_api::{
    api::{ErrorCode, ErrorResponse, GetBucketInfoResponse, NodeEndpoint, Refusal},
    call::{self, Call, NoBody, TypedCall},
    node_names::{self, NodeNames},
    outcome::{self, Outcome},
    refusal,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    Failure, Json,
    locate::{AdminOptions, Sourced, describe_stopped_node, locate_api},
    value::{as_list, parse_answer},
};
use crate::{
    client::{
        CONNECT_TIMEOUT, HttpClient, HttpResponse, S3Store, ServerUrl, md5_base64, send_admin_call,
        uri_encode, with_timeout,
    },
    terminal,
};

/// 10,000 block errors have about 3 MB.
const BODY_MAX: usize = 64 << 20;

/// A layout plan for a hundred nodes takes some seconds, a snapshot of a large database minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

/// Names and values, not encoded.
type Query<'a> = [(&'a str, &'a str)];

/// The address of the Admin API, and the token.
#[derive(Clone, Debug)]
pub struct Client {
    url: Sourced<ServerUrl>,
    token: Sourced<String>,
    /// The directory of the node, if the URL was found there.
    dir: Option<String>,
    /// The configuration file of the node, if the URL was found there.
    config: Option<String>,
    timeout: Duration,
    /// Whether this is the cluster that `mews import` reads from.
    is_import_source: bool,
    pages_by_id: bool,
    /// Whether changes of buckets are answered with the ID alone.
    is_minimal: bool,
    /// Fetched for the first text with an ID.
    node_names: OnceLock<NodeNames>,
}

/// The items in a page of `ListKeys` and `ListBuckets`.
pub const LIST_PAGE_SIZE: usize = 10_000;

/// The ID of a key or a bucket in a list.
fn identify_item(item: &Value) -> String {
    item.get("id").or_else(|| item.get("accessKeyId")).unwrap_or(item).to_string()
}

/// The default port of the S3 API, in Mews and in Garage.
const S3_PORT: u16 = 3900;

impl Client {
    /// A client for the API that the options and the environment select.
    pub fn new(options: AdminOptions) -> Result<Self, Failure> {
        let options = options.prefer_package_config();
        let dir = options.config.is_none().then(|| options.select_dir().to_owned());
        let config = options.config.clone();
        let (url, token) = locate_api(options)?;
        Ok(Self {
            dir: dir.filter(|_| url.file.is_some()),
            config: if url.file.is_some() { config } else { None },
            url,
            token,
            timeout: RESPONSE_TIMEOUT,
            is_import_source: false,
            pages_by_id: false,
            is_minimal: false,
            node_names: OnceLock::new(),
        })
    }

    /// A client for the Admin API of a cluster to import from.
    pub fn for_import_source(url: &str, token: String) -> Result<Self, Failure> {
        let url = Some(url.to_owned());
        let token = Some(token);
        let client = Self::new(AdminOptions { url, token, ..AdminOptions::default() })?;
        Ok(Self { is_import_source: true, ..client })
    }

    /// The usual S3 endpoint beside this Admin API. It has the same scheme, so that objects are as
    /// protected as the token.
    pub fn default_s3_endpoint(&self) -> String {
        format!("{}://{}:{S3_PORT}", self.url().scheme, self.url().host)
    }

    /// The S3 endpoint of the node behind this Admin API.
    pub fn find_s3_endpoint(&self) -> Result<String, Failure> {
        let response = self.get_response(Call::GetNodeInfo, &[("node", "self")])?;
        if response.status == 403 {
            let usual = self.default_s3_endpoint();
            terminal::print_message(&format!(
                "note: the token may not call GetNodeInfo, so --endpoint is {usual}"
            ));
            return Ok(usual);
        }
        let nodes = self.parse_as(call::GetNodeInfo, &response)?;
        let found = nodes
            .success
            .values()
            .find_map(|it| select_endpoint(self.url(), &it.s3_api, &it.s3_web));
        found.ok_or_else(|| {
            Failure::Usage(format!("the node at {} names no S3 API; set --endpoint", self.url()))
        })
    }

    /// The objects of the cluster, to which the token gives access.
    pub fn open_store(&self) -> Result<S3Store, Failure> {
        Ok(S3Store::resolve(&self.url().to_string(), "")?.with_admin_token(&self.token.value))
    }

    pub fn url(&self) -> &ServerUrl {
        &self.url.value
    }

    /// The directory of the node that answers, if its address was found there.
    pub fn node_dir(&self) -> Option<&Path> {
        self.dir.as_deref().map(Path::new)
    }

    /// The configuration file of the node that answers, if its address was found there.
    pub fn node_config(&self) -> Option<&Path> {
        self.config.as_deref().map(Path::new)
    }

    /// The file that contained the token, if any.
    pub fn token_file(&self) -> Option<&Path> {
        self.token.file.as_deref()
    }

    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The same client for many changes of buckets, whose answers then have only the `id`.
    pub fn with_minimal_responses(&self) -> Self {
        Self { is_minimal: true, ..self.clone() }
    }

    /// Replaces the IDs of nodes in a text by their names.
    pub fn name_nodes(&self, text: &str) -> String {
        if !node_names::contains_id(text) {
            return text.to_owned();
        }
        // The token may lack this call. Then the IDs stay, which identify the nodes as well.
        let status = || self.fetch(call::GetClusterStatus, &[]);
        let fetch_names = || status().map_or_default(|it| NodeNames::from_answer(&it));
        self.node_names.get_or_init(fetch_names).replace_ids(text)
    }

    /// A call without a body.
    pub fn call<C: TypedCall<Body = NoBody>>(
        &self,
        _: C,
        query: &Query,
    ) -> Result<Json<C::Answer>, Failure> {
        self.send(C::CALL, query, None).map(Json::new)
    }

    /// A call without a body whose answer `--json` does not print.
    pub fn fetch<C>(&self, call: C, query: &Query) -> Result<C::Answer, Failure>
    where
        C: TypedCall<Body = NoBody, Answer: DeserializeOwned>,
    {
        self.call(call, query)?.parse()
    }

    /// All pages of a list, each with at most `page` items.
    pub fn get_all<C: TypedCall<Body = NoBody, Answer = Vec<T>>, T>(
        &self,
        _: C,
        page: usize,
    ) -> Result<Json<Vec<T>>, Failure> {
        self.send_for_pages(C::CALL, page).map(Json::new)
    }

    /// All of `ListBucketsInfo`.
    pub fn get_bucket_infos(&self) -> Result<Json<Vec<GetBucketInfoResponse>>, Failure> {
        self.send_for_large_pages(Call::ListBucketsInfo).map(Json::new)
    }

    /// All of `ListBucketsInfo` or `ListKeysInfo`, in the largest pages: each page makes the node
    /// scan its buckets and keys.
    pub fn send_for_large_pages(&self, call: Call) -> Result<Value, Failure> {
        self.collect_pages(call, &[("limit", &LIST_PAGE_SIZE.to_string())], LIST_PAGE_SIZE)
    }

    /// A call with a body. `Into` admits a `T` where the body is an `Option<T>`.
    pub fn post<C: TypedCall>(
        &self,
        call: C,
        body: &(impl Serialize + Into<C::Body>),
    ) -> Result<Json<C::Answer>, Failure> {
        self.post_with_query(call, &[], body)
    }

    pub fn post_with_query<C: TypedCall>(
        &self,
        _: C,
        query: &Query,
        body: &(impl Serialize + Into<C::Body>),
    ) -> Result<Json<C::Answer>, Failure> {
        self.send(C::CALL, query, Some(&json!(body))).map(Json::new)
    }

    /// Any call, without its types: for `mews json-api`, and for the answers of Garage.
    pub fn send(&self, call: Call, query: &Query, body: Option<&Value>) -> Result<Value, Failure> {
        let target = build_target(call, query);
        let minimal = if self.is_minimal { "return=minimal, " } else { "" };
        let preferences = format!("{minimal}{}", refusal::PREFERENCE);
        let mut headers = vec![("prefer", &*preferences)];
        headers.extend(body.map(|_| ("content-type", "application/json")));
        let is_change = call.is_change(body.unwrap_or(&Value::Null));
        let if_unanswered = if is_change { Outcome::Unknown(call) } else { Outcome::Unchanged };
        let body = body.map_or_default(Value::to_string);
        let response =
            self.exchange(call.method().name(), target, &headers, &body, if_unanswered)?;
        let outcome = if is_outcome_open(&response) { if_unanswered } else { Outcome::Unchanged };
        let answer = self.parse_response(&response);
        answer.map_err(|failure| failure.map_reason(|reason| outcome.explain_failure(reason)))
    }

    /// [`Self::get_all`] without its types.
    pub fn send_for_pages(&self, call: Call, page: usize) -> Result<Value, Failure> {
        self.collect_pages(call, &[], page)
    }

    fn collect_pages(&self, call: Call, query: &Query, page: usize) -> Result<Value, Failure> {
        let mut all = as_list(&self.send(call, query, None)?).to_vec();
        let mut is_full = all.len() == page;
        // Garage begins a page with the last item of the one before.
        let mut seen: BTreeSet<_> = all.iter().map(identify_item).collect();
        while is_full {
            let offset = match all.last() {
                Some(last) if self.pages_by_id => to_text(&last["id"]),
                Some(_) | None => all.len().to_string(),
            };
            let more = self.send(call, &[query, &[("offset", &offset)]].concat(), None)?;
            let count = all.len();
            all.extend(as_list(&more).iter().filter(|it| seen.insert(identify_item(it))).cloned());
            is_full = as_list(&more).len() == page;
            if is_full && all.len() == count {
                let name = call.name();
                return Err(self.request_error(format!(
                    "{name} repeats its first {count} items. Garage has further pages from release \
                     2.5 on"
                )));
            }
        }
        Ok(Value::Array(all))
    }

    /// A client for Garage, which wants the ID of an item as the `offset` of a page.
    #[must_use]
    pub fn with_pages_by_id(self) -> Self {
        Self { pages_by_id: true, ..self }
    }

    /// The answer in a result of [`Self::get_response`], or else the error.
    pub fn parse_as<C>(&self, _: C, response: &HttpResponse) -> Result<C::Answer, Failure>
    where
        C: TypedCall<Answer: DeserializeOwned>,
    {
        parse_answer(&self.parse_response(response)?)
    }

    /// A read-only call whose response the caller judges.
    pub fn get_response(&self, call: Call, query: &Query) -> Result<HttpResponse, Failure> {
        self.exchange(call.method().name(), build_target(call, query), &[], "", Outcome::Unchanged)
    }

    /// The document of a success, or else the error.
    pub fn parse_response(&self, response: &HttpResponse) -> Result<Value, Failure> {
        let status = response.status;
        let body = &response.body;
        match serde_json::from_slice(body) {
            _ if status < 300 && body.is_empty() => Ok(Value::Null),
            Ok(document) if status < 300 => Ok(document),
            Ok(document) => Err(self.server_error(response, &parse_answer(&document)?)),
            Err(_) if status == 503 => Err(self.request_error(
                "it has too many connections, or a proxy cannot reach it (503); try again",
            )),
            Err(_) if status == 502 => Err(self.request_error(
                "a proxy got no valid response from the node (502). Check that the node is running",
            )),
            Err(_) if status == 413 => Err(self.request_error(
                "a proxy has refused the request as too large (413). Raise its limit, such as \
                 client_max_body_size in nginx",
            )),
            Err(_) if matches!(status, 301 | 302 | 307 | 308 | 401 | 504) => Err(self
                .request_error(format!(
                    "a proxy has answered with {status}. Check the URL and its https, and that the \
                     proxy passes requests on without a login of its own"
                ))),
            Err(_) => Err(self.request_error(format!(
                "the response ({status}) is not JSON. Check that this is the Admin API, not the S3 \
                 API"
            ))),
        }
    }

    /// The server's error, with advice that the server cannot give.
    fn server_error(&self, response: &HttpResponse, error: &ErrorResponse) -> Failure {
        let status = response.status;
        let code = ErrorCode::from(&*error.code);
        let refusal = response.header(refusal::HEADER).map(Refusal::from);
        let refusal = refusal.or_else(|| Refusal::from_message(&error.message));
        let message =
            terminal::escape(if error.message.is_empty() { "no message" } else { &error.message });
        let hint = match status {
            400 | 404 if self.is_import_source => "",
            400 | 404 if code == ErrorCode::NoSuchCall => {
                ". This command needs a newer release of the daemon; `mews node list` shows its \
                 version"
            }
            400 if refusal == Some(Refusal::UnknownField) => {
                ". This request may need a newer release of the daemon; `mews node list` shows its \
                 version"
            }
            401 | 403 if self.is_import_source => ". Check --token",
            401 | 403 => ". Check the admin token: --token, MEWS_ADMIN_TOKEN or --dir",
            _ => "",
        };
        Failure::Api { status, code, refusal, message: format!("{message} ({status}){hint}") }
    }

    fn request_error(&self, reason: impl Display) -> Failure {
        let at = self.url();
        let url_file = self.url.file.as_ref();
        let source = url_file.map_or_default(|path| format!(" (from {})", path.display()));
        Failure::Failed(format!("the Admin API at {at}{source}: {reason}"))
    }

    fn connection_error(&self, error: impl Display) -> Failure {
        let Some(dir) = &self.dir else {
            let set = if self.is_import_source { "" } else { ", or set --admin or MEWS_ADMIN_URL" };
            return self.request_error(format!("{error}. Check that the daemon runs{set}"));
        };
        let details = self.request_error(error);
        Failure::Failed(format!(
            "{}\nDetails: {details}. For another node, set --admin or MEWS_ADMIN_URL",
            describe_stopped_node(dir)
        ))
    }

    /// Sends a request of the S3 API for a bucket, which the token authorizes. The query must be
    /// encoded.
    pub fn send_to_bucket(
        &self,
        method: &str,
        bucket_id: &str,
        query: &str,
        body: &str,
    ) -> Result<HttpResponse, Failure> {
        self.send_to_bucket_with_headers(method, bucket_id, query, body, &[])
    }

    pub fn send_to_bucket_with_headers(
        &self,
        method: &str,
        bucket_id: &str,
        query: &str,
        body: &str,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse, Failure> {
        let sum = md5_base64(body.as_bytes());
        let mut headers = headers.to_vec();
        if !body.is_empty() {
            headers.push(("content-md5", &sum));
        }
        // Its changes have the same check as those of the bucket's settings.
        let if_unanswered =
            if method == "GET" { Outcome::Unchanged } else { Outcome::Unknown(Call::UpdateBucket) };
        let target = format!("/s3/{bucket_id}?{query}");
        self.exchange(method, target, &headers, body, if_unanswered)
    }

    fn exchange(
        &self,
        method: &str,
        target: String,
        headers: &[(&str, &str)],
        body: &str,
        if_unanswered: Outcome,
    ) -> Result<HttpResponse, Failure> {
        let mut head = self.url().build_head(method, target, Some(body.len() as u64));
        let bearer = format!("Bearer {}", self.token.value);
        let common = [("authorization", &*bearer), ("connection", "close")];
        for &(name, value) in common.iter().chain(headers) {
            head.headers.push((name.to_owned(), value.to_owned().into()));
        }
        let endpoint = self.url().resolve().map_err(|error| self.request_error(error))?;
        let socket = endpoint.dial(CONNECT_TIMEOUT.min(self.timeout));
        let socket = smol::block_on(socket).map_err(|error| self.connection_error(error))?;
        let mut outcome = Outcome::Unchanged;
        let answer = smol::block_on(with_timeout(self.timeout, "request timed out", async {
            let stream = endpoint.secure(socket).await?;
            outcome = if_unanswered;
            if head.target.starts_with(b"/v2/") {
                return send_admin_call(&endpoint, stream, &head, body.as_bytes(), BODY_MAX).await;
            }
            let mut client = HttpClient::with_stream(&endpoint, stream, BODY_MAX);
            client.request(&head, body.as_bytes(), true).await
        }));
        answer.map_err(|error| self.request_error(outcome.explain_failure(&error.to_string())))
    }
}

/// Whether a failed call may have changed something, although its response does not say so. That
/// holds for the error of a proxy, and for a success with a garbled body.
fn is_outcome_open(response: &HttpResponse) -> bool {
    let is_refusal = match response.status {
        // Without JSON, it comes from a full port, or from a proxy that has not reached the node.
        503 => serde_json::from_slice::<Value>(&response.body).is_err(),
        status => matches!(status, 300..=499 | 501),
    };
    !is_refusal && response.header(outcome::HEADER).is_none()
}

fn build_target(call: Call, query: &Query) -> String {
    let mut target = format!("/v2/{}", call.name());
    for (at, (name, value)) in query.iter().enumerate() {
        let separator = if at == 0 { "?" } else { "&" };
        target.extend([separator, &uri_encode(name, false), "=", &uri_encode(value, false)]);
    }
    target
}

/// An Admin API with TLS never leads to plain HTTP, so objects are as protected as the token.
/// `public_url` is no candidate: during a migration, it may still lead to the old store.
fn select_endpoint(admin: &ServerUrl, s3: &NodeEndpoint, web: &NodeEndpoint) -> Option<String> {
    let build_url = |scheme: &str, port: Option<u16>, web_port| {
        let is_website = port == web_port && mews_http::host::is_domain(&admin.host);
        let host = if is_website { s3.root_domain.as_ref()? } else { &admin.host };
        Some(format!("{scheme}://{host}:{}", port?))
    };
    let urls = [
        build_url("http", s3.port, web.port),
        build_url("https", s3.tls_port, web.tls_port),
        // The proxy that adds TLS to the Admin API may do so for this port.
        build_url("https", s3.port, web.port),
    ];
    urls.into_iter().flatten().find(|url| url.starts_with(admin.scheme))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{
        list_page_edges, response_with_body, split_into_pages, start_server,
    };

    fn client_at(url: &str) -> Client {
        Client::for_import_source(url, "t0ken".to_owned()).unwrap()
    }

    #[test]
    fn s3_endpoint_follows_the_ports_of_the_node() {
        let parse = |ports| parse_answer::<NodeEndpoint>(&ports).unwrap();
        let s3 = parse(
            json!({ "port": 9000, "tlsPort": 443, "rootDomain": "s3.example", "publicUrl": "https://old.example" }),
        );
        let web = parse(json!({ "tlsPort": 443 }));
        let select = |url| select_endpoint(client_at(url).url(), &s3, &web).unwrap();
        assert_eq!(select("http://nas.example:1"), "http://nas.example:9000");
        assert_eq!(select("https://[::1]:1"), "https://[::1]:443");
        assert_eq!(select("https://nas.example:1"), "https://s3.example:443");
    }

    #[test]
    fn default_s3_endpoint_keeps_the_scheme() {
        let endpoint = |url| client_at(url).default_s3_endpoint();
        assert_eq!(endpoint("https://store.example:3943"), "https://store.example:3900");
        assert_eq!(endpoint("http://[::1]:3903"), "http://[::1]:3900");
    }

    #[test]
    fn errors_keep_their_code_and_refusal_in_any_words() {
        let body = r#"{"code":"BucketNotEmpty","message":"reworded"}"#;
        let answer = format!(
            "HTTP/1.1 409 Conflict\r\n{}: HasObjects\r\ncontent-length: {}\r\n\r\n{body}",
            refusal::HEADER,
            body.len()
        );
        let (addr, _server) = start_server(vec![vec![&*answer.leak()]]);
        let client = client_at(&format!("http://{addr}"));
        let failure = client.send(Call::DeleteBucket, &[], None).unwrap_err();
        assert!(failure.has_code(ErrorCode::BucketNotEmpty), "{failure:?}");
        assert!(failure.is_refusal(Refusal::HasObjects), "{failure:?}");
    }

    #[test]
    fn change_without_a_clear_answer_may_have_taken_effect() {
        let body = r#"{"code":"ServiceUnavailable","message":"too few nodes"}"#;
        let build_answer = |start: &str| {
            format!("HTTP/1.1 {start}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        };
        for (call, answer, is_unknown) in [
            (Call::RotateKey, String::new(), true),
            (Call::RotateKey, build_answer("503 Unavailable"), true),
            (Call::RotateKey, build_answer("503 Unavailable\r\nx-mews-outcome: unchanged"), false),
            (Call::RotateKey, build_answer("404 Not Found"), false),
            (Call::RemoveNode, String::new(), false),
            (Call::ListKeys, String::new(), false),
        ] {
            let (addr, _server) = start_server(vec![vec![&*answer.leak()]]);
            let failure = client_at(&format!("http://{addr}")).send(call, &[], None).unwrap_err();
            let text = failure.to_string();
            assert_eq!(text.contains("may have taken effect"), is_unknown, "{text}");
            assert_eq!(text.contains("--show-secret"), is_unknown, "{text}");
        }
    }

    #[test]
    fn list_by_offset_is_complete_at_the_edges_of_its_pages() {
        for count in list_page_edges(5) {
            let items: Vec<_> = (0..count).collect();
            let answer = |page: &[usize]| vec![response_with_body(&json!(page).to_string())];
            let (addr, server) = start_server(split_into_pages(&items, 5).map(answer).collect());
            let all = client_at(&format!("http://{addr}")).send_for_pages(Call::ListKeys, 5);
            assert_eq!(all.unwrap(), json!(items));
            for (number, request) in server.join().unwrap().iter().enumerate().skip(1) {
                assert!(request.contains(&format!("offset={} ", number * 5)), "{request}");
            }
        }
    }

    #[test]
    fn pages_of_garage_begin_with_an_id_and_a_repeated_page_is_an_error() {
        let list = |pages: &[&str]| {
            let answer = |ids: &&str| {
                let items: Vec<_> = ids.chars().map(|id| json!({ "id": id })).collect();
                vec![response_with_body(&json!(items).to_string())]
            };
            let (addr, server) = start_server(pages.iter().map(answer).collect());
            let client = client_at(&format!("http://{addr}")).with_pages_by_id();
            (client.send_for_pages(Call::ListKeys, 2), server.join().unwrap())
        };
        let (all, requests) = list(&["ab", "bc", "c"]);
        assert_eq!(all.unwrap(), json!([{ "id": "a" }, { "id": "b" }, { "id": "c" }]));
        assert!(requests[1].contains("offset=b "), "{requests:?}");
        assert!(list(&["ab", "ab"]).0.unwrap_err().to_string().contains("repeats its first 2"));
    }

    #[test]
    fn unknown_call_or_field_names_the_need_for_a_newer_release() {
        for (code, message, needs_release) in [
            (ErrorCode::NoSuchCall, "no such call", true),
            (ErrorCode::InvalidRequest, "unknown field `color`", true),
            (ErrorCode::InvalidRequest, "the limit is too high", false),
        ] {
            let error = json!({ "code": code.as_str(), "message": message }).to_string();
            let refusal: &str = response_with_body(&error).replacen("200", "400", 1).leak();
            let (addr, _server) = start_server(vec![vec![refusal]]);
            let client = Client { is_import_source: false, ..client_at(&format!("http://{addr}")) };
            let text = client.get_bucket_infos().map(drop).unwrap_err().to_string();
            assert!(text.starts_with(message), "{text}");
            assert_eq!(text.contains("a newer release"), needs_release, "{text}");
        }
    }

    #[test]
    fn admin_responses_may_have_up_to_64_mib() {
        let get = |len: usize| {
            let answer = response_with_body(&format!("\"{}\"", "x".repeat(len - 2)));
            let (addr, _server) = start_server(vec![vec![answer]]);
            client_at(&format!("http://{addr}")).send(Call::ListKeys, &[], None)
        };
        assert_eq!(get(9 << 20).unwrap().as_str().map(str::len), Some((9 << 20) - 2));
        let Err(Failure::Failed(text)) = get((64 << 20) + 1) else { panic!("it is too large") };
        assert!(text.ends_with("the response is larger than the limit of 64 MiB"), "{text}");
    }
}
