//! PostObject: uploads by HTML forms. The fields of a form become the header fields of a PUT; its
//! signature covers a policy, not the request.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/RESTObjectPOST.html>

mod form;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod policy;

use mews_cluster::task::Cx;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{
    body::S3BodyDecoder,
    call::{Response, S3Call},
    error::{Code, S3Error},
    list::page::URL_ENCODE_SET,
    object::put,
    request::{KEY_MAX, Request, form::FormUpload, tagging},
    xml,
};

/// The HTTP header fields that are kept, because they describe the client. The form's fields
/// replace all others.
const CLIENT_HEADERS: &[&str] = &[
    "host",
    "origin",
    "referer",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
];

/// Fields that become header fields, beside `x-amz-*`.
const OBJECT_FIELDS: &[&str] = &[
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
];

/// Replaced by the file name in any field. It stays if the file has no name.
const FILE_NAME_VARIABLE: &str = "${filename}";

const SIGNATURE_FIELDS: &[&str] =
    &["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];

/// Reads the fields of a form, and turns the request into the one that they describe.
pub(super) async fn read_form(cx: &Cx, request: &mut Request) -> Result<(), S3Error> {
    let boundary = form::parse_boundary(request.header("content-type").unwrap_or_default())?;
    cx.open_body(S3BodyDecoder::for_prefix());
    let max = u32::try_from(form::PREFIX_LEN).expect("some KiB");
    let body = cx.collect_body(max).await?;
    let form::ParsedForm { mut fields, file_name, file_offset } =
        form::parse(&body, &boundary, body.len() <= form::PREFIX_LEN)?;
    if let Some(file_name) = file_name {
        insert_file_name(&mut fields, &file_name)?;
    }
    let head = &mut request.head;
    head.headers.retain(|(name, _)| CLIENT_HEADERS.contains(&name.as_str()));
    head.body_len = None;
    for (name, value) in &fields {
        let name = match name.as_str() {
            "acl" => "x-amz-acl",
            "tagging" => "x-amz-tagging",
            name => name,
        };
        let is_object_field = OBJECT_FIELDS.contains(&name) || name.starts_with("x-amz-");
        if !is_object_field || SIGNATURE_FIELDS.contains(&name) {
            continue;
        }
        let value =
            if name == "x-amz-tagging" { tagging::to_header(value)? } else { value.clone() };
        head.headers.push((name.to_owned(), value.into()));
    }
    let key = fields.iter().find(|(name, _)| name == "key").map(|(_, key)| key.clone());
    let key = key.filter(|key| !key.is_empty()).ok_or_else(|| {
        let message = "Bucket POST must contain a field named 'key'. If it is specified, please \
             check the order of the fields.";
        S3Error::invalid_argument("key", "", message)
    })?;
    if key.len() > KEY_MAX {
        return Err(S3Error::new(Code::KeyTooLongError, "Your key is too long."));
    }
    request.key = Some(key.into_bytes());
    // The bucket in the URL overrides a field `bucket`.
    fields.retain(|(name, _)| name != "bucket");
    fields.push(("bucket".to_owned(), request.bucket.clone().unwrap_or_default()));
    let policy_result = match fields.iter().find(|(name, _)| name == "policy") {
        Some((_, policy)) => policy::check(policy, &fields, cx.expiry_time().date()),
        None => Ok(None),
    };
    let unread = body.slice(file_offset..);
    request.set_form(FormUpload { fields, policy_result, boundary, unread });
    Ok(())
}

fn insert_file_name(fields: &mut [(String, String)], file_name: &str) -> Result<(), S3Error> {
    let names: usize =
        fields.iter().map(|(_, value)| value.matches(FILE_NAME_VARIABLE).count()).sum();
    if names.saturating_mul(file_name.len()) > form::FIELDS_MAX {
        return Err(form::fields_too_long());
    }
    for (_, value) in fields {
        *value = value.replace(FILE_NAME_VARIABLE, file_name);
    }
    Ok(())
}

pub(super) async fn post_object(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let stored = put::put_object(cx, call).await?;
    let upload = call.request.form.as_ref().expect("serve has read the form");
    let bucket = &call.bucket().name;
    let key = String::from_utf8_lossy(call.request.key.as_deref().unwrap_or_default());
    let etag = stored.head.headers.iter().find(|(name, _)| name == "etag");
    let etag = etag.map_or_default(|(_, value)| String::from_utf8_lossy(value));
    let host = call.request.header("host").map_or_default(String::from_utf8_lossy);
    let path = call.request.resource();
    let scheme = call.request.head.client_scheme();
    let mut location = format!(
        "{scheme}://{host}{}/{}",
        path.trim_end_matches('/'),
        url_encode(&key, URL_ENCODE_SET)
    );
    let redirect = upload.field("success_action_redirect").or_else(|| upload.field("redirect"));
    let mut response =
        match (redirect.and_then(parse_redirect), upload.field("success_action_status")) {
            (Some(url), _) => {
                let bucket = url_encode(bucket, NON_ALPHANUMERIC);
                let key = url_encode(&key, NON_ALPHANUMERIC);
                let separator = if url.contains('?') { '&' } else { '?' };
                let etag = url_encode(&etag, NON_ALPHANUMERIC);
                location = format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}");
                Response::empty(303)
            }
            (None, Some("200")) => Response::empty(200),
            (None, Some("201")) => {
                let mut document = format!("{}<PostResponse>", xml::DECLARATION);
                for (name, value) in
                    [("Location", &*location), ("Bucket", bucket), ("Key", &key), ("ETag", &etag)]
                {
                    xml::push_element_lossy(&mut document, name, value);
                }
                Response::xml(201, document + "</PostResponse>")
            }
            (None, Some(_) | None) => Response::empty(204),
        };
    // The entity tag, and the version if there is one.
    for (name, value) in &stored.head.headers {
        if name != "content-length" {
            response = response.header(name.clone(), value);
        }
    }
    Ok(response.header("location", location))
}

fn url_encode(text: &str, set: &'static AsciiSet) -> String {
    utf8_percent_encode(text, set).to_string()
}

/// The target of a redirect. Anything but a web address is ignored.
fn parse_redirect(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic());
    (is_plain && !rest.is_empty() && !rest.starts_with('/')).then_some(url)
}
