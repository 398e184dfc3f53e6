//! Authorizes requests to the Admin API.
//!
//! The configuration's admin token permits every call, and its metrics token permits reading
//! metrics. A token made by CreateAdminToken permits what its scope lists, until it expires. All
//! other requests get 403, as in Garage.

pub(super) use mews_admin_api::call::{BACKUP_SCOPE, READ_OBJECTS};
use mews_admin_api::{api::Refusal, call::Call};
use mews_base::{date, id::Tenant, time::Timestamp};
use mews_cluster::{
    quorum,
    task::Cx,
    view::{AccessRows, View},
};
use mews_domain::bucket::find::RowSource;
use mews_store::{
    Table,
    table::{
        self,
        token::{AdminTokenRow, Scope, TokenParent},
    },
};

use crate::{
    auth::{Tokens, constant_time_eq, hash_token, parse_bearer},
    error::AdminError,
};

/// The name of `/metrics` in the scope of a token.
pub(super) const METRICS_SCOPE: &str = "Metrics";

/// Writing and deleting objects by this API, in the scope of a token.
pub(super) const WRITE_OBJECTS: &str = "WriteObjects";

/// GetKeyInfo without `showSecretKey`, in the scope of a token.
pub(super) const KEY_INFO_WITHOUT_SECRET: &str = "GetKeyInfoWithoutSecret";

/// Not for scopes: the operations that either [`READ_OBJECTS`] or [`WRITE_OBJECTS`] permits.
pub(super) const READ_OR_WRITE_OBJECTS: &str = "ReadObjects or WriteObjects";

/// Whether a scope permits `name`, by itself or as a step of something that it names.
fn is_in_scope(scope: &Scope, name: &str) -> bool {
    let others = Call::from_name(name).map_or_default(Call::other_scopes);
    scope.covers(name)
        || name == Call::GetCurrentAdminTokenInfo.name()
        || (name == READ_OR_WRITE_OBJECTS
            && (scope.covers(READ_OBJECTS) || scope.covers(WRITE_OBJECTS)))
        || others.iter().any(|other| scope.covers(other))
}

/// The token that has authorized a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdminPrincipal {
    /// A token of the configuration. Or none, where metrics are public.
    ConfigToken,
    StoredToken(String, Box<AdminTokenRow>),
}

impl AdminPrincipal {
    /// Whether the token permits `name`.
    pub(super) fn covers(&self, name: &str) -> bool {
        match self {
            Self::ConfigToken => true,
            Self::StoredToken(_, row) => is_in_scope(&row.scope.value, name),
        }
    }

    /// Whether the token permits everything.
    pub(super) fn has_full_access(&self) -> bool {
        match self {
            Self::ConfigToken => true,
            Self::StoredToken(_, row) => row.scope.value == Scope::All,
        }
    }

    /// `None` for a token of the configuration.
    pub(super) fn token_id(&self) -> Option<&str> {
        match self {
            Self::ConfigToken => None,
            Self::StoredToken(id, _) => Some(id),
        }
    }

    /// The parent of a new session with this hash. Sessions share one, so that a link can be
    /// deleted after its use.
    pub(super) fn find_session_parent(
        &self,
        tokens: &Tokens,
        hash: &[u8; 32],
    ) -> Option<TokenParent> {
        let configured = || tokens.hash_admin(hash).map(TokenParent::Configured);
        let Self::StoredToken(id, row) = self else { return configured() };
        match &row.parent {
            None => Some(TokenParent::Stored(id.clone())),
            Some(TokenParent::Stored(_)) => row.parent.clone(),
            Some(TokenParent::Configured(_)) => configured(),
        }
    }

    /// Fails unless the token also permits `name`.
    pub(super) fn check_scope(&self, name: &str) -> Result<(), AdminError> {
        let missing = || AdminError::out_of_scope(format!("this token has no access to {name}"));
        self.covers(name).ok_or_else(missing)
    }
}

/// Authorizes a request whose token covers `name`: a call, or [`METRICS_SCOPE`].
pub(super) async fn authorize_request(
    cx: &Cx,
    tokens: &Tokens,
    authorization: Option<&[u8]>,
    name: &str,
) -> Result<AdminPrincipal, AdminError> {
    let configured = if name == METRICS_SCOPE {
        tokens.allows_metrics(authorization)
    } else {
        tokens.is_admin(authorization)
    };
    if configured {
        // Metrics may be public.
        if name != METRICS_SCOPE {
            cx.set_tenant(Tenant::OPERATOR);
        }
        return Ok(AdminPrincipal::ConfigToken);
    }
    let Some(token) = authorization.and_then(parse_bearer) else {
        return Err(AdminError::denied(
            "the Authorization header must have the form `Bearer TOKEN`",
        ));
    };
    let Some(id) = parse_token_id(token) else { return Err(invalid_token()) };
    let row =
        verify_token(cx, tokens, id, name, |row| constant_time_eq(&row.hash, &hash_token(token)))
            .await?;
    cx.set_tenant(Tenant::of(id));
    Ok(AdminPrincipal::StoredToken(id.to_owned(), Box::new(row)))
}

