//! Gets and renews the cluster's TLS certificates by ACME.
//!
//! Every node runs this job. Before a node orders a certificate, it claims the order's row. So one
//! node orders, and another one takes over if that fails. If two nodes claim a row at the same
//! moment, both may order: that costs the authority some work, and the later certificate stays. All
//! delays are in the rows, so that no restart makes the cluster ask more often than the authority
//! allows.

mod budget;
pub mod inventory;
mod problems;
pub mod renewal;
pub mod revocation;

use std::{collections::BTreeSet, time::Duration};

use budget::OrderBudget;
use inventory::{CertificateSummary, DomainState, Inventory};
use mews_base::{backoff::Backoff, span};
use mews_cluster::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Authority, Certificate,
        Issuance, Method,
    },
    effect::PeerError,
    flow::Window,
    node::control,
    quorum,
    task::{Cx, Reason},
};
use mews_domain::{
    bucket::find::RowSource,
    certificate::{ACCOUNTS, CERTIFICATES, ORDERS, OrderState},
    setting::ClusterSetting,
    site,
};
use mews_store::table::access::SettingRow;
use serde::{Serialize, de::DeserializeOwned};

use crate::{JobOutcome, report::note};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const WEEK: Duration = DAY.saturating_mul(7);

/// How long a node may take for an order. It has three steps at most, and the host gives up each
/// after 90 s.
const CLAIM_DURATION: Duration = MINUTE.saturating_mul(5);

/// How long a node waits for concurrent claims of others.
const CLAIM_RACE_WAIT: Duration = Duration::from_millis(300);

/// How long clients wait for a certificate that another node orders.
const PEER_ORDER_TIMEOUT: Duration = Duration::from_secs(15);

const CONCURRENT_ORDERS: usize = 4;

/// The number of failures after which a configured domain is tried only daily. Let's Encrypt pauses
/// a domain after 1,152 failures in a row, and forgives one a day.
const HOURLY_FAILURES_MAX: u32 = 240;

/// In characters, for the status.
const ERROR_LEN_MAX: usize = 300;

/// The delay after so many failures: 10 s, 1, 6 and 36 minutes, and so on, up to an hour for
/// configured domains, and a day for others. Let's Encrypt allows five failures an hour for a
/// domain.
fn retry_delay(failures: u32, is_configured: bool) -> Duration {
    let max = if is_configured && failures < HOURLY_FAILURES_MAX { HOUR } else { DAY };
    Backoff { first: Duration::from_secs(10), max, factor: 6 }.delay(failures.saturating_sub(1))
}

/// The longest delay after an authority did not answer, because it has counted no failure.
const OUTAGE_DELAY_MAX: Duration = MINUTE.saturating_mul(10);

/// The delay after a new certificate that is due at once, which shows a wrong clock. Let's Encrypt
/// issues five in a week for a name. Other orders get no delay, because an authority may demand a
/// renewal at any time.
const WRONG_CLOCK_DELAY: Duration = DAY.saturating_mul(2);

/// Orders all certificates that are due.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let Some(authority) = &cx.view().config.acme else { return Ok(JobOutcome::Done) };
    let wanted: BTreeSet<String> =
        cx.ask(control::ListWantedCertificates).await.into_iter().collect();
    // A node without a role has no copy of the rows.
    let has_role = cx.view().has_role();
    let result = if has_role { Box::pin(order_due(cx, authority, &wanted)).await } else { Ok(()) };
    for name in wanted {
        wake_waiting_clients(cx, &name).await;
    }
    result?;
    let inventory = Inventory::read(cx, authority).await?;
    Box::pin(problems::report_problems(cx, &inventory)).await?;
    if has_role {
        Box::pin(renewal::check_renewal_info(cx, &inventory)).await?;
    }
    Ok(JobOutcome::Done)
}

async fn wake_waiting_clients(cx: &Cx, name: &str) {
    cx.ask(control::SettleCertificate(name.to_owned())).await;
}

async fn order_due(
    cx: &Cx,
    authority: &Authority,
    wanted: &BTreeSet<String>,
) -> Result<(), PeerError> {
    let mut inventory = Inventory::read(cx, authority).await?;
    for name in wanted {
        inventory.domains.entry(name.clone()).or_default();
    }
    let inventory = &inventory;
    let due = list_due_domains(cx, inventory, wanted).await?;
    let mut window = Window::new(CONCURRENT_ORDERS);
    let mut result = Ok(());
    for (name, state) in due {
        if window.is_full() {
            result = result.and(window.next().await.unwrap_or(Ok(())));
        }
        window.push(async move {
            let ended = obtain_certificate(cx, inventory, name, state).await;
            wake_waiting_clients(cx, name).await;
            ended
        });
    }
    while let Some(ended) = window.next().await {
        result = result.and(ended);
    }
    result
}

