//! Calls about the tokens of this API: create, list, change, delete.
//!
//! A token consists of its id, a dot and a secret. The secret is returned once, when the token is
//! created. Only a hash is stored. A client that may create or change tokens can get any scope. So
//! a scope with either call grants full access, as in Garage.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mews_admin_api::{
    api::{self, ErrorCode, TokenChange},
    call::Call,
};
use mews_base::{
    date, spelling,
    time::{Stamp, Timestamp},
};
use mews_cluster::{quorum, task::Cx, view::View};
use mews_domain::{
    bucket::find::RowSource,
    pager::{Pager, Paging},
};
use mews_store::{
    Batch, Op, Outcome, Table,
    table::{
        self,
        access::Lww,
        key,
        token::{AdminTokenRow, Scope, TokenParent},
    },
};

use crate::{
    auth::{Tokens, hash_token},
    authorize::{
        AdminPrincipal, BACKUP_SCOPE, KEY_INFO_WITHOUT_SECRET, METRICS_SCOPE, READ_OBJECTS,
        WRITE_OBJECTS, is_token_id, read_row, trusts_own_rows,
    },
    error::AdminError,
    query::AdminQuery,
    row,
};

/// Tokens per read, of some 200 bytes each.
const PAGE_ROWS: usize = 1000;

/// A parsed [`TokenChange`]. `None` leaves a field unchanged.
#[derive(Debug)]
struct ParsedTokenChange {
    name: Option<String>,
    expires: Option<Option<Timestamp>>,
    scope: Option<Scope>,
}

fn parse_change(change: TokenChange) -> Result<ParsedTokenChange, AdminError> {
    let expires = row::parse_expiration(change.expiration, change.never_expires.unwrap_or(false))?;
    let scope = change.scope.map(|names| parse_scope(&names)).transpose()?;
    Ok(ParsedTokenChange { name: row::check_name(change.name)?, expires, scope })
}

/// All names that a scope may contain.
fn scope_names() -> impl Iterator<Item = &'static str> {
    let calls = Call::ALL.iter().map(|call| call.name());
    calls.chain([METRICS_SCOPE, READ_OBJECTS, WRITE_OBJECTS, KEY_INFO_WITHOUT_SECRET, BACKUP_SCOPE])
}

fn parse_scope(given: &[String]) -> Result<Scope, AdminError> {
    let mut scope = BTreeSet::new();
    for name in given {
        if name != "*" && !scope_names().any(|known| known == name) {
            let nearest = spelling::find_nearest(scope_names(), name);
            let hint = nearest.map(|nearest| format!("; did you mean {nearest}?"));
            let hint = hint.unwrap_or_default();
            return Err(AdminError::invalid(format!("scope: unknown call `{name}`{hint}")));
        }
        scope.insert(name.clone());
    }
    Ok(if scope.contains("*") { Scope::All } else { Scope::Calls(scope) })
}

fn describe_token(id: &str, row: &AdminTokenRow, now: Timestamp) -> api::GetAdminTokenInfoResponse {
    api::GetAdminTokenInfoResponse {
        id: Some(id.to_owned()),
        created: Some(date::to_iso8601(row.created)),
        name: row.name.value.clone(),
        expiration: row.expires.value.map(date::to_iso8601),
        expired: row.is_expired(now),
        parent: row.parent.clone().map(|parent| match parent {
            TokenParent::Stored(id) => id,
            TokenParent::Configured(_) => "admin_token".to_owned(),
        }),
        scope: match &row.scope.value {
            Scope::All => vec!["*".to_owned()],
            Scope::Calls(names) => names.iter().cloned().collect(),
        },
    }
}

/// A token of the configuration, which has no row.
fn describe_config_token(key: &str, scope: &str) -> api::GetAdminTokenInfoResponse {
    api::GetAdminTokenInfoResponse {
        id: None,
        created: None,
        name: format!("{key} (from the configuration)"),
        expiration: None,
        expired: false,
        parent: None,
        scope: vec![scope.to_owned()],
    }
}