/// Finds the token with this ID, if it covers `name` at this time. `is_proven` tells whether the
/// request has proven that it knows the token.
pub(super) async fn verify_token(
    cx: &Cx,
    tokens: &Tokens,
    id: &str,
    name: &str,
    is_proven: impl Fn(&AdminTokenRow) -> bool,
) -> Result<AdminTokenRow, AdminError> {
    let view = cx.view();
    if !is_token_id(id) {
        return Err(invalid_token());
    }
    let now = cx.now().wall;
    let own = read_effective_row(cx, tokens, id, RowSource::Local).await?;
    let checked = check_token_row(own, &is_proven, name, now);
    // This node's copy may be outdated: it may lack a new token, or a deletion.
    if let Ok(row) = &checked
        && trusts_own_rows(view)
    {
        check_call_without_quorum(view, row, name)?;
        return checked;
    }
    if quorum::has_single_full_copy(view) || view.ring.version() == 0 {
        return checked;
    }
    let confirmed = read_effective_row(cx, tokens, id, RowSource::Quorum).await?;
    check_token_row(confirmed, &is_proven, name, now)
}

/// Whether this node judges a token by its own rows, without asking a quorum.
pub(super) fn trusts_own_rows(view: &View) -> bool {
    view.has_role() && view.access_rows != AccessRows::Unconfirmed
}

/// A node that cannot learn of deleted tokens lets them only monitor it. The sessions of the
/// configuration's token keep their scope, so that the operator can recover the cluster.
fn check_call_without_quorum(
    view: &View,
    row: &AdminTokenRow,
    name: &str,
) -> Result<(), AdminError> {
    let monitoring = [Call::GetClusterStatus.name(), Call::GetClusterHealth.name(), METRICS_SCOPE];
    // Signing out is allowed, because a session must be able to end. That is safe, because without
    // a quorum the call deletes no token but the session's own.
    let is_sign_out = row.parent.is_some() && name == Call::DeleteAdminToken.name();
    if view.access_rows != AccessRows::Unavailable
        || matches!(row.parent, Some(TokenParent::Configured(_)))
        || monitoring.contains(&name)
        || is_sign_out
    {
        return Ok(());
    }
    Err(AdminError::unavailable(
        "this node reaches too few nodes to know whether the token is still valid, so the token \
         is good only for monitoring. Use another node, or run `mews fix` or `mews console` on this \
         node, with its own token instead of --token or MEWS_ADMIN_TOKEN",
    ))
}

/// The row of a token. That of a session has the limits of its parent.
async fn read_effective_row(
    cx: &Cx,
    tokens: &Tokens,
    id: &str,
    source: RowSource,
) -> Result<Option<AdminTokenRow>, AdminError> {
    let Some(row) = read_row(cx, id, source).await? else { return Ok(None) };
    Ok(match &row.parent {
        None => Some(row),
        Some(TokenParent::Configured(hash)) => {
            (tokens.hash_admin(&row.hash) == Some(*hash)).then_some(row)
        }
        Some(TokenParent::Stored(id)) => {
            let parent = read_row(cx, id, source).await?;
            parent.map(|parent| row.limit_to(&parent))
        }
    })
}

pub(super) async fn read_row(
    cx: &Cx,
    id: &str,
    source: RowSource,
) -> Result<Option<AdminTokenRow>, AdminError> {
    let value = source.get(cx, Table::AdminToken, id.into()).await?;
    Ok(value.map(|value| table::decode(Table::AdminToken, &value)).transpose()?)
}

/// The id of a token: the text before the dot.
fn parse_token_id(token: &[u8]) -> Option<&str> {
    let (id, _) = std::str::from_utf8(token).ok()?.split_once('.')?;
    is_token_id(id).then_some(id)
}

