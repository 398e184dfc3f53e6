//! What a refused signature tells the operator. Nothing here lets a request pass.

use mews_cluster::view::Config;
use mews_http::{RequestHead, host};
use ring::hmac;

use super::{SignatureClaim, SignatureProof, SignedContent, canonical, proxy};
use crate::{
    refusal::Refusal,
    request::{QueryParams, Request, form::FormUpload},
};

/// The ID of the access key that a request names, even if the rest of its signature is invalid.
pub(crate) fn find_claimed_key(head: &RequestHead, form: Option<&FormUpload>) -> Option<String> {
    let select = |credential: Option<&str>, version_2_id: Option<&str>| {
        let id = credential.and_then(|credential| credential.rsplitn(5, '/').last());
        id.or(version_2_id).map(str::to_owned)
    };
    if let Some(form) = form {
        return select(form.field("x-amz-credential"), form.field("awsaccesskeyid"));
    }
    if let Some(value) = head.get("authorization") {
        let text = std::str::from_utf8(value).ok()?;
        let credential = text.split_once("Credential=").and_then(|(_, it)| it.split(',').next());
        let version_2 = text.strip_prefix("AWS ").and_then(|fields| fields.rsplit_once(':'));
        return select(credential, version_2.map(|(id, _)| id));
    }
    let query = QueryParams::parse(head.path_and_query().1?).ok()?;
    select(query.get_any_case("X-Amz-Credential"), query.get("AWSAccessKeyId"))
}

impl SignatureClaim {
    /// Why none of the key's secrets verifies the signature.
    pub(crate) fn explain_mismatch(
        &self,
        secrets: &[&str],
        request: &Request,
        config: &Config,
    ) -> Refusal {
        let key_id = self.key_id.clone();
        let SignatureProof::V4 { date, scope, signed: SignedContent::Request(text), signature } =
            &self.proof
        else {
            return Refusal::SignatureMismatch { key_id, host: None, proxy_sign: None, hint: None };
        };
        let received = String::from_utf8_lossy(request.header("host").unwrap_or_default());
        let received = received.into_owned();
        let signature = hex::decode(signature).unwrap_or_default();
        let keys: Vec<_> = secrets.iter().map(|it| canonical::signing_key(it, scope)).collect();
        let is_signed_for = |host: &String| {
            proxy::restore_header(text, "host", host).is_some_and(|sent| {
                let sent = canonical::string_to_sign(date, scope, &sent);
                keys.iter().any(|key| hmac::verify(key, sent.as_bytes(), &signature).is_ok())
            })
        };
        match list_possible_hosts(request, &received, config).into_iter().find(is_signed_for) {
            Some(signed) => Refusal::HostChanged { signed, received },
            None => Refusal::SignatureMismatch {
                key_id,
                host: Some(received),
                proxy_sign: find_proxy_sign(&request.head),
                hint: proxy::describe_other_header(request, text),
            },
        }
    }
}

/// The hosts for which a client behind a proxy may have signed: at most six.
fn list_possible_hosts(request: &Request, received: &str, config: &Config) -> Vec<String> {
    let first_value = |name| {
        let values = std::str::from_utf8(request.header(name)?).ok()?;
        values.split(',').next().map(str::trim)
    };
    let name = host::normalize_name(received);
    let forwarded_host = first_value("x-forwarded-host");
    let with_port = first_value("x-forwarded-port")
        .map(|port| format!("{}:{port}", forwarded_host.unwrap_or(&name)));
    let forwarded = first_value("forwarded")
        .and_then(|hop| hop.split(';').find_map(|pair| pair.trim().strip_prefix("host=")));
    let hosts = [
        forwarded_host,
        with_port.as_deref(),
        forwarded.map(|host| host.trim_matches('"')),
        config.public_url.as_deref().and_then(host::parse_authority),
        config.root_domain.as_deref(),
        Some(name.as_str()),
    ];
    hosts.into_iter().flatten().map(str::to_owned).collect()
}

/// By default, nginx adds no header. But many of its releases forward over HTTP/1.0, which S3
/// clients do not use.
fn find_proxy_sign(head: &RequestHead) -> Option<&'static str> {
    if head.is_proxied() || head.get("x-forwarded-host").is_some() {
        Some("it has a proxy's headers")
    } else if head.is_http_1_0 {
        Some("it uses HTTP/1.0, as nginx does")
    } else {
        None
    }
}
