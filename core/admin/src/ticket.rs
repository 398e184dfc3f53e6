//! Tickets: text in a URL that allows to read one object for some minutes. They are for requests to
//! which a page cannot add a token: images, videos and downloads.
//!
//! A ticket consists of the ID of the token that has created it, the time until which it is valid,
//! and an HMAC of both and its object. The HMAC's key is the hash of the token, which every node
//! has. So a ticket is valid on every node, and ends with its token.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mews_admin_api::api::{self, TicketRequest};
use mews_base::{date, id::BucketId, time::Timestamp};
use mews_cluster::task::Cx;
use mews_s3::request::Request;
use ring::hmac;

use crate::{
    auth::Tokens,
    authorize::{self, AdminPrincipal, READ_OBJECTS},
    error::AdminError,
    row,
};

/// Long enough to begin a download, or to watch the beginning of a video. A player that seeks later
/// needs a new one.
const TICKET_LIFETIME: Duration = Duration::from_mins(10);

/// The object that a ticket is for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TicketSubject {
    bucket: BucketId,
    key: Vec<u8>,
    version: Option<String>,
}

impl TicketSubject {
    pub(super) fn of(bucket: BucketId, request: &Request) -> Self {
        let key = request.key.clone().unwrap_or_default();
        let version = request.query.get("versionId").map(str::to_owned);
        Self { bucket, key, version }
    }

    fn sign(&self, secret: &[u8; 32], expires: Timestamp) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
        let version = self.version.as_deref().unwrap_or_default().as_bytes();
        // With lengths, so that no two subjects have the same text.
        for part in [&b"read"[..], &expires.0.to_be_bytes(), &self.bucket.0, version, &self.key] {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.sign()
    }
}

pub(super) fn create(
    cx: &Cx,
    principal: &AdminPrincipal,
    request: TicketRequest,
) -> Result<api::CreateObjectTicketResponse, AdminError> {
    let bucket = row::parse_bucket_id(&request.bucket_id)?;
    let subject =
        TicketSubject { bucket, key: request.key.into_bytes(), version: request.version_id };
    principal.check_scope(READ_OBJECTS)?;
    let AdminPrincipal::StoredToken(id, row) = principal else {
        // People choose the configured token, so a ticket would allow to guess it offline.
        let advice = "create a token with CreateAdminToken and use that one";
        return Err(AdminError::invalid(format!(
            "the token of the configuration signs no tickets; {advice}"
        )));
    };
    let expires = cx.now().wall.after(TICKET_LIFETIME);
    let tag = URL_SAFE_NO_PAD.encode(subject.sign(&row.hash, expires));
    Ok(api::CreateObjectTicketResponse {
        ticket: format!("{id}.{}.{tag}", expires.0),
        expiration: date::to_iso8601(expires),
    })
}

/// Checks a ticket for this object. Returns the token that has created it.
pub(super) async fn check(
    cx: &Cx,
    tokens: &Tokens,
    ticket: &[u8],
    subject: &TicketSubject,
) -> Result<AdminPrincipal, AdminError> {
    let invalid =
        || AdminError::denied("invalid ticket: it is for another object, or its token ended");
    let parsed = std::str::from_utf8(ticket).ok().and_then(|text| {
        let (id, rest) = text.split_once('.')?;
        let (expires, tag) = rest.split_once('.')?;
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        Some((id, Timestamp(expires.parse().ok()?), tag))
    });
    let (id, expires, tag) = parsed.ok_or_else(invalid)?;
    if expires <= cx.now().wall {
        return Err(AdminError::denied("this ticket has expired; open the object again"));
    }
    let signed = |secret: &[u8; 32]| {
        // Verifying recomputes the tag under another key, so that the duration reveals nothing.
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let expected = subject.sign(secret, expires);
        hmac::verify(&key, &tag, hmac::sign(&key, expected.as_ref()).as_ref()).is_ok()
    };
    let by_token =
        authorize::verify_token(cx, tokens, id, READ_OBJECTS, |row| signed(&row.hash)).await;
    Ok(AdminPrincipal::StoredToken(id.to_owned(), Box::new(by_token?)))
}