/// Whether a text has the form of the ids that [`crate::token`] makes.
pub(super) fn is_token_id(text: &str) -> bool {
    text.len() == 24 && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

fn invalid_token() -> AdminError {
    AdminError::denied("invalid token: it does not exist or was deleted")
        .with_refusal(Refusal::InvalidToken)
}

/// The row of a token, if the request has proven that it knows it and the token covers `name` at
/// this time.
fn check_token_row(
    row: Option<AdminTokenRow>,
    is_proven: &impl Fn(&AdminTokenRow) -> bool,
    name: &str,
    now: Timestamp,
) -> Result<AdminTokenRow, AdminError> {
    let row = row.filter(|row| is_proven(row) && !row.deleted);
    let Some(row) = row else { return Err(invalid_token()) };
    if let Some(at) = row.expires.value.filter(|_| row.is_expired(now)) {
        let message = format!("this token has expired at {}", date::to_iso8601(at));
        return Err(AdminError::denied(message).with_refusal(Refusal::InvalidToken));
    }
    match &row.scope.value {
        scope if is_in_scope(scope, name) => Ok(row),
        scope if name == Call::GetKeyInfo.name() && scope.covers(KEY_INFO_WITHOUT_SECRET) => {
            Ok(row)
        }
        Scope::Calls(names) => {
            let names: Vec<&str> = names.iter().map(|name| &**name).collect();
            let names = if names.is_empty() { "empty".to_owned() } else { names.join(", ") };
            Err(AdminError::out_of_scope(format!(
                "this token has no access to {name}: its scope is {names}"
            )))
        }
        Scope::All => unreachable!("it covers every name"),
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Stamp;
    use mews_store::table::access::Lww;

    use super::*;

    const ID: &str = "0123456789abcdef01234567";

    fn token_row(scope: Scope, expires: Option<u64>) -> AdminTokenRow {
        let at = Stamp(1);
        AdminTokenRow {
            created: Timestamp(1),
            hash: hash_token(format!("{ID}.secret").as_bytes()),
            deleted: false,
            parent: None,
            name: Lww { at, value: String::new() },
            expires: Lww { at, value: expires.map(Timestamp) },
            scope: Lww { at, value: scope },
        }
    }

    #[test]
    fn token_permits_only_its_scope_until_it_expires() {
        let check = |row: &AdminTokenRow, secret: &str, name: &str| {
            let token = format!("{ID}.{secret}");
            let is_proven =
                |row: &AdminTokenRow| constant_time_eq(&row.hash, &hash_token(token.as_bytes()));
            let checked = check_token_row(Some(row.clone()), &is_proven, name, Timestamp(100));
            checked.map(drop).map_err(|error| (error.status, error.message))
        };
        let all = token_row(Scope::All, None);
        assert_eq!(check(&all, "secret", "ListKeys"), Ok(()));
        assert_eq!(check(&all, "secret", METRICS_SCOPE), Ok(()));
        for (row, secret, says) in [
            (all.clone(), "secreT", "invalid token"),
            (all.clone(), "", "invalid token"),
            (AdminTokenRow { deleted: true, ..all.clone() }, "secret", "invalid token"),
            (token_row(Scope::All, Some(100)), "secret", "expired at 1970-01-01T00:00:00.100Z"),
            (token_row(Scope::Calls([].into()), None), "secret", "scope is empty"),
        ] {
            let (status, message) = check(&row, secret, "ListKeys").expect_err(says);
            assert!(status == 403 && message.contains(says), "{status} {message}");
        }
        assert_eq!(check(&token_row(Scope::All, Some(101)), "secret", "ListKeys"), Ok(()));
        let narrow = Scope::Calls(["GetKeyInfo".to_owned(), "ListKeys".to_owned()].into());
        let narrow = token_row(narrow, None);
        assert_eq!(check(&narrow, "secret", "ListKeys"), Ok(()));
        let (_, message) = check(&narrow, "secret", "ListBuckets").expect_err("not named");
        assert!(message.contains("no access to ListBuckets: its scope is GetKeyInfo, ListKeys"));
        for ended in [None, Some(token_row(Scope::All, Some(1)))] {
            let error = check_token_row(ended, &|_| true, "ListKeys", Timestamp(1)).err();
            assert_eq!(error.and_then(|it| it.refusal), Some(Refusal::InvalidToken));
        }
    }

    #[test]
    fn token_id_is_the_text_before_the_dot() {
        assert_eq!(parse_token_id(format!("{ID}.x").as_bytes()), Some(ID));
        for token in ["", ".", ID, "0123.x", "0123456789ABCDEF01234567.x"] {
            assert_eq!(parse_token_id(token.as_bytes()), None, "{token}");
        }
    }
}
