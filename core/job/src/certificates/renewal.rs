//! Moves the renewal of a certificate: to the time that its authority suggests (ARI, RFC 9773), or
//! to the present for an operator.

use std::time::Duration;

use mews_base::time::Timestamp;
use mews_cluster::{
    acme::{AcmeCommand, AcmeErrorKind, AcmeReport, RenewalInfo},
    effect::PeerError,
    task::Cx,
};
use mews_domain::certificate::{ORDERS, OrderState, RENEWAL_PLANS, RenewalPlan};

use super::{
    DAY, HOUR, MINUTE, edit_setting,
    inventory::{CertificateSummary, DomainState, Inventory},
    is_claimed, read_certificate, write_setting,
};
use crate::report::note;

/// Clients that wait for a first certificate also wait for these checks.
const CHECKS_PER_RUN: usize = 4;

/// The time between two checks if the authority names none, as the RFC recommends.
const CHECK_INTERVAL: Duration = HOUR.saturating_mul(6);

/// Asks the authority about the certificates whose next check is due.
pub(super) async fn check_renewal_info(
    cx: &Cx,
    inventory: &Inventory<'_>,
) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let is_due = |(_, state): &(&String, &DomainState)| {
        state.certificate.as_ref().is_some_and(|found| !inventory.is_foreign(found))
            && now < inventory.renewal_time(state)
            && state.current_plan().is_none_or(|plan| needs_check(cx, plan))
    };
    for (name, _) in inventory.domains.iter().filter(is_due).take(CHECKS_PER_RUN) {
        let Some(certificate) = read_certificate(cx, name).await? else { continue };
        let summary = CertificateSummary::from(&certificate);
        let directory = inventory.authority.directory.clone();
        let answer =
            cx.acme(AcmeCommand::RenewalInfo { directory, chain: certificate.chain }).await;
        let (renew_at, wait) = match &answer {
            Ok(AcmeReport::RenewalInfo(Some(info))) => (
                Some(choose_renewal_time(&summary, info)),
                info.retry_after.unwrap_or(CHECK_INTERVAL),
            ),
            Ok(AcmeReport::RenewalInfo(None)) => (None, DAY),
            Ok(other) => panic!("asked for renewal information, the host answered {other:?}"),
            Err(error) => {
                note!("cannot ask when to renew the TLS certificate {name}: {error}");
                let is_outage = error.kind == AcmeErrorKind::Unavailable;
                let wait = if is_outage { HOUR } else { CHECK_INTERVAL };
                (None, wait.max(error.retry_after.unwrap_or_default()))
            }
        };
        if let Ok(AcmeReport::RenewalInfo(Some(RenewalInfo { explanation: Some(url), .. }))) =
            &answer
        {
            log::info!("the authority explains the renewal time of {name} at {url:?}");
        }
        let next_check = now.after(wait.clamp(MINUTE, DAY));
        let plan = RenewalPlan { certificate: summary.id, renew_at, next_check };
        update_plan(cx, name, &plan).await?;
        // Each further check could wait for its timeout.
        if answer.is_err() {
            break;
        }
    }
    Ok(())
}

/// Whether to ask the authority again. An operator's plan stays until its certificate is replaced.
fn needs_check(cx: &Cx, plan: &RenewalPlan) -> bool {
    plan.renew_at != Some(Timestamp(0)) && !cx.view().is_pending(plan.next_check, cx.now(), DAY)
}

/// Stores the result of a check. A plan that an operator or another node has stored meanwhile
/// stays.
async fn update_plan(cx: &Cx, name: &str, plan: &RenewalPlan) -> Result<(), PeerError> {
    let updated = edit_setting(cx, &RENEWAL_PLANS, name, |row| {
        let old = RENEWAL_PLANS.parse(row)?.filter(|old| old.certificate == plan.certificate);
        if old.as_ref().is_none_or(|old| needs_check(cx, old)) {
            let renew_at = plan.renew_at.or(old.and_then(|old| old.renew_at));
            RENEWAL_PLANS.set(
                row,
                Some(&RenewalPlan { renew_at, ..plan.clone() }),
                cx.own_time().date(),
            );
        }
        Ok(())
    });
    updated.await.map(drop)
}

/// A time in the suggested window. It follows from the certificate's hash, so that all nodes and
/// checks agree.
fn choose_renewal_time(certificate: &CertificateSummary, info: &RenewalInfo) -> Timestamp {
    let random = u64::from_str_radix(&certificate.id, 16).unwrap_or_default();
    let offset = random.checked_rem(info.end.0.saturating_sub(info.start.0)).unwrap_or_default();
    // A wrong window must neither let the certificate expire, nor cause one order after the other.
    let obtained = certificate.issuance.as_ref().map(|issuance| issuance.obtained);
    // A date after the certificate's life is from a wrong clock.
    let obtained = obtained.filter(|at| *at < certificate.valid.until);
    let earliest = obtained.map_or(Timestamp(0), |at| at.after(HOUR));
    Timestamp(info.start.0 + offset).max(earliest).min(certificate.valid.latest_renewal_time())
}

/// Makes a domain due now, and ends its delay after failures. An order that is under way continues.
pub async fn request_renewal(cx: &Cx, name: &str) -> Result<Option<CertificateSummary>, PeerError> {
    let now = cx.own_time().date();
    let reset = edit_setting(cx, &ORDERS, name, |row| {
        let state = ORDERS.parse(row)?.unwrap_or_default();
        if !is_claimed(cx, &state) && !state.is_claimed_by(cx.view().node, now) {
            let reset = OrderState { began: state.began, ..OrderState::default() };
            ORDERS.set(row, Some(&reset), now);
        }
        Ok(())
    });
    reset.await?;
    let Some(certificate) = read_certificate(cx, name).await? else { return Ok(None) };
    let summary = CertificateSummary::from(&certificate);
    let plan = RenewalPlan {
        certificate: summary.id.clone(),
        renew_at: Some(Timestamp(0)),
        next_check: summary.valid.until,
    };
    write_setting(cx, &RENEWAL_PLANS, name, Some(&plan)).await?;
    Ok(Some(summary))
}