pub(super) fn get_current(cx: &Cx, principal: &AdminPrincipal) -> api::GetAdminTokenInfoResponse {
    match principal {
        AdminPrincipal::ConfigToken => describe_config_token("admin_token", "*"),
        AdminPrincipal::StoredToken(id, row) => describe_token(id, row, cx.now().wall),
    }
}

pub(super) async fn list(
    cx: &Cx,
    tokens: &Tokens,
) -> Result<Vec<api::GetAdminTokenInfoResponse>, AdminError> {
    let now = cx.now().wall;
    let mut rows = read_all(cx).await?;
    rows.sort_by(|(a, x), (b, y)| (x.created, a).cmp(&(y.created, b)));
    let admin = tokens.has_admin().then(|| describe_config_token("admin_token", "*"));
    let metrics =
        tokens.has_metrics().then(|| describe_config_token("metrics_token", METRICS_SCOPE));
    let rows = rows.iter().map(|(id, row)| describe_token(id, row, now));
    Ok(admin.into_iter().chain(metrics).chain(rows).collect())
}

/// All tokens that were not deleted. These are few. Deleted ones are skipped page by page.
async fn read_all(cx: &Cx) -> Result<Vec<(String, AdminTokenRow)>, AdminError> {
    let mut found = BTreeMap::new();
    let mut pager =
        Pager::local(cx, Table::AdminToken, key::ALL).limit(PAGE_ROWS).paging(Paging::UntilEmpty);
    while let Some((key, value)) = pager.next_row().await? {
        let row: AdminTokenRow = table::decode(Table::AdminToken, &value)?;
        if !row.deleted {
            found.insert(String::from_utf8_lossy(&key).into_owned(), row);
        }
    }
    let effective = found.iter().filter_map(|(id, row)| match &row.parent {
        Some(TokenParent::Stored(parent)) => {
            Some((id.clone(), row.clone().limit_to(found.get(parent)?)))
        }
        Some(TokenParent::Configured(_)) | None => Some((id.clone(), row.clone())),
    });
    Ok(effective.collect())
}

pub(super) async fn get(
    cx: &Cx,
    query: &AdminQuery,
) -> Result<api::GetAdminTokenInfoResponse, AdminError> {
    let (id, row) = match (query.get("id"), query.get("search")) {
        (Some(id), None) => (id.to_owned(), read_token(cx, id).await?),
        (None, Some(pattern)) => search_token(read_all(cx).await?, pattern)?,
        (Some(_), Some(_)) | (None, None) => {
            return Err(AdminError::invalid(
                "expected exactly one of the parameters `id` and `search`",
            ));
        }
    };
    Ok(describe_token(&id, &row, cx.now().wall))
}

/// The one token with this name. If there is none, the one whose id has this prefix or whose name
/// contains this text.
fn search_token(
    rows: Vec<(String, AdminTokenRow)>,
    pattern: &str,
) -> Result<(String, AdminTokenRow), AdminError> {
    let lower = pattern.to_lowercase();
    let (mut named, other): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|(_, row)| row.name.value == pattern);
    if named.is_empty() {
        named = other;
        named.retain(|(id, row)| {
            id.starts_with(pattern) || row.name.value.to_lowercase().contains(&lower)
        });
    }
    match (named.pop(), named.len()) {
        (Some(found), 0) => Ok(found),
        (Some(_), more) => {
            let found = more + 1;
            Err(AdminError::invalid(format!(
                "`{pattern}` is ambiguous: {found} tokens match; use a longer prefix of the ID"
            )))
        }
        (None, _) => Err(no_such_token(pattern)),
    }
}

fn no_such_token(id: &str) -> AdminError {
    AdminError::not_found(ErrorCode::NoSuchAdminToken, format!("no admin token has the ID `{id}`"))
}

async fn read_token(cx: &Cx, id: &str) -> Result<AdminTokenRow, AdminError> {
    let row = read_token_or_tombstone(cx, id).await?;
    if row.deleted { Err(no_such_token(id)) } else { Ok(row) }
}