/// The domains whose certificates are to be ordered now. The configured ones come first.
async fn list_due_domains<'a>(
    cx: &Cx,
    inventory: &'a Inventory<'_>,
    wanted: &BTreeSet<String>,
) -> Result<Vec<(&'a String, &'a DomainState)>, PeerError> {
    let now = cx.own_time().date();
    let is_due = |(_, state): &(&String, &DomainState)| {
        now >= inventory.renewal_time(state)
            && (now >= inventory.next_attempt(&state.order) || is_claimed(cx, &state.order))
    };
    let (mut due, others): (Vec<_>, Vec<_>) = inventory
        .domains
        .iter()
        .filter(is_due)
        .partition(|(name, _)| inventory.is_configured(name));
    let mut budget = OrderBudget::new(inventory, now);
    for (name, state) in others {
        let certificate = state.certificate.as_ref();
        if certificate.is_none() && !wanted.contains(name) && !state.order.awaits_second_method(now)
        {
            continue;
        }
        if site::find_domain_owner(cx, name).await?.is_none() {
            // Another node may serve this domain by its own configuration.
            let agreed = cx.view().agreed_time(cx.now());
            let is_expired = |found: &&CertificateSummary| {
                agreed.is_some_and(|it| it.has_reached(found.valid.until))
            };
            if let Some(certificate) = certificate.filter(is_expired) {
                delete_certificate(cx, name, &certificate.id).await?;
            }
            continue;
        }
        let is_renewal = certificate.is_some_and(|found| !inventory.is_foreign(found));
        if !is_renewal && let Err(limit) = budget.admit_order(name) {
            // A foreign certificate is replaced without a visit.
            if certificate.is_none() {
                record_limit(cx, (name, &state.order), &limit).await?;
            }
            continue;
        }
        due.push((name, state));
    }
    Ok(due)
}

/// Stores the limit for which a domain gets no certificate yet, so that the status can name it.
async fn record_limit(
    cx: &Cx,
    (name, known): (&str, &OrderState),
    limit: &str,
) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let error = Some(format!("it must wait, because {limit}"));
    // Each visit comes here, and must not cause a write.
    if known.error == error && now < known.next.after(HOUR) {
        return Ok(());
    }
    note!("no TLS certificate for {name} yet: {limit}");
    let recorded = edit_setting(cx, &ORDERS, name, |row| {
        let state = ORDERS.parse(row)?.unwrap_or_default();
        if !is_claimed(cx, &state) {
            let next = state.next.max(now);
            ORDERS.set(row, Some(&OrderState { error: error.clone(), next, ..state }), now);
        }
        Ok(())
    });
    recorded.await.map(drop)
}

/// Deletes a certificate that has expired, and that no bucket needs any more.
async fn delete_certificate(cx: &Cx, name: &str, id: &str) -> Result<(), PeerError> {
    log::info!(
        "deleting the TLS certificate {name}: no website and no public bucket has this domain"
    );
    let deleted = edit_setting(cx, &CERTIFICATES, name, |row| {
        if CERTIFICATES.parse(row)?.is_some_and(|found| CertificateSummary::from(&found).id == id) {
            row.document.set(None, cx.own_time().date());
        }
        Ok(())
    });
    deleted.await.map(drop)
}

/// The certificate of a domain, as a majority of the nodes has it.
async fn read_certificate(cx: &Cx, name: &str) -> Result<Option<Certificate>, PeerError> {
    CERTIFICATES.get(cx, RowSource::Quorum, name).await
}

/// Replaces the contents of a row, on every node that can be reached.
async fn write_setting<T: Serialize + DeserializeOwned>(
    cx: &Cx,
    setting: &ClusterSetting<T>,
    name: &str,
    contents: Option<&T>,
) -> Result<(), PeerError> {
    let written = edit_setting(cx, setting, name, |row| {
        setting.set(row, contents, cx.own_time().date());
        Ok(())
    });
    written.await.map(drop)
}

