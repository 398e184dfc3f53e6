//! `mews tls`.

use std::{
    thread,
    time::{Duration, Instant},
};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{ListCertificatesResponseItem, RenewCertificateRequest, RenewCertificateResponse},
    call,
};
use mews_base::span::format_seconds;
use serde_json::json;

use super::{
    Client, Failure, Output,
    confirm::require_confirmation,
    value::{format_time, or_dash},
};
use crate::{page::Page, terminal};

const WAITING_MESSAGE: &str = "Waiting for the authority. Ctrl-C does not stop the renewal.";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Longer than two orders, one for each kind of challenge.
const RENEWAL_TIMEOUT: Duration = Duration::from_mins(10);

/// After the first failure, the daemon soon tries the other kind of challenge. A longer delay means
/// that both failed.
const RETRY_WAIT_MAX_SECS: u64 = 30;

/// Show and renew TLS certificates from Let's Encrypt or another ACME certificate authority.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "tls",
    example = "  {command_name} list\n  {command_name} renew s3.example.org"
)]
pub struct TlsArgs {
    #[argh(subcommand)]
    command: TlsCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum TlsCommand {
    List(TlsList),
    Renew(TlsRenew),
}

/// List the certificates with their issuer, expiry and last error.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct TlsList {}

/// Order a new certificate now and wait until it is issued. Let's Encrypt allows five per domain
/// per week.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "renew",
    example = "  {command_name} s3.example.org\n  {command_name} --new-keys"
)]
struct TlsRenew {
    /// domain of the certificate
    #[argh(positional)]
    domain: Option<String>,
    /// replace the ACME account, then revoke and replace the certificates of all domains; use after
    /// a theft
    #[argh(switch)]
    new_keys: bool,
    /// skip the confirmation of --new-keys
    #[argh(switch)]
    yes: bool,
}

/// `mews tls`.
pub fn run_tls(client: &Client, args: TlsArgs) -> Result<Output, Failure> {
    match args.command {
        TlsCommand::List(_) => {
            Output::parse(client.call(call::ListCertificates, &[])?, show_certificates)
        }
        TlsCommand::Renew(args) => match (args.domain, args.new_keys) {
            (Some(domain), false) => renew_certificate(client, &domain),
            (None, true) => replace_keys(client, args.yes),
            _ => Err(Failure::usage("expected either a domain, or --new-keys for all domains")),
        },
    }
}

fn show_certificates(all: Vec<ListCertificatesResponseItem>) -> Page {
    if all.is_empty() {
        return Page::new().line("No certificates. A website gets one when a client connects.");
    }
    let rows = all.iter().map(|item| {
        let next = match item.next_order_in_secs {
            _ if item.is_ordering => "under way".to_owned(),
            None => "on demand".to_owned(),
            Some(0) => "now".to_owned(),
            Some(seconds) => format!("in {}", format_seconds(seconds)),
        };
        let expires = item.expiration.as_deref().map_or("missing".to_owned(), format_time);
        [item.domain.clone(), expires, next, or_dash(item.directory.as_ref())]
    });
    let errors = all.iter().filter_map(|item| Some((&item.domain, item.error.as_ref()?)));
    let table = Page::new().table(["domain", "expires", "next order", "authority"], rows);
    errors.fold(table, |page, (domain, error)| {
        page.warning(format!("The last order for {domain} failed: {error}"))
    })
}

fn renew_certificate(client: &Client, domain: &str) -> Result<Output, Failure> {
    let request = client
        .post(call::RenewCertificate, &RenewCertificateRequest { domain: domain.to_owned() })?
        .parse()?;
    terminal::print_message(WAITING_MESSAGE);
    let item = wait_for_renewal(client, &request)?;
    Ok(Output::with_line(json!(item), format_renewal(&item)))
}

fn format_renewal(item: &ListCertificatesResponseItem) -> String {
    let expires = or_dash(item.expiration.as_deref().map(format_time));
    format!("{} has a new certificate. It expires {expires}.", item.domain)
}

fn replace_keys(client: &Client, yes: bool) -> Result<Output, Failure> {
    require_confirmation(
        yes,
        "this revokes all certificates; clients may refuse a domain until it has its new one. \
         Let's Encrypt issues only five in a week for each domain, so after several repetitions, \
         that takes more than a day",
    )?;
    let json = client.call(call::ReplaceCertificateKeys, &[])?;
    let answer = json.parse()?;
    terminal::print_message(&format!("The new account is {}.", terminal::escape(&answer.account)));
    for refusal in &answer.refusals {
        terminal::print_warning(&format!("cannot revoke {}", terminal::escape(refusal)));
    }
    terminal::print_message(WAITING_MESSAGE);
    let mut page = Page::new();
    for renewal in &answer.renewals {
        page = page.line(format_renewal(&wait_for_renewal(client, renewal)?));
    }
    if !answer.refusals.is_empty() {
        return Err(Failure::failed(
            "all keys are new, but the old ones above may still work; ask the authority to revoke \
             them",
        ));
    }
    Ok(Output::with_page(json, page.line("The old account and its certificates are revoked.")))
}

fn wait_for_renewal(
    client: &Client,
    request: &RenewCertificateResponse,
) -> Result<ListCertificatesResponseItem, Failure> {
    let began = Instant::now();
    let domain = &request.domain;
    while began.elapsed() < RENEWAL_TIMEOUT {
        thread::sleep(POLL_INTERVAL);
        let all = client.fetch(call::ListCertificates, &[])?;
        let Some(item) = all.into_iter().find(|item| item.domain == *domain) else { break };
        if is_renewed(&item, request)? {
            return Ok(item);
        }
    }
    Err(Failure::failed(format!(
        "{domain} has no new certificate yet. The renewal continues by itself; see `mews tls list`"
    )))
}

/// Fails once the daemon has given up for some time.
fn is_renewed(
    item: &ListCertificatesResponseItem,
    request: &RenewCertificateResponse,
) -> Result<bool, Failure> {
    if item.id.is_some() && item.id != request.replaces {
        return Ok(true);
    }
    match (&item.error, item.next_order_in_secs) {
        (Some(error), Some(wait)) if !item.is_ordering && wait > RETRY_WAIT_MAX_SECS => {
            Err(Failure::failed(format!(
                "cannot renew {}: {error}. The next attempt follows in {}",
                item.domain,
                format_seconds(wait)
            )))
        }
        (Some(error), None) if !item.is_ordering => {
            Err(Failure::failed(format!("cannot get a certificate for {}: {error}", item.domain)))
        }
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn renewal_succeeds_only_with_another_certificate() {
        let request = sample(&json!({ "domain": "a.b", "replaces": "old" }));
        for (id, error, wait, expected) in [
            ("old", None, 0, Some(false)),
            ("old", Some("port 443 is closed"), 10, Some(false)),
            ("old", Some("port 80 is closed"), 60, None),
            ("new", None, 5_000_000, Some(true)),
        ] {
            let item = sample(&json!({ "id": id, "error": error, "nextOrderInSecs": wait }));
            assert_eq!(is_renewed(&item, &request).ok(), expected, "{id}, {error:?}");
        }
    }
}
