//! Parses CORS requests and preflights.

use mews_domain::{bucket::find::ResolvedBucket, cors::parse_method};
use mews_http::{RequestHead, host::parse_authority};

use crate::{
    cors::find_rule,
    error::{Code, S3Error},
    refusal::cors::explain_refusal,
    request::Request,
};

/// The CORS fields of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorsRequest {
    /// The origin of the page that sends the request.
    pub origin: String,
    /// The method of this request or, for a preflight, of the following one.
    pub method: String,
    /// For a preflight, the header fields that need permission, in lower case.
    pub headers: Vec<String>,
    pub is_preflight: bool,
    /// Whether a browser seems to hide the response from its page unless a rule allows the request.
    pub needs_rule: bool,
}

/// Far more header fields than pages send. Each is compared with every rule, before authentication.
const HEADERS_MAX: usize = 64;

impl CorsRequest {
    /// Returns `None` without an `Origin`.
    pub fn parse(head: &RequestHead) -> Option<Self> {
        let origin = header_text(head, "origin")?.to_owned();
        let method =
            header_text(head, "access-control-request-method").unwrap_or(&head.method).to_owned();
        let is_preflight = head.method == "OPTIONS";
        let lists = head.get_all("access-control-request-headers").filter(|_| is_preflight);
        let names = lists.flat_map(|list| list.split(|byte| *byte == b','));
        let names = names.map(<[u8]>::trim_ascii).filter(|name| !name.is_empty());
        let mut headers: Vec<_> =
            names.map(|name| String::from_utf8_lossy(name).to_ascii_lowercase()).collect();
        headers.truncate(HEADERS_MAX + 1);
        let needs_rule = needs_rule(head, &origin);
        Some(Self { origin, method, headers, is_preflight, needs_rule })
    }

    /// Whether this is a CORS preflight. Other OPTIONS requests ask for the server's capabilities.
    pub fn is_preflight(head: &RequestHead) -> bool {
        head.method == "OPTIONS"
            && header_text(head, "origin").is_some()
            && header_text(head, "access-control-request-method").is_some()
    }

    /// Whether the request is within the limits.
    pub(super) fn is_within_limits(&self) -> bool {
        self.headers.len() <= HEADERS_MAX
    }
}

/// Browsers also send `Origin` to the page's own host, and with an HTML form. They send
/// `Sec-Fetch-*` only over HTTPS and to localhost. Elsewhere, `Upgrade-Insecure-Requests` marks a
/// form.
fn needs_rule(head: &RequestHead, origin: &str) -> bool {
    match header_text(head, "sec-fetch-site") {
        Some("cross-site" | "same-site") => header_text(head, "sec-fetch-mode") == Some("cors"),
        Some(_) => false,
        None => {
            parse_authority(origin) != header_text(head, "host")
                && head.get("upgrade-insecure-requests").is_none()
        }
    }
}

fn header_text<'a>(head: &'a RequestHead, name: &str) -> Option<&'a str> {
    let value = std::str::from_utf8(head.get(name)?).ok()?;
    Some(value).filter(|value| !value.is_empty())
}

/// Parses a preflight. Fails if it has no origin, an unknown method or too many fields.
pub(crate) fn parse_preflight(head: &RequestHead) -> Result<CorsRequest, S3Error> {
    let cors = CorsRequest::parse(head).ok_or_else(|| {
        S3Error::new(Code::BadRequest, "Insufficient information. Origin request header needed.")
    })?;
    // Without the field, the method is OPTIONS, which no rule allows.
    let method = header_text(head, "access-control-request-method");
    if let Some(method) = method.filter(|method| parse_method(method).is_none()) {
        return Err(S3Error::new(
            Code::BadRequest,
            format!("Invalid Access-Control-Request-Method: {method}"),
        ));
    }
    if !cors.is_within_limits() {
        return Err(S3Error::new(
            Code::BadRequest,
            format!("Access-Control-Request-Headers has more than {HEADERS_MAX} fields."),
        ));
    }
    Ok(cors)
}

/// Checks a preflight against the rules of its bucket. The error does not reveal whether the bucket
/// exists.
pub fn check_preflight(request: &Request, bucket: Option<&ResolvedBucket>) -> Result<(), S3Error> {
    let cors = parse_preflight(&request.head)?;
    let resource = match (&request.bucket, &request.key) {
        (_, Some(_)) => "OBJECT",
        (Some(_), None) => "BUCKET",
        (None, None) => "SERVICE",
    };
    let rules = bucket.map_or_default(|bucket| &bucket.row.cors.value[..]);
    match find_rule(rules, &cors) {
        Some(_) => Ok(()),
        None => Err(forbidden_error(&cors, resource, bucket)),
    }
}

/// The 403 for a request that no rule allows.
pub fn forbidden_error(
    cors: &CorsRequest,
    resource: &str,
    bucket: Option<&ResolvedBucket>,
) -> S3Error {
    let message = "CORSResponse: This CORS request is not allowed. No CORS rule of the bucket \
         allows this combination of origin, method (Access-Control-Request-Method) and header \
         fields (Access-Control-Request-Headers).";
    S3Error::new(Code::AccessForbidden, message)
        .detail("Method", cors.method.clone())
        .detail("ResourceType", resource)
        .because(explain_refusal(cors, bucket))
}