async fn read_token_or_tombstone(cx: &Cx, id: &str) -> Result<AdminTokenRow, AdminError> {
    if !is_token_id(id) {
        return Err(no_such_token(id));
    }
    check_in_cluster(cx.view())?;
    let row: Option<AdminTokenRow> = quorum::get_confirmed_row(cx, id.as_bytes()).await?;
    row.ok_or_else(|| no_such_token(id))
}

pub(super) async fn create(
    cx: &Cx,
    tokens: &Tokens,
    creator: &AdminPrincipal,
    change: TokenChange,
) -> Result<api::CreateAdminTokenResponse, AdminError> {
    let is_session = change.session;
    let parsed = parse_change(change)?;
    let now = cx.now().wall;
    if parsed.expires.flatten().is_some_and(|at| at <= now) {
        return Err(AdminError::invalid("expiration: the date is in the past"));
    }
    let id = hex::encode(cx.random::<12>());
    let token = format!("{id}.{}", URL_SAFE_NO_PAD.encode(cx.random::<32>()));
    let at = Stamp::from_wall(now);
    let hash = hash_token(token.as_bytes());
    let row = AdminTokenRow {
        created: now,
        hash,
        parent: creator.find_session_parent(tokens, &hash).filter(|_| is_session),
        deleted: false,
        name: Lww { at, value: parsed.name.unwrap_or_else(|| "Unnamed token".to_owned()) },
        expires: Lww { at, value: parsed.expires.flatten() },
        scope: Lww { at, value: parsed.scope.unwrap_or(Scope::All) },
    };
    match write_new_token(cx, &id, &row).await {
        // The console is needed most without a quorum. A session grants no more than its parent,
        // and ends with it.
        Err(error) if error.status == 503 && row.parent.is_some() && trusts_own_rows(cx.view()) => {
            write_token_locally(cx, &id, &row).await?;
        }
        written => written?,
    }
    Ok(api::CreateAdminTokenResponse { info: describe_token(&id, &row, now), secret_token: token })
}

pub(super) async fn update(
    cx: &Cx,
    id: &str,
    change: TokenChange,
) -> Result<api::GetAdminTokenInfoResponse, AdminError> {
    if change.session {
        return Err(AdminError::invalid("`session` applies only to a new token"));
    }
    let parsed = parse_change(change)?;
    let mut row = read_token(cx, id).await?;
    let now = cx.now().wall;
    parsed.name.into_iter().for_each(|name| row.name.set(name, now));
    parsed.expires.into_iter().for_each(|expires| row.expires.set(expires, now));
    if let Some(scope) = parsed.scope {
        row.scope.set(scope, now);
        row.scope.renew(now);
    }
    write_changed_token(cx, id, &row).await?;
    Ok(describe_token(id, &row, now))
}

pub(super) async fn delete(
    cx: &Cx,
    principal: &AdminPrincipal,
    query: &AdminQuery,
) -> Result<api::Nothing, AdminError> {
    let id = query.require("id")?;
    let deleted = delete_everywhere(cx, id).await;
    // Without a quorum, the call fails. A used link or a closed session must still end at this
    // node.
    if deleted.as_ref().is_err_and(|error| error.status == 503)
        && principal.token_id() == Some(id)
        && let Some(row) = read_row(cx, id, RowSource::Local).await?
        && row.parent.is_some()
    {
        write_token_locally(cx, id, &AdminTokenRow { deleted: true, ..row }).await?;
    }
    deleted.map(|()| api::Nothing)
}

async fn delete_everywhere(cx: &Cx, id: &str) -> Result<(), AdminError> {
    let row = read_token_or_tombstone(cx, id).await?;
    // Also if it is deleted already, because that deletion may have reached too few nodes.
    write_changed_token(cx, id, &AdminTokenRow { deleted: true, ..row.clone() }).await?;
    if row.deleted { Err(no_such_token(id)) } else { Ok(()) }
}

