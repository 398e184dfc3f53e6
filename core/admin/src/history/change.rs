//! Records each change through the Admin API. The [`Effect`] of a call says how.
//!
//! **Invariant:** a text of a request is recorded only if its field is in [`SHOWN_FIELDS`]. So a
//! new secret stays out by default. A secret in the wrong field is recognised by its form.

use mews_admin_api::{
    api::GetClusterStatusResponse,
    call::{Call, Effect},
    node_names::NodeNames,
    outcome::Outcome,
    value::shorten_id,
};
use mews_base::{
    id::{BucketId, Hash, NodeId},
    secret::{hide_secrets, hide_tokens},
};
use mews_cluster::{
    history::{Action, ActorKind, CONFIG_ACTOR, EntryKind},
    node::Contact,
    task::Cx,
};
use mews_domain::{bucket::find::RowSource, request_log::record_change};
use mews_job::block::inspect;
use mews_store::table::{access::BucketRow, token::TokenParent};
use serde_json::{Value, json};

use super::names::read_bucket_name;
use crate::{
    authorize::{AdminPrincipal, is_token_id, read_row},
    cluster,
    error::AdminError,
    query::AdminQuery,
};

/// Fields and parameters whose texts are no secret in any call.
const SHOWN_FIELDS: &str = "accessKeyId alias blockHashes choice domain errorDocument expiration \
     format globalAlias id indexDocument localAlias lostNodes members name node nodes path prefix \
     prefixes primaryZone problem repairType scope scrub since tags to versionId versioning \
     warning zone zoneRedundancy";

/// Names the token in the request's entries and log lines. A session acts for the token that has
/// created it, because all sessions of the console have the same name.
pub(crate) async fn set_actor(cx: &Cx, principal: &AdminPrincipal) {
    let kind = if principal.has_full_access() { ActorKind::Admin } else { ActorKind::Token };
    let AdminPrincipal::StoredToken(id, row) = principal else {
        return cx.set_actor(kind, CONFIG_ACTOR, "");
    };
    let (id, name) = match &row.parent {
        None => (id.as_str(), row.name.value.clone()),
        Some(TokenParent::Configured(_)) => (CONFIG_ACTOR, String::new()),
        Some(TokenParent::Stored(id)) => (id.as_str(), Box::pin(read_token_name(cx, id)).await),
    };
    cx.set_actor(kind, id, &hide_secrets(&name, |_| false));
}

/// Names the bucket and the object of a call that only reads, for its line in the access log.
pub(crate) fn set_target(cx: &Cx, id: BucketId, bucket: &BucketRow, key: &str) {
    let name = bucket.global_aliases().next().map_or_else(|| id.to_string(), str::to_owned);
    cx.with_facts(|facts| {
        facts.bucket = name;
        facts.key = hide_tokens(key).into_bytes();
    });
}

/// Empty if this node cannot read the row. The ID then identifies the token.
async fn read_token_name(cx: &Cx, id: &str) -> String {
    let row = read_row(cx, id, RowSource::Local).await;
    let row = row.inspect_err(|error| log::warn!("cannot read token {id}: {}", error.message));
    row.ok().flatten().map_or_default(|row| row.name.value)
}

/// A call that is about to change something.
pub(crate) struct PendingChange {
    call: Call,
    bucket_id: Option<BucketId>,
    bucket: String,
    key: String,
    details: Vec<String>,
    /// The hashes in the request that name blocks, and so are no secrets.
    blocks: Vec<Hash>,
    /// The call continues an earlier one.
    has_cursor: bool,
}

