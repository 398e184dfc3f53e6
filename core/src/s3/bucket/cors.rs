//! GetBucketCors, PutBucketCors, DeleteBucketCors, and CORS preflights.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketCors.html>

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    s3::{
        call::Response,
        cors::config::{self, CorsRuleError, CorsRuleSpec},
        error::{Code, S3Error},
        xml,
    },
    table::access::{BucketRow, CorsRule, Lww},
};

const ROOT: &str = "CORSConfiguration";

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CorsXml {
    #[serde(rename = "CORSRule", default)]
    rules: Vec<CorsRuleSpec>,
}

/// The CORS rules of a bucket.
pub(crate) struct BucketCors;

impl Setting for BucketCors {
    type Value = Vec<CorsRule>;
    type Row = BucketRow;
    const UNSET_ERROR: Option<(Code, &str)> =
        Some((Code::NoSuchCORSConfiguration, "The CORS configuration does not exist"));

    fn field_mut(row: &mut BucketRow) -> &mut Lww<Vec<CorsRule>> {
        &mut row.cors
    }

    fn parse(document: &[u8]) -> Result<Vec<CorsRule>, S3Error> {
        parse_rules(document)
    }

    fn to_xml(rules: &Vec<CorsRule>) -> Result<Bytes, S3Error> {
        xml::to_xml(ROOT, &CorsXml { rules: rules.iter().map(CorsRuleSpec::from).collect() })
    }
}

fn parse_rules(document: &[u8]) -> Result<Vec<CorsRule>, S3Error> {
    let CorsXml { rules } = xml::parse_strict(document, ROOT)?;
    if rules.is_empty() {
        return Err(xml::malformed_error("it needs at least one CORSRule"));
    }
    config::parse_rules(rules).map_err(|invalid| match invalid {
        CorsRuleError::NoMethod | CorsRuleError::NoOrigin => {
            xml::malformed_error(&invalid.to_string())
        }
        CorsRuleError::ExposedWildcard(_)
        | CorsRuleError::Header(..)
        | CorsRuleError::IdTooLong(_)
        | CorsRuleError::MaxAge(_)
        | CorsRuleError::Method(_)
        | CorsRuleError::TooMuchText(_)
        | CorsRuleError::Origin(_)
        | CorsRuleError::TooManyRules(_)
        | CorsRuleError::NotXmlText(_)
        | CorsRuleError::TooManyWildcards(..) => {
            S3Error::new(Code::InvalidRequest, format!("Invalid CORS rules: {invalid}."))
        }
    })
}

/// The response to an allowed preflight. Its header fields are added later.
pub(crate) fn preflight_response() -> Response {
    Response::empty(200)
}
