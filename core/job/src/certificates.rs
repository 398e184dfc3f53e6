//! Gets and renews the cluster's TLS certificates by ACME.
//!
//! Every node runs this job. Before a node orders a certificate, it claims the order's row. So one
//! node orders, and another one takes over if that fails. If two nodes claim a row at the same
//! moment, both may order: that costs the authority some work, and the later certificate stays. All
//! delays are in the rows, so that no restart makes the cluster ask more often than the authority
//! allows.

pub mod inventory;
pub mod renewal;
pub mod revocation;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use inventory::{CertificateSummary, DomainState, Inventory};
use mews_base::{backoff::Backoff, span, time::Timestamp};
use mews_cluster::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Authority, Certificate,
        Issuance, LETS_ENCRYPT_DIRECTORY, Method,
    },
    effect::PeerError,
    flow::Window,
    node::{control, gossip::CertificateInfo},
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

use crate::JobOutcome;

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

/// The maximum number of orders per hour and cluster for domains that are not configured. Let's
/// Encrypt allows 100 an hour for an account.
const ORDERS_PER_HOUR: usize = 20;

/// The maximum number of first certificates per week from Let's Encrypt for the websites and
/// buckets below one domain. It allows 50; the rest is for configured domains and for other
/// programs.
const NEW_CERTIFICATES_PER_WEEK: usize = 40;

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
    report_first_expiry(cx, &inventory).await;
    renewal::report_failures(cx, &inventory).await;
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

/// The last two labels of a domain. For `a.co.uk`, that is broader than the registered domain, and
/// so on the safe side.
fn find_base_domain(name: &str) -> &str {
    name.rmatch_indices('.').nth(1).map_or(name, |(at, _)| &name[at + 1..])
}

/// The orders that count towards the limits for domains that are not configured.
struct OrderBudget<'a> {
    this_hour: usize,
    /// First certificates by base domain; `None` if the authority has no weekly limit.
    this_week: Option<BTreeMap<&'a str, usize>>,
}

impl<'a> OrderBudget<'a> {
    fn new(inventory: &'a Inventory<'_>, now: Timestamp) -> Self {
        let mut this_hour = 0;
        let mut this_week = BTreeMap::new();
        let is_recent = |at: Timestamp, span: Duration| {
            at.after(span) > now && !inventory.latest_time.is_misdated(at)
        };
        for (name, state) in
            inventory.domains.iter().filter(|(name, _)| !inventory.is_configured(name))
        {
            this_hour += usize::from(is_recent(state.order.began, HOUR));
            let own = state.certificate.as_ref().filter(|found| !inventory.is_foreign(found));
            let issuance = own.and_then(|found| found.issuance.as_ref());
            if issuance.is_some_and(|issuance| is_recent(issuance.first_obtained, WEEK)) {
                *this_week.entry(find_base_domain(name)).or_default() += 1;
            }
        }
        let is_limited = inventory.authority.directory == LETS_ENCRYPT_DIRECTORY;
        Self { this_hour, this_week: is_limited.then_some(this_week) }
    }

    /// Counts an order, or fails with the limit that it would exceed.
    fn admit_order(&mut self, name: &'a str, is_renewal: bool) -> Result<(), String> {
        if self.this_hour >= ORDERS_PER_HOUR {
            return Err(format!("{ORDERS_PER_HOUR} were ordered in an hour"));
        }
        if let Some(this_week) = self.this_week.as_mut().filter(|_| !is_renewal) {
            let base = find_base_domain(name);
            let count = this_week.entry(base).or_default();
            if *count >= NEW_CERTIFICATES_PER_WEEK {
                return Err(format!(
                    "{count} were issued below {base} in a week, and Let's Encrypt allows 50"
                ));
            }
            *count += 1;
        }
        self.this_hour += 1;
        Ok(())
    }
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
        if certificate.is_none() && !wanted.contains(name) {
            continue;
        }
        if site::find_domain_owner(cx, name).await?.is_none() {
            if let Some(certificate) = certificate {
                delete_certificate(cx, name, &certificate.id).await?;
            }
            continue;
        }
        let is_renewal = certificate.is_some_and(|found| !inventory.is_foreign(found));
        match budget.admit_order(name, is_renewal) {
            Ok(()) => due.push((name, state)),
            Err(limit) if wanted.contains(name) => {
                log::warn!("no TLS certificate for {name} yet: {limit}")
            }
            Err(limit) => log::debug!("the renewal of the TLS certificate {name} waits: {limit}"),
        }
    }
    Ok(due)
}

/// Deletes a certificate that is due for renewal, and that no bucket needs any more.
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
            OrderState { began: state.began, ..OrderState::default() }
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
    log::warn!("cannot get a TLS certificate for {name}: {error}; retrying in {wait}");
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

/// Reports the certificate that expires first, or a missing one, for the status.
async fn report_first_expiry(cx: &Cx, inventory: &Inventory<'_>) {
    let is_listed = |(name, state): &(&String, &DomainState)| {
        state.certificate.is_some() || inventory.is_configured(name)
    };
    let infos = inventory.domains.iter().filter(is_listed);
    let infos = infos.map(|(name, state)| describe_certificate(inventory, name, state));
    // A missing certificate with an error comes before one that is yet to be ordered.
    let first =
        infos.min_by_key(|info| (info.valid.map(|valid| valid.until), info.error.is_none()));
    cx.ask(control::ReportCertificate(first)).await;
}

/// A certificate of another authority counts as missing if it is not about to be replaced: clients
/// may not trust it.
fn describe_certificate(
    inventory: &Inventory<'_>,
    name: &str,
    state: &DomainState,
) -> CertificateInfo {
    let name = name.to_owned();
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
        return CertificateInfo { name, valid, error };
    };
    let error = format!("clients still get the certificate of another authority: {obstacle}");
    CertificateInfo { name, valid: None, error: Some(error) }
}
