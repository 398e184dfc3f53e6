//! Turns the text of a step into a request, and a response into variables.

use std::collections::BTreeMap;

use bytes::Bytes;
use mews_core::{
    admin_api::call::Call,
    checksum::Algorithm,
    domain::digest,
    http::RequestHead,
    s3::sign::{PayloadSigning, RequestSigner},
    time::Timestamp,
};
use serde_json::Value;

use crate::{
    client::{TestContent, xml_texts},
    host::{HttpResponse, OPERATOR, SentRequest},
    sim::access_key,
};

pub(crate) const BLOCK_SIZE: u32 = 1024;

pub(crate) struct Variables {
    size: usize,
    /// Within a repetition, a variable with several values stands for each in turn.
    values: BTreeMap<String, Vec<String>>,
    /// The number of generated contents. They differ, so that they share no block.
    contents: u64,
}

impl Variables {
    pub fn new(size: usize) -> Self {
        let numbers = (1..=size).map(|number| number.to_string()).collect();
        Self { size, values: BTreeMap::from([("i".to_owned(), numbers)]), contents: 0 }
    }

    pub fn set(&mut self, name: &str, values: Vec<String>) {
        self.values.insert(name.to_owned(), values);
    }

    /// Replaces the repetitions and the variables. `turn` counts the repetitions of the whole step.
    pub fn expand(&mut self, text: &str, turn: usize) -> Result<String, String> {
        let Some((before, rest)) = text.split_once("((") else {
            return self.substitute(text, turn);
        };
        let (repeated, after) = rest.split_once("))").ok_or("`((` lacks its `))`")?;
        let items = (0..self.size).map(|turn| self.substitute(repeated, turn));
        let items = items.collect::<Result<Vec<_>, _>>()?;
        let items = items.join(if repeated.starts_with('"') { "," } else { "" });
        Ok(self.substitute(before, turn)? + &items + &self.expand(after, turn)?)
    }

    /// The request of a step, with its variables replaced.
    pub fn build_request(
        &mut self,
        text: &str,
        fields: &[(&str, &str)],
        turn: usize,
        now: Timestamp,
    ) -> Result<SentRequest, String> {
        let mut headers = Vec::new();
        for (field, value) in fields {
            headers.push(((*field).to_owned(), self.expand(value, turn)?.into()));
        }
        let token = self.expand("$token", 0)?;
        build_request(&self.expand(text, turn)?, headers, &token, now)
    }

    fn substitute(&mut self, text: &str, turn: usize) -> Result<String, String> {
        let mut pieces = text.split('$');
        let mut result = pieces.next().unwrap_or_default().replace("\\n", "\r\n");
        for piece in pieces {
            let end = piece.find(|it: char| !it.is_ascii_alphanumeric()).unwrap_or(piece.len());
            let (name, rest) = piece.split_at(end);
            if name == "block" {
                self.contents += 1;
                let content =
                    TestContent { number: 2 * self.contents, len: BLOCK_SIZE as usize / 2 };
                result += &hex::encode(content.bytes());
            } else {
                let values = self.values.get(name).map_or(&[][..], Vec::as_slice);
                let value = values.get(if values.len() == 1 { 0 } else { turn });
                result += value.ok_or_else(|| format!("${name} has no value"))?;
            }
            result += &rest.replace("\\n", "\r\n");
        }
        Ok(result)
    }
}

/// `text` is `METHOD TARGET [BODY]` for S3, and `CALL[?QUERY] [BODY]` or a path for the Admin API.
fn build_request(
    text: &str,
    headers: Vec<(String, Bytes)>,
    token: &str,
    now: Timestamp,
) -> Result<SentRequest, String> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let is_s3 = first.bytes().all(|byte| byte.is_ascii_uppercase());
    let (method, target, body) = if is_s3 {
        let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
        (first, target.to_owned(), body)
    } else if first.starts_with('/') {
        ("GET", first.to_owned(), rest)
    } else {
        let name = first.split('?').next().unwrap_or_default();
        let call = Call::from_name(name).ok_or_else(|| format!("unknown call {name}"))?;
        (call.method().name(), format!("/v2/{first}"), rest)
    };
    let body = Bytes::copy_from_slice(body.as_bytes());
    // Browsers sign neither preflights nor forms.
    let is_signed = method != "OPTIONS" && !body.starts_with(b"--");
    let has_own_token = headers.iter().any(|(name, _)| name == "authorization");
    let mut head = RequestHead {
        method: method.to_owned(),
        target: target.into_bytes(),
        headers,
        body_len: Some(body.len() as u64),
        peer: if is_s3 { "client" } else { OPERATOR }.to_owned(),
        is_secure: false,
        is_http_1_0: false,
    };
    let mut add = |name: &str, value: String| head.headers.push((name.to_owned(), value.into()));
    add("content-length", body.len().to_string());
    if is_s3 {
        add("host", "s3.example".to_owned());
    } else if !has_own_token {
        add("authorization", format!("Bearer {token}"));
    }
    if is_s3 && is_signed {
        // Several operations demand a checksum of their document. In a completion, it would be that
        // of the object.
        if body.starts_with(b"<") && !body.starts_with(b"<Complete") {
            let checksum = digest::compute_checksum(Algorithm::Crc32, &body);
            add("x-amz-checksum-crc32", checksum.to_base64(None));
        }
        let key = access_key();
        RequestSigner::new(key.id, key.secret, "mews")
            .sign(&mut head, PayloadSigning::Unsigned, now)
            .map_err(|error| error.to_string())?;
    }
    let pieces = if body.is_empty() { Vec::new() } else { vec![body] };
    Ok(SentRequest { head, pieces, is_broken: false })
}

/// Fails unless the response has this status, or else reports a success in its head and in its
/// body.
pub(crate) fn check_response(response: &HttpResponse, status: Option<u16>) -> Result<(), String> {
    let text = String::from_utf8_lossy(&response.body);
    let has_errors = text.contains("<Error>") || text.contains(r#""error":{""#);
    let actual = response.head.status;
    if response.complete && status.map_or(actual / 100 == 2 && !has_errors, |it| it == actual) {
        return Ok(());
    }
    Err(format!("answered {actual}: {text:.400}"))
}

/// The values of `<Element>` in XML, of `.field` in JSON, or of a header field.
pub(crate) fn select_values(response: &HttpResponse, selector: &str) -> Vec<String> {
    let text = String::from_utf8_lossy(&response.body);
    if let Some(tag) = selector.strip_prefix('<') {
        xml_texts(&text, tag.trim_end_matches('>')).into_iter().map(str::to_owned).collect()
    } else if let Some(field) = selector.strip_prefix('.') {
        serde_json::from_str(&text).map_or_default(|json| find_fields(&json, field))
    } else {
        Vec::from_iter(response.header(selector))
    }
}

/// The outermost fields with this name.
fn find_fields(json: &Value, name: &str) -> Vec<String> {
    if let Some(found) = json.get(name) {
        return vec![found.as_str().map_or_else(|| found.to_string(), str::to_owned)];
    }
    let members = json.as_object().into_iter().flat_map(|object| object.values());
    let children = members.chain(json.as_array().into_iter().flatten());
    children.flat_map(|child| find_fields(child, name)).collect()
}
