//! The documents of the request and the response.

use mews_cluster::task::Cx;
use serde::{Deserialize, Serialize};

use super::EntryResult;
use crate::{
    call::{Response, S3Call},
    error::{S3Error, limit_text},
    refusal,
    request::KEY_MAX,
    xml,
};

const KEYS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct DeleteRequest {
    pub objects: Vec<DeleteEntry>,
    quiet: bool,
}

impl DeleteRequest {
    pub(super) async fn read(cx: &Cx, call: &S3Call) -> Result<Self, S3Error> {
        let document = call.read_document(cx).await?;
        let mut request = Self::default();
        xml::for_each_element(cx, &document, "Delete", |element| request.add_element(element))
            .await?;
        if request.objects.is_empty() {
            return Err(entry_count_error());
        }
        Ok(request)
    }

    fn add_element(&mut self, element: &xml::Element<'_>) -> Result<(), S3Error> {
        match element.name() {
            "Object" if self.objects.len() == KEYS_MAX => return Err(entry_count_error()),
            "Object" => self.objects.push(element.parse()?),
            "Quiet" => self.quiet = element.parse()?,
            _ => {}
        }
        Ok(())
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeleteEntry {
    pub key: String,
    pub version_id: Option<String>,
    #[serde(rename = "ETag")]
    pub etag: Option<String>,
    pub last_modified_time: Option<String>,
    pub size: Option<String>,
}

#[derive(Debug, Default, Serialize)]
struct DeleteResult {
    #[serde(rename = "Deleted")]
    deleted: Vec<DeletedXml>,
    #[serde(rename = "Error")]
    errors: Vec<DeleteErrorXml>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeletedXml {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_marker: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_marker_version_id: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteErrorXml {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    code: &'static str,
    message: String,
}

/// `results` has one for each entry of the request, in their order.
pub(super) fn build_response(
    cx: &Cx,
    call: &S3Call,
    request: DeleteRequest,
    results: impl Iterator<Item = EntryResult>,
) -> Result<Response, S3Error> {
    let mut document = DeleteResult::default();
    for (DeleteEntry { key, version_id, .. }, result) in request.objects.into_iter().zip(results) {
        if let Err(error) = &result
            && document.errors.is_empty()
        {
            report_first_error(cx, call, &key, error);
        }
        // A client finds its entry by the key, so only an invalid one is cut like an error's text.
        let key = if key.len() > KEY_MAX { limit_text(key) } else { key };
        // One unreadable key would hide the results of all others.
        let key = xml::to_lossy_text(&key);
        let version_id = version_id.map(|id| xml::to_lossy_text(&limit_text(id)));
        match result {
            Err(S3Error { code, message, .. }) => {
                let message = xml::to_lossy_text(&message);
                document.errors.push(DeleteErrorXml {
                    key,
                    version_id,
                    code: code.name(),
                    message,
                });
            }
            Ok(_) if request.quiet => {}
            Ok(marker) => document.deleted.push(DeletedXml {
                key,
                version_id,
                delete_marker: marker.as_ref().map(|_| true),
                delete_marker_version_id: marker.flatten(),
            }),
        }
    }
    Ok(Response::xml(200, xml::to_xml("DeleteResult", &document)?))
}

/// The status is 200, so nothing else tells the operator.
fn report_first_error(cx: &Cx, call: &S3Call, key: &str, error: &S3Error) {
    let failure = refusal::describe_failure(error);
    let request = format!("DeleteObjects in {}", call.bucket().name);
    refusal::log_refusal(cx, &request, error, &failure);
    cx.with_facts(|facts| facts.key = key.bytes().take(KEY_MAX).collect());
    refusal::record_failure(cx, failure);
}

fn entry_count_error() -> S3Error {
    xml::malformed_error("it must name 1 to 1000 objects")
}