impl PendingChange {
    /// Comes before the call, which may remove the name of the bucket or the node.
    pub(crate) async fn begin(
        cx: &Cx,
        call: Call,
        principal: &AdminPrincipal,
        query: &AdminQuery,
        body: &[u8],
    ) -> Option<Self> {
        // The call itself refuses a malformed body.
        let mut body: Value =
            serde_json::from_slice(&mews_base::text::normalize(body)).unwrap_or_default();
        if !call.is_change(&body) {
            return None;
        }
        let mut take = |field| Some(body.get_mut(field)?.take().as_str()?.to_owned());
        let in_query = query.get("id").filter(|_| call.effect() == Effect::ChangesBucket);
        let in_body = take("bucketId");
        let key = in_body.as_ref().and_then(|_| take("key")).unwrap_or_default();
        let bucket_id = in_query.or(in_body.as_deref()).and_then(BucketId::from_hex);
        let mut bucket = String::new();
        if let Some(id) = bucket_id {
            let name = read_bucket_name(cx, id).await;
            let name = name
                .inspect_err(|error| log::warn!("cannot read the name of bucket {id}: {error}"));
            bucket = name.ok().flatten().unwrap_or_default();
        }
        let mut details = Vec::new();
        for name in call.parameters().iter().filter(|name| **name != "id" || in_query.is_none()) {
            describe_value(call, name, &query.get(name).into(), &mut details);
        }
        describe_value(call, "", &body, &mut details);
        if matches!(call, Call::RemoveNode | Call::ApplyRemedy) {
            match Box::pin(cluster::get_status_with_policies(cx)).await {
                Ok(status) => details.extend(describe_step(&status, &body)),
                Err(error) => log::warn!("cannot read the names of the nodes: {error}"),
            }
        }
        if call == Call::DeleteAdminToken
            && let AdminPrincipal::StoredToken(id, row) = principal
            && row.parent.is_some()
            && query.get("id") == Some(id.as_str())
        {
            // Tells a sign-out from the deletion of another session of the same token.
            details.push("session=true".to_owned());
        }
        if call == Call::ForgetNode {
            let names = NodeNames::from_status(&Box::pin(cluster::read_status(cx)).await);
            let name = names.get(body["node"].as_str().unwrap_or_default());
            details.push(format!("nodeName={}", json!(name)));
        }
        if call.effect() == Effect::CreatesBucket {
            let name = body["globalAlias"].as_str().or(body["localAlias"]["alias"].as_str());
            bucket = name.unwrap_or_default().to_owned();
        }
        let blocks = Box::pin(find_blocks(cx, call, &body)).await;
        let has_cursor = !body["cursor"].is_null();
        Some(Self { call, bucket_id, bucket, key, details, blocks, has_cursor })
    }

    pub(crate) fn record(self, cx: &Cx, result: Result<&Value, &AdminError>) {
        let Self { call, mut bucket_id, bucket, key, mut details, blocks, has_cursor } = self;
        let (answer, failure) = match result {
            Ok(answer) if answer["error"].as_object().is_some_and(|nodes| !nodes.is_empty()) => {
                (answer, "FailedOnSomeNodes")
            }
            Ok(answer) => (answer, ""),
            Err(error) => match error.outcome {
                Outcome::Unknown(_) => (&Value::Null, error.code.as_str()),
                Outcome::Changed => (&Value::Null, ""),
                Outcome::Unchanged => return,
            },
        };
        if call.effect() == Effect::CreatesBucket {
            bucket_id = answer["id"].as_str().and_then(BucketId::from_hex);
        } else if call.effect() == Effect::Creates {
            for name in ["id", "accessKeyId"] {
                describe_value(call, name, &answer[name], &mut details);
            }
        } else if call == Call::UndoDeletions {
            let restored = &answer["restored"]["objects"];
            // An undo has a page for every 1,000 keys of the bucket. In a large one, their entries
            // would displace all others.
            if has_cursor && restored == 0 {
                return;
            }
            describe_value(call, "restored", restored, &mut details);
        }
        let kind = EntryKind::Change;
        let operation = call.name();
        let view = cx.view();
        let is_node = |id: &str| {
            NodeId::from_hex(id).is_some_and(|id| {
                id == view.node || view.peers.contains_key(&id) || view.ring.members().contains(&id)
            })
        };
        let is_block = |id: &str| Hash::from_hex(id).is_some_and(|hash| blocks.contains(&hash));
        let detail = &hide_secrets(&details.join(" "), |id| is_node(id) || is_block(id));
        // Many programs name objects by their hashes, and a search needs the whole name.
        let key = hide_tokens(&key);
        cx.with_facts(|facts| (facts.bucket_id, facts.bucket) = (bucket_id, bucket));
        record_change(cx, Action { kind, operation, key: &key, detail, failure });
        cx.with_facts(|facts| {
            facts.key = key.into_bytes();
            // The call is not part of the bucket's traffic.
            facts.bucket_id = None;
        });
    }
}

async fn find_blocks(cx: &Cx, call: Call, body: &Value) -> Vec<Hash> {
    let listed = if call == Call::PurgeBlocks { body } else { &body["blockHashes"] };
    let Some(texts) = listed.as_array() else { return Vec::new() };
    let hashes = texts.iter().take(DETAILS_MAX).filter_map(|text| Hash::from_hex(text.as_str()?));
    let hashes: Vec<Hash> = hashes.collect();
    if hashes.is_empty() {
        return hashes;
    }
    let known = inspect::select_known(cx, hashes).await;
    known.inspect_err(|error| log::warn!("cannot look up blocks: {error}")).unwrap_or_default()
}