/// Anti-entropy brings the row to the other nodes.
async fn write_token_locally(cx: &Cx, id: &str, row: &AdminTokenRow) -> Result<(), AdminError> {
    let batch = Batch::new(cx.now().wall, vec![Op::merge(id, row)]);
    Ok(cx.commit(cx.view().node, batch).await.map(Outcome::assert_applied)?)
}

/// Fails before the first layout: no node stores rows yet.
fn check_in_cluster(view: &View) -> Result<(), AdminError> {
    if view.ring.version() > 0 {
        return Ok(());
    }
    Err(AdminError::invalid("this node belongs to no cluster; apply a layout first"))
}

/// A majority is enough, because a node asks a quorum about an unknown token.
async fn write_new_token(cx: &Cx, id: &str, row: &AdminTokenRow) -> Result<(), AdminError> {
    check_in_cluster(cx.view())?;
    let batch = Batch::new(cx.now().wall, vec![Op::merge(id, row)]);
    Ok(quorum::write_full_copy_to_majority(cx, batch).await.map(Outcome::assert_applied)?)
}

async fn write_changed_token(cx: &Cx, id: &str, row: &AdminTokenRow) -> Result<(), AdminError> {
    let batch = Batch::new(cx.now().wall, vec![Op::merge(id, row)]);
    Ok(quorum::write_access_change(cx, batch).await?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse_change(change: Value) -> Result<ParsedTokenChange, String> {
        let change: TokenChange =
            serde_json::from_value(change).map_err(|error| error.to_string())?;
        super::parse_change(change).map_err(|error| error.message)
    }

    #[test]
    fn invalid_token_changes_are_refused() {
        for (change, says) in [
            (json!({ "scope": ["GetClusterHelth"] }), "did you mean GetClusterHealth?"),
            (json!({ "expiration": "soon" }), "invalid date"),
            (json!({ "expiration": "2030-01-01T00:00:00Z", "neverExpires": true }), "exclusive"),
            (json!({ "scopes": ["*"] }), "unknown field"),
        ] {
            let error = parse_change(change.clone()).expect_err(says);
            assert!(error.contains(says), "{change}: {error}");
        }
        let parsed = parse_change(json!({ "scope": ["Metrics", "*"], "expiration": null }));
        let parsed = parsed.expect("it makes sense");
        assert_eq!((parsed.scope, parsed.expires), (Some(Scope::All), None));
        let parsed =
            parse_change(json!({ "neverExpires": true, "scope": ["Metrics", "CreateKey"] }));
        let parsed = parsed.expect("it makes sense");
        let calls = Scope::Calls(["CreateKey".to_owned(), "Metrics".to_owned()].into());
        assert_eq!((parsed.scope, parsed.expires), (Some(calls), Some(None)));
    }

    #[test]
    fn token_search_needs_exactly_one_match() {
        let row = |name: &str| {
            let at = Stamp(1);
            AdminTokenRow {
                created: Timestamp(1),
                hash: [0; 32],
                parent: None,
                deleted: false,
                name: Lww { at, value: name.to_owned() },
                expires: Lww { at, value: None },
                scope: Lww { at, value: Scope::All },
            }
        };
        let rows = vec![
            ("0a".repeat(12), row("Backup")),
            ("0b".repeat(12), row("backup of photos")),
            ("1c".repeat(12), row("dashboard")),
        ];
        let find = |pattern| search_token(rows.clone(), pattern).map(|(id, _)| id[..2].to_owned());
        assert_eq!(find("Backup"), Ok("0a".to_owned()), "a whole name goes first");
        assert_eq!(find("photos"), Ok("0b".to_owned()));
        assert_eq!(find("1c1"), Ok("1c".to_owned()));
        assert_eq!(find("0").map_err(|error| error.status), Err(400));
        assert_eq!(
            find("x").map_err(|error| (error.status, error.code)),
            Err((404, ErrorCode::NoSuchAdminToken))
        );
    }
}
