//! Tests of the S3 handlers on a node in memory.

mod access;
mod acl;
mod buckets;
mod clients;
mod condition_keys;
mod copy;
mod cors;
mod cost;
mod default_checksum;
mod delete;
mod early_answer;
mod future_size;
mod get;
mod health;
mod isolation;
mod lifecycle;
mod list;
mod lock;
mod long_input;
mod minio;
mod multipart;
mod notification;
mod policy;
mod policy_conditions;
mod post;
mod put;
mod quotas;
mod race;
mod refusals;
mod revisions;
mod source_ip;
mod sse;
mod subresources;
mod tagging;
mod unset;
mod versions;
mod webhook_failures;
mod website;

use std::assert_matches;

use mews_core::testing::{Host, Req};
use mews_domain::bucket::find::ResolvedBucket;
use mews_http::RequestHead;
use mews_store::{
    Snapshot, Table,
    table::{
        self,
        access::{AccessKeyRow, AliasRow, BucketRow},
    },
};

use crate::{
    auth,
    call::{self, S3Call},
    request,
};

/// Returns bytes that differ from block to block.
fn test_data(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

fn put_ok(host: &mut Host, target: &str, body: impl Into<bytes::Bytes>) {
    let reply = host.send(Req::put(target, body));
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
}

fn get_ok(host: &mut Host, target: &str) -> Vec<u8> {
    let reply = host.send(Req::get(target));
    assert_eq!(reply.outcome(), "200");
    assert_eq!(reply.body.len() as u64, reply.len);
    reply.body
}

/// Returns the effects since the last call, one per line, without those that every request starts
/// with.
fn take_trace(host: &mut Host) -> String {
    let mut lines = std::mem::take(&mut host.trace);
    lines.retain(|line| line != "Read access_key alias" && line != "Read bucket");
    lines.join("\n")
}

/// Once all intents are done, all data belongs to an object or is queued to be dropped.
fn assert_no_open_intent(host: &Host) {
    use mews_store::table::{self, upload::IntentRow};
    for (_, value) in host.store.rows(Table::Intent) {
        let row: IntentRow = table::decode(Table::Intent, value).expect("an intent");
        assert_matches!(row, IntentRow::Done | IntentRow::Dropped);
    }
}

/// A verified request on an existing bucket, for tests that call handlers directly.
fn build_call(host: &Host, req: Req) -> S3Call {
    let (head, ..) = req.into_head(host.now.wall);
    let request = request::parse(head, &host.view.config).expect("a request");
    let claim = auth::parse_claim(&request, host.now.wall, &host.view.config).expect("a claim");
    let row = |table: Table, key: &[u8]| {
        host.store.get(table, key).expect("a map").expect("a row of that key")
    };
    let key = row(Table::AccessKey, claim.key_id().as_bytes());
    let key: AccessKeyRow = table::decode(Table::AccessKey, &key).expect("a key");
    let verified = claim.verify(&key.secret, &request).expect("a good signature");
    let name = request.bucket.clone().expect("a bucket");
    let alias: AliasRow =
        table::decode(Table::Alias, row(Table::Alias, name.as_bytes())).expect("an alias");
    let id = alias.bucket.value.expect("a bucket of that name");
    let bucket = row(Table::Bucket, &id.0);
    let permissions = key.buckets.get(&id).map_or_default(|each| each.value);
    let bucket: BucketRow = table::decode(Table::Bucket, &bucket).expect("a bucket");
    S3Call {
        request,
        object: None,
        allowed: crate::access::AccessGrant::Everything,
        signer: Some(call::Signer { id: verified.key_id().to_owned(), verified, key: key.into() }),
        bucket: Some(ResolvedBucket {
            read_at: Default::default(),
            name,
            id,
            row: bucket.into(),
            permissions,
            prefixes: Default::default(),
            ignores_policy: false,
            event_context: None,
        }),
    }
}

/// The head of an unsigned request without a body.
pub(crate) fn build_head(method: &str, target: &[u8], headers: &[(&str, &str)]) -> RequestHead {
    let field = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned().into());
    RequestHead {
        method: method.to_owned(),
        target: target.to_vec(),
        headers: headers.iter().map(field).collect(),
        body_len: Some(0),
        peer: String::new(),
        is_secure: false,
        is_http_1_0: false,
    }
}
