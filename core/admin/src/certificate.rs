//! Calls about the TLS certificates that the cluster gets by ACME.

use std::time::Duration;

use mews_admin_api::api::{self, ErrorCode};
use mews_base::{date, span, time::Timestamp};
use mews_cluster::{node::control, task::Cx};
use mews_domain::site;
use mews_job::certificates::{
    OrderError,
    inventory::{DomainState, Inventory},
    renewal, revocation,
};

use crate::error::AdminError;

async fn read_inventory(cx: &Cx) -> Result<Inventory<'_>, AdminError> {
    let Some(authority) = &cx.view().config.acme else {
        return Err(AdminError::invalid(
            "this node gets no certificates by ACME; add [tls.acme] to its configuration file",
        ));
    };
    if !cx.view().has_role() {
        return Err(AdminError::invalid(
            "a node without a role has no certificates; assign one with `mews layout assign`",
        ));
    }
    Ok(Inventory::read(cx, authority).await?)
}

/// Whether the job orders certificates for this domain.
async fn is_served(cx: &Cx, inventory: &Inventory<'_>, name: &str) -> Result<bool, AdminError> {
    Ok(inventory.is_configured(name) || site::find_domain_owner(cx, name).await?.is_some())
}

pub(super) async fn list(cx: &Cx) -> Result<Vec<api::ListCertificatesResponseItem>, AdminError> {
    let inventory = read_inventory(cx).await?;
    let mut all = Vec::new();
    for (name, state) in &inventory.domains {
        // The orders of deleted websites stay.
        if state.certificate.is_some() || is_served(cx, &inventory, name).await? {
            all.push(describe_domain(&inventory, name, state, cx.now().wall));
        }
    }
    Ok(all)
}

fn describe_domain(
    inventory: &Inventory<'_>,
    name: &str,
    state: &DomainState,
    now: Timestamp,
) -> api::ListCertificatesResponseItem {
    let certificate = state.certificate.as_ref();
    let next = inventory.renewal_time(state).max(inventory.next_attempt(&state.order));
    let issuance = certificate.and_then(|found| found.issuance.as_ref());
    let is_renewed = certificate.is_some() || inventory.is_configured(name);
    // The first certificate of a website needs a visit, but even that must wait for this time.
    let has_time = is_renewed || next > now || state.order.awaits_second_method(now);
    api::ListCertificatesResponseItem {
        domain: name.to_owned(),
        id: certificate.map(|found| found.id.clone()),
        directory: issuance.map(|issuance| issuance.directory.clone()),
        expiration: certificate.map(|found| date::to_iso8601(found.valid.until)),
        next_order_in_secs: has_time.then(|| next.seconds().saturating_sub(now.seconds())),
        is_ordering: now < state.order.until,
        error: state.order.error.clone(),
    }
}

pub(super) async fn renew(
    cx: &Cx,
    request: api::RenewCertificateRequest,
) -> Result<api::RenewCertificateResponse, AdminError> {
    let inventory = read_inventory(cx).await?;
    let name = request.domain.to_ascii_lowercase();
    if !is_served(cx, &inventory, &name).await? {
        let message = format!(
            "no website and no public bucket has the domain `{name}`; see `mews tls list`, or add \
             it to domains in [tls.acme]"
        );
        return Err(AdminError::not_found(ErrorCode::NoSuchCertificate, message));
    }
    let state = inventory.domains.get(&name).cloned().unwrap_or_default();
    let wait =
        inventory.next_attempt(&state.order).seconds().saturating_sub(cx.now().wall.seconds());
    if state.order.has_retry_after && wait > 0 {
        let wait = span::format_duration(Duration::from_secs(wait));
        let reason = state.order.error.as_deref().unwrap_or_default();
        let message = format!(
            "the authority accepts no order for {wait}; Mews retries then. It says: {reason}"
        );
        return Err(AdminError::new(429, ErrorCode::TooManyRequests, message));
    }
    let replaced = renewal::request_renewal(cx, &name).await?;
    if replaced.is_none() && !cx.ask(control::WantCertificate(name.clone())).await {
        let message = "clients are waiting for too many other certificates; try again in a minute";
        return Err(AdminError::new(429, ErrorCode::TooManyRequests, message));
    }
    Ok(api::RenewCertificateResponse { domain: name, replaces: replaced.map(|found| found.id) })
}

/// Revokes before it orders, because a renewal discards the old key, which signs the revocation.
pub(super) async fn replace_keys(
    cx: &Cx,
) -> Result<api::ReplaceCertificateKeysResponse, AdminError> {
    let inventory = read_inventory(cx).await?;
    let unfinished = |error: OrderError| {
        let message = format!("cannot replace all keys: {error}; repeat the command");
        AdminError::new(503, ErrorCode::ServiceUnavailable, message)
    };
    let (account, refusal) =
        revocation::replace_account(cx, inventory.authority).await.map_err(unfinished)?;
    let mut refusals = Vec::from_iter(refusal.map(|error| format!("the account: {error}")));
    let mut renewals = Vec::new();
    for name in inventory.domains.keys() {
        let revoked = revocation::revoke_certificate(cx, inventory.authority, name).await;
        refusals.extend(revoked.map_err(unfinished)?.map(|error| format!("{name}: {error}")));
        // The job renews no certificate that no bucket needs.
        if let Some(old) = renewal::request_renewal(cx, name).await?
            && is_served(cx, &inventory, name).await?
        {
            renewals.push(api::RenewCertificateResponse {
                domain: name.clone(),
                replaces: Some(old.id),
            });
        }
    }
    Ok(api::ReplaceCertificateKeysResponse { account, renewals, refusals })
}
