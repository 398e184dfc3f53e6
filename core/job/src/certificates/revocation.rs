//! Makes stolen private keys worthless: that of the account, and those of the certificates.

use mews_cluster::{
    acme::{AcmeCommand, AcmeError, AcmeErrorKind, Authority},
    task::Cx,
};
use mews_domain::{bucket::find::RowSource, certificate::ACCOUNTS};

use super::{OrderError, read_certificate, register_account, write_setting};

/// Replaces the account, whose authorizations would get a thief new certificates. Returns the URL
/// of the new one, and the authority's refusal to deactivate the old one: the thief may have
/// changed its key.
pub async fn replace_account(
    cx: &Cx,
    authority: &Authority,
) -> Result<(String, Option<AcmeError>), OrderError> {
    let row = ACCOUNTS.read_row(cx, RowSource::Quorum, &authority.directory).await?;
    // Register first: an authority may refuse a second account.
    let created = register_account(cx, authority).await?;
    let mut refusal = None;
    if let Some(account) = ACCOUNTS.parse(&row)? {
        let directory = authority.directory.clone();
        refusal = cx.acme(AcmeCommand::Deactivate { directory, account }).await.err();
    }
    // The next attempt needs the old key.
    if let Some(error) = refusal.take_if(|error| is_temporary(error)) {
        return Err(error.into());
    }
    write_setting(cx, &ACCOUNTS, &authority.directory, Some(&created)).await?;
    Ok((created.url, refusal))
}

/// Revokes the certificate of a domain, if it has a valid one. Returns the authority's refusal.
pub async fn revoke_certificate(
    cx: &Cx,
    authority: &Authority,
    name: &str,
) -> Result<Option<AcmeError>, OrderError> {
    let stored = read_certificate(cx, name).await?;
    let Some(certificate) = stored.filter(|found| !found.valid.is_expired(cx.own_time().date()))
    else {
        return Ok(None);
    };
    let issuer = certificate.issuance.as_ref().map(|issuance| &issuance.directory);
    let directory = issuer.unwrap_or(&authority.directory).clone();
    // A former authority may never answer again.
    let is_current = directory == authority.directory;
    match cx.acme(AcmeCommand::Revoke { directory, certificate }).await {
        Err(error) if is_current && is_temporary(&error) => Err(error.into()),
        result => Ok(result.err()),
    }
}

fn is_temporary(error: &AcmeError) -> bool {
    error.kind == AcmeErrorKind::Unavailable || error.retry_after.is_some()
}
