//! Decoded query parameters.

use mews_domain::limits::PARTS_MAX;
use percent_encoding::percent_decode;

use crate::error::{Code, S3Error};

/// More parameters than any operation has, including presigned ones with many `x-amz-meta-*`
/// fields, and few enough to sort them quickly for a signature.
const PARAMETERS_MAX: usize = 256;

/// Decoded parameters, in the order sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryParams {
    pairs: Vec<(String, String)>,
}

impl QueryParams {
    /// Parses a raw query. Like in forms and on AWS, `+` is a space.
    pub fn parse(raw: &[u8]) -> Result<Self, S3Error> {
        let mut pairs = Vec::new();
        for pair in raw.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
            let mut halves = pair.splitn(2, |byte| *byte == b'=');
            let name = decode_component(halves.next().unwrap_or_default())?;
            let value = decode_component(halves.next().unwrap_or_default())?;
            if pairs.len() == PARAMETERS_MAX {
                return Err(S3Error::new(
                    Code::InvalidURI,
                    format!("The query has more than {PARAMETERS_MAX} parameters."),
                ));
            }
            pairs.push((name, value));
        }
        Ok(Self { pairs })
    }

    /// The first value of the parameter; empty for one without `=`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    /// Whether the parameter exists, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Names and values in the order sent.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Like [`QueryParams::get`], but ignores case, as needed for presigned URLs.
    pub(crate) fn get_any_case(&self, name: &str) -> Option<&str> {
        self.iter().find(|(each, _)| each.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Whether the query contains a Signature V2.
    pub(crate) fn is_sigv2(&self) -> bool {
        self.has("AWSAccessKeyId") && self.has("Signature")
    }

    /// Whether the query contains a Signature V4.
    pub fn is_presigned(&self) -> bool {
        self.get_any_case("x-amz-algorithm").is_some()
            || self.get_any_case("x-amz-signature").is_some()
    }
}

/// Whether a parameter belongs to the signature itself. `name` is in lower case.
pub(crate) fn is_auth_parameter(name: &str) -> bool {
    matches!(
        name,
        "x-amz-algorithm"
            | "x-amz-credential"
            | "x-amz-date"
            | "x-amz-expires"
            | "x-amz-signedheaders"
            | "x-amz-signature"
            | "x-amz-content-sha256"
    )
}

fn decode_component(raw: &[u8]) -> Result<String, S3Error> {
    let decoded = if raw.contains(&b'+') {
        let blanks: Vec<u8> = raw.iter().map(|b| if *b == b'+' { b' ' } else { *b }).collect();
        percent_decode(&blanks).collect()
    } else {
        percent_decode(raw).collect::<Vec<u8>>()
    };
    String::from_utf8(decoded).map_err(|_| {
        S3Error::new(
            Code::InvalidURI,
            "Couldn't parse the specified URI: a parameter is not UTF-8.",
        )
    })
}

pub fn parse_part_number(text: &str) -> Result<u16, S3Error> {
    match text.parse() {
        Ok(number) if (1..=PARTS_MAX).contains(&number) => Ok(number),
        Ok(_) | Err(_) => Err(S3Error::new(
            Code::InvalidArgument,
            format!("Part number must be an integer between 1 and {PARTS_MAX}, inclusive"),
        )),
    }
}
