//! Reports missing and expiring certificates, and orders that keep failing.
//!
//! The configured domains belong to the store. Each website has a problem of its own, so that one
//! lapsed domain hides no other.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{
    effect::PeerError,
    node::{control, gossip::CertificateInfo},
    options::clean_text,
    problem::{self, Problem, REPORTED_MAX, Subject, code},
    task::Cx,
};
use mews_domain::site;

use super::{
    DAY,
    inventory::{DomainState, Inventory},
    retry_delay,
};

pub(super) async fn report_problems(cx: &Cx, inventory: &Inventory<'_>) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let (configured, websites): (Vec<_>, Vec<_>) =
        inventory.domains.iter().partition(|(name, _)| inventory.is_configured(name));
    let infos = configured.iter().map(|domain| describe_certificate(inventory, *domain, now));
    // A missing certificate that is yet to be ordered needs no attention.
    let first =
        infos.min_by_key(|it| (!it.needs_attention(now), it.valid.map(|valid| valid.until)));
    cx.ask(control::ReportCertificate(first)).await;

    let mut problems = Vec::from_iter(find_failing_renewals(inventory, &configured, now));
    for domain in websites {
        if problems.len() < REPORTED_MAX
            && let Some(problem) = find_website_problem(inventory, domain, now)
            && site::find_domain_owner(cx, domain.0).await?.is_some()
        {
            problems.push(problem);
        }
    }
    problem::report(cx, code::CERTIFICATE_RENEWAL, problems).await;
    Ok(())
}

/// The error of a renewal that has failed for a day: weeks before a certificate of 90 days expires.
fn find_lasting_error<'a>(
    inventory: &Inventory<'_>,
    (name, state): (&String, &'a DomainState),
    now: Timestamp,
) -> Option<&'a String> {
    let DomainState { certificate, order, .. } = state;
    let expires_soon = certificate.as_ref()?.valid.expires_soon(now);
    let is_overdue = match inventory.renewal_time(state) {
        // A requested renewal has no date, so estimate its age from its retries. Its certificate
        // may be revoked, so a refusal of further orders counts at once.
        Timestamp(0) => {
            let delays =
                (1..order.failures).map(|it| retry_delay(it, inventory.is_configured(name)));
            order.has_retry_after || delays.sum::<Duration>() >= DAY
        }
        due => now >= due.after(DAY),
    };
    order.error.as_ref().filter(|_| is_overdue || expires_soon)
}

fn find_failing_renewals(
    inventory: &Inventory<'_>,
    configured: &[(&String, &DomainState)],
    now: Timestamp,
) -> Option<Problem> {
    let failing = configured.iter().filter_map(|domain| {
        Some((domain.0.clone(), find_lasting_error(inventory, *domain, now)?))
    });
    let (names, errors): (Vec<_>, Vec<_>) = failing.unzip();
    let seen = format!(
        "The renewal of the TLS certificate {} keeps failing: {}.",
        problem::join_some(&names),
        clean_text(errors.first()?)
    );
    Some(code::CERTIFICATE_RENEWAL.report(Subject::Cluster, seen).acceptable(names.join(",")))
}

fn find_website_problem(
    inventory: &Inventory<'_>,
    (name, state): (&String, &DomainState),
    now: Timestamp,
) -> Option<Problem> {
    let DomainState { certificate, order, .. } = state;
    let (summary, error, extent) = match certificate {
        None => {
            // Only a visit leads to another attempt, so the error of one stranger's visit would
            // stay for ever.
            let is_recent = now < order.began.after(2 * DAY).max(order.next.after(DAY));
            let error =
                order.error.as_ref().filter(|_| is_recent && !order.awaits_second_method(now))?;
            (format!("{name} has no TLS certificate"), error, "failing+missing")
        }
        Some(found) => {
            let error = find_lasting_error(inventory, (name, state), now)?;
            match found.valid.is_expired(now) {
                true => {
                    (format!("The TLS certificate {name} has expired"), error, "failing+missing")
                }
                false => (
                    format!("The renewal of the TLS certificate {name} keeps failing"),
                    error,
                    "failing",
                ),
            }
        }
    };
    let seen = format!("{summary}: {}.", clean_text(error));
    let problem = code::CERTIFICATE_RENEWAL.report(Subject::Bucket(name.clone()), seen);
    Some(problem.acceptable(extent.to_owned()))
}

/// A certificate of another authority counts as missing if it is not about to be replaced: clients
/// may not trust it.
fn describe_certificate(
    inventory: &Inventory<'_>,
    (name, state): (&String, &DomainState),
    now: Timestamp,
) -> CertificateInfo {
    let name = name.clone();
    let error = state.order.error.clone();
    let foreign = state.certificate.as_ref().filter(|found| inventory.is_foreign(found));
    let obstacle = foreign.and_then(|found| match inventory.is_superseded(found) {
        true => error.clone(),
        false => Some(
            "another node has ordered it; set the same directory in [tls.acme] on all nodes"
                .to_owned(),
        ),
    });
    let Some(obstacle) = obstacle else {
        let valid = state.certificate.as_ref().map(|found| found.valid);
        // Any error needs attention, and a single failed attempt must cause no alert.
        let error = error.filter(|_| valid.is_none_or(|valid| valid.expires_soon(now)));
        return CertificateInfo { name, valid, error };
    };
    let error = format!("clients still get the certificate of another authority: {obstacle}");
    CertificateInfo { name, valid: None, error: Some(error) }
}