/// The nodes of a step by their names, and the answer to a question. The status has them only until
/// the step is done.
pub(crate) fn describe_step(status: &GetClusterStatusResponse, body: &Value) -> Vec<String> {
    let describe_node = |id: &str| {
        let present = status.nodes.iter().map(|node| (&node.id, &node.hostname));
        let gone = status.gone_nodes.iter().map(|node| (&node.id, &node.hostname));
        let found = present.chain(gone).find(|(known, _)| known.eq_ignore_ascii_case(id));
        let name = found.and_then(|(_, name)| name.clone()).unwrap_or_else(|| shorten_id(id));
        format!("nodeName={}", json!(name))
    };
    if let Some(id) = body["node"].as_str() {
        return vec![describe_node(id)];
    }
    let mut remedies = status.problems.iter().filter_map(|problem| problem.remedy.as_ref());
    let Some(remedy) = remedies.find(|it| body["problem"] == it.problem) else { return Vec::new() };
    let Some(choice) = remedy.choices.iter().find(|it| body["choice"] == it.id) else {
        return Vec::new();
    };
    let mut details = vec![format!("choiceKind={}", json!(choice.kind))];
    details.extend(choice.nodes.iter().map(|id| describe_node(id)));
    details.push(format!("answer={}", json!(choice.label)));
    details.push(format!("summary={}", json!(remedy.summary)));
    details
}

/// More values do not fit into an entry.
const DETAILS_MAX: usize = 200;

/// Adds `path=value` for each value that is set.
fn describe_value(call: Call, path: &str, value: &Value, details: &mut Vec<String>) {
    let text = match value {
        _ if details.len() >= DETAILS_MAX => return,
        Value::Null => return,
        // The removal of a quota or of all CORS rules would otherwise leave no trace.
        _ if matches!(call, Call::UpdateBucket | Call::UpdateKey)
            && !path.is_empty()
            && is_empty_setting(value) =>
        {
            "(none)".to_owned()
        }
        Value::Array(items) => {
            return items.iter().for_each(|item| describe_value(call, path, item, details));
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                let is_word =
                    name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_alphabetic());
                let path = format!("{path}.{}", if is_word { name } else { "?" });
                describe_value(call, path.trim_start_matches('.'), value, details);
            }
            return;
        }
        Value::String(text) if !is_shown(call, path, text) => "(hidden)".to_owned(),
        Value::String(_) | Value::Bool(_) | Value::Number(_) => value.to_string(),
    };
    details.push(if path.is_empty() { text } else { format!("{path}={text}") });
}

fn is_empty_setting(value: &Value) -> bool {
    value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(|fields| fields.values().all(Value::is_null))
}

/// The length of the ID of a node. A longer text is probably an invitation.
const ID_LEN_MAX: usize = 64;

fn is_shown(call: Call, path: &str, text: &str) -> bool {
    let is_listed = SHOWN_FIELDS.split(' ').any(|field| path.rsplit('.').next() == Some(field));
    // People paste URLs and whole tokens where a name or an ID belongs.
    let may_be_secret = text.contains("://")
        || (path == "id" && text.len() > ID_LEN_MAX)
        || text.split_once('.').is_some_and(|(id, _)| is_token_id(id));
    // Any other text may be the secret path of an alert target.
    if call == Call::ConnectClusterNodes {
        return text.parse::<Contact>().is_ok() && !text.contains('/');
    }
    (is_listed || call.effect() == Effect::ChangesWithoutSecret) && !may_be_secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_texts_urls_and_tokens_are_hidden() {
        let body = json!({
            "a": { "https://b": 1, "newSecret": ["s"], "on": true, "unset": null, "zone": "attic" },
            "id": format!("{}.secret", "a".repeat(24)),
            "name": "https://example.org/topic",
        });
        let mut details = Vec::new();
        describe_value(Call::CreateKey, "", &body, &mut details);
        let expected =
            r#"a.?=1 a.newSecret=(hidden) a.on=true a.zone="attic" id=(hidden) name=(hidden)"#;
        assert_eq!(details.join(" "), expected);
    }

    #[test]
    fn reads_and_dry_runs_are_no_changes() {
        for call in [Call::InspectObject, Call::ListHistory, Call::RecoverClusterLayout] {
            assert!(!call.is_change(&Value::Null), "{call:?}");
        }
        assert!(Call::RecoverClusterLayout.is_change(&json!({ "version": 2 })));
    }
}