/// Changes a row, and returns it. It is an error if concurrent writers replace the change.
async fn edit_setting<T>(
    cx: &Cx,
    setting: &ClusterSetting<T>,
    name: &str,
    change: impl Fn(&mut SettingRow) -> Result<(), PeerError>,
) -> Result<SettingRow, PeerError> {
    setting.edit(cx, name, change).await?.ok_or(PeerError::Busy)
}

/// Orders a certificate, unless another node has it or orders it.
async fn obtain_certificate(
    cx: &Cx,
    inventory: &Inventory<'_>,
    name: &str,
    known: &DomainState,
) -> Result<(), PeerError> {
    let stored = read_certificate(cx, name).await?;
    let certificate = stored.as_ref().map(CertificateSummary::from);
    let confirmed = DomainState { certificate, ..known.clone() };
    if cx.own_time().date() < inventory.renewal_time(&confirmed) {
        return Ok(());
    }
    let Some(state) = claim_order(cx, inventory, name).await? else {
        return wait_for_peer_order(cx, name).await;
    };
    // Another node may have finished its order just before the claim.
    if read_certificate(cx, name).await? != stored {
        let released = OrderState { began: state.began, ..OrderState::default() };
        return write_setting(cx, &ORDERS, name, Some(&released)).await;
    }
    let authority = inventory.authority;
    log::info!("ordering a TLS certificate for {name} from {}", authority.directory);
    let is_renewal = confirmed.certificate.is_some_and(|found| !inventory.is_foreign(&found));
    let replaced = stored.filter(|_| is_renewal);
    let ended = match place_order(cx, authority, name, &state, replaced.as_ref()).await {
        Ok(issued) => {
            let obtained = cx.own_time().date();
            let first_obtained = replaced.map_or(obtained, |old| {
                old.issuance.map_or(old.valid.from, |issuance| issuance.first_obtained)
            });
            let issuance =
                Issuance { directory: authority.directory.clone(), obtained, first_obtained };
            let issued = Certificate { issuance: Some(issuance), ..issued };
            write_setting(cx, &CERTIFICATES, name, Some(&issued)).await?;
            log::info!("new TLS certificate for {name}");
            let mut ended = OrderState { began: state.began, ..OrderState::default() };
            if obtained >= issued.valid.renewal_time() {
                ended.next = obtained.after(WRONG_CLOCK_DELAY);
            }
            ended
        }
        Err(OrderError::Peer(error)) => return Err(error),
        Err(OrderError::Acme(error)) => record_failure(cx, inventory, name, &state, &error),
    };
    write_setting(cx, &ORDERS, name, Some(&ended)).await
}

/// Logs a failed attempt, and returns the order's new state.
fn record_failure(
    cx: &Cx,
    inventory: &Inventory<'_>,
    name: &str,
    state: &OrderState,
    error: &AcmeError,
) -> OrderState {
    let delay = retry_delay(state.failures, inventory.is_configured(name));
    let is_unavailable = error.kind == AcmeErrorKind::Unavailable;
    let delay = if is_unavailable { delay.min(OUTAGE_DELAY_MAX) } else { delay };
    // No limit of Let's Encrypt lasts longer, and a wrong header must not end all renewals.
    let retry_after = error.retry_after.unwrap_or_default().min(WEEK);
    let has_retry_after = retry_after >= delay;
    let delay = delay.max(retry_after);
    let wait = span::format_duration(delay);
    note!("cannot get a TLS certificate for {name}: {error}; retrying in {wait}");
    OrderState {
        began: state.began,
        failures: state.failures,
        error: Some(error.reason.chars().take(ERROR_LEN_MAX).collect()),
        next: cx.own_time().after(delay),
        has_retry_after,
        directory: state.directory.clone(),
        ..OrderState::default()
    }
}

/// Whether another node that is up has claimed the order.
fn is_claimed(cx: &Cx, state: &OrderState) -> bool {
    let view = cx.view();
    let mut up = view.peers.iter().filter(|(_, peer)| peer.up);
    !view.latest_time(cx.now()).is_misdated(state.began)
        && up.any(|(node, _)| state.is_claimed_by(*node, cx.own_time().date()))
}

