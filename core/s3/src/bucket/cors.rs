//! GetBucketCors, PutBucketCors, DeleteBucketCors, and CORS preflights.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketCors.html>

use bytes::Bytes;
use mews_domain::{
    cors as config,
    cors::{CorsRuleError, CorsRuleSpec},
};
use mews_store::table::access::{BucketRow, CorsRule, Lww};
use serde::{Deserialize, Serialize};

use super::setting::Setting;
use crate::{
    error::{Code, S3Error},
    xml,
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
        let CorsXml { rules } = xml::parse_strict(document, ROOT)?;
        if rules.is_empty() {
            return Err(xml::malformed_error("it needs at least one CORSRule"));
        }
        config::parse_rules(rules).map_err(|invalid| {
            if matches!(invalid, CorsRuleError::NoMethod | CorsRuleError::NoOrigin) {
                return xml::malformed_error(&invalid.to_string());
            }
            S3Error::invalid_request(format!("Invalid CORS rules: {invalid}."))
        })
    }

    fn to_xml(rules: &Vec<CorsRule>) -> Result<Bytes, S3Error> {
        xml::to_xml(ROOT, &CorsXml { rules: rules.iter().map(CorsRuleSpec::from).collect() })
    }
}
