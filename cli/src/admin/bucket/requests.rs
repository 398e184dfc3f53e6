//! S3 requests to a bucket. The admin token authorizes them, as those of the console.

use mews_base::error::describe_with_causes;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    admin::{Client, Failure},
    client::{HttpResponse, uri_encode},
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VersionPageXml {
    #[serde(default)]
    pub version: Vec<VersionXml>,
    #[serde(default)]
    pub delete_marker: Vec<VersionXml>,
    pub is_truncated: bool,
    #[serde(default)]
    pub next_key_marker: String,
    #[serde(default)]
    pub next_version_id_marker: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VersionXml {
    /// URL-encoded.
    pub key: String,
    pub version_id: String,
    pub is_latest: bool,
    pub last_modified: String,
    /// `None` for a delete marker.
    pub size: Option<u64>,
}

impl VersionXml {
    pub fn to_query(&self) -> String {
        let key = uri_encode(&decode_key(&self.key), false);
        format!("key={key}&versionId={}", uri_encode(&self.version_id, false))
    }
}

pub fn for_each_page(
    client: &Client,
    bucket_id: &str,
    prefix: &str,
    mut visit: impl FnMut(VersionPageXml) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let prefix = uri_encode(prefix, false);
    let mut markers = Some(String::new());
    while let Some(after) = markers {
        let query = format!("versions=&encoding-type=url&prefix={prefix}{after}");
        let page: VersionPageXml = parse_xml(&send_request(client, "GET", bucket_id, &query, "")?)?;
        markers = page.is_truncated.then(|| {
            format!(
                "&key-marker={}&version-id-marker={}",
                uri_encode(&decode_key(&page.next_key_marker), false),
                uri_encode(&page.next_version_id_marker, false)
            )
        });
        visit(page)?;
    }
    Ok(())
}

pub fn send_request(
    client: &Client,
    method: &str,
    bucket_id: &str,
    query: &str,
    body: &str,
) -> Result<HttpResponse, Failure> {
    check_response(client.send_to_bucket(method, bucket_id, query, body)?)
}

pub fn check_response(response: HttpResponse) -> Result<HttpResponse, Failure> {
    if response.status == 404 && response.code().is_empty() {
        return Err(Failure::failed(
            "this node has `console = false` in [admin]. Use another node, or an S3 client",
        ));
    }
    response.require_success().map_err(Failure::Failed)
}

pub fn parse_xml<T: DeserializeOwned>(response: &HttpResponse) -> Result<T, Failure> {
    quick_xml::de::from_str(&response.text()).map_err(|error| {
        Failure::Failed(format!("invalid answer: {}", describe_with_causes(error)))
    })
}

pub fn decode_key(encoded: &str) -> String {
    percent_decode_str(&encoded.replace('+', " ")).decode_utf8_lossy().into_owned()
}