/// Claims the order of a certificate. `None` if another node that is up has claimed it, or has just
/// failed.
///
/// An attempt counts as failed until it has succeeded. So nodes that crash during orders do not
/// repeat them at once.
async fn claim_order(
    cx: &Cx,
    inventory: &Inventory<'_>,
    name: &str,
) -> Result<Option<OrderState>, PeerError> {
    let view = cx.view();
    let now = cx.own_time().date();
    let row = edit_setting(cx, &ORDERS, name, |row| {
        let state = ORDERS.parse(row)?.unwrap_or_default();
        if !is_claimed(cx, &state) && now >= inventory.next_attempt(&state) {
            let state =
                if inventory.is_order_superseded(&state) { OrderState::default() } else { state };
            let failures = state.failures.saturating_add(1);
            let claimed = OrderState {
                node: Some(view.node.to_string()),
                until: now.after(CLAIM_DURATION),
                began: now,
                challenge: None,
                failures,
                next: now.after(retry_delay(failures, inventory.is_configured(name))),
                error: state.error,
                has_retry_after: false,
                directory: Some(inventory.authority.directory.clone()),
            };
            ORDERS.set(row, Some(&claimed), now);
        }
        Ok(())
    });
    let mut row = row.await?;
    if !quorum::has_single_full_copy(view) {
        cx.sleep(CLAIM_RACE_WAIT, Reason("other nodes may claim the same order")).await;
        row = ORDERS.read_row(cx, RowSource::Quorum, name).await?;
    }
    let is_ours = |state: &OrderState| state.is_claimed_by(view.node, now) && state.began == now;
    Ok(ORDERS.parse(&row)?.filter(is_ours))
}

/// Waits while another node orders the certificate, because clients of this node may wait for it,
/// too.
async fn wait_for_peer_order(cx: &Cx, name: &str) -> Result<(), PeerError> {
    let began = cx.now().mono;
    loop {
        let state = ORDERS.get(cx, RowSource::Local, name).await?.unwrap_or_default();
        let now = cx.now();
        if !is_claimed(cx, &state) || now.mono.since(began) > PEER_ORDER_TIMEOUT {
            return Ok(());
        }
        cx.sleep(CLAIM_RACE_WAIT, Reason("another node orders the certificate")).await;
    }
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub enum OrderError {
    Peer(#[from] PeerError),
    Acme(#[from] AcmeError),
}

async fn place_order(
    cx: &Cx,
    authority: &Authority,
    name: &str,
    state: &OrderState,
    replaced: Option<&Certificate>,
) -> Result<Certificate, OrderError> {
    let directory = || authority.directory.clone();
    // Alternate the methods: one of the two works wherever clients reach the node.
    let method = if state.failures.is_multiple_of(2) { Method::Http } else { Method::TlsAlpn };
    let account = load_or_create_account(cx, authority).await?;
    let command = AcmeCommand::Order {
        directory: directory(),
        account: account.clone(),
        name: name.to_owned(),
        method,
        replaces: replaced.map(|certificate| certificate.chain.clone()),
    };
    let (order, challenge) = match cx.acme(command).await {
        Ok(AcmeReport::Ordered(order, challenge)) => (order, challenge),
        Ok(other) => panic!("asked for an order, the host answered {other:?}"),
        Err(error) => {
            if error.kind == AcmeErrorKind::NoAccount {
                // The next attempt creates another one.
                write_setting(cx, &ACCOUNTS, &authority.directory, None).await?;
            }
            return Err(error.into());
        }
    };
    if challenge.is_some() {
        let state = OrderState { challenge, ..state.clone() };
        write_setting(cx, &ORDERS, name, Some(&state)).await?;
    }
    let report = cx.acme(AcmeCommand::Finish { directory: directory(), account, order }).await?;
    let AcmeReport::Issued(certificate) = report else {
        panic!("asked for a certificate, the host answered {report:?}")
    };
    Ok(certificate)
}

async fn register_account(cx: &Cx, authority: &Authority) -> Result<Account, AcmeError> {
    let report = cx.acme(AcmeCommand::Register { authority: authority.clone() }).await?;
    let AcmeReport::Registered(created) = report else {
        panic!("asked for an account, the host answered {report:?}")
    };
    Ok(created)
}

async fn load_or_create_account(cx: &Cx, authority: &Authority) -> Result<Account, OrderError> {
    if let Some(account) = ACCOUNTS.get(cx, RowSource::Quorum, &authority.directory).await? {
        return Ok(account);
    }
    let created = register_account(cx, authority).await?;
    // Another node may have created one at the same time.
    let row = edit_setting(cx, &ACCOUNTS, &authority.directory, |row| {
        if row.document.value.is_none() {
            ACCOUNTS.set(row, Some(&created), cx.own_time().date());
        }
        Ok(())
    });
    Ok(ACCOUNTS.parse(&row.await?)?.unwrap_or(created))
}
