//! Gets and renews the cluster's TLS certificates by ACME.
//!
//! Every node runs this job. Before a node orders a certificate, it claims the order's row. So one node orders, and
//! another one takes over if that fails. If two nodes claim a row at the same moment, both may order: that costs the
//! authority some work, and the later certificate stays. All delays are in the rows, so that no restart makes the
//! cluster ask more often than the authority allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};

use super::{PAGE, Verdict, scan_local};
use crate::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeErrorKind, AcmeReport, Authority, Certificate, Method,
        Validity,
    },
    domain::certificate::{
        ACCOUNTS, CERTIFICATES, ORDERS, OrderState, document, name_of, print, read, row_key,
    },
    effect::PeerError,
    flow::Window,
    node::{
        control::{Command, Report},
        gossip::CertificateInfo,
    },
    quorum, span,
    store::Table,
    table::{access::SettingRow, key},
    task::{Cx, Reason},
    time::Timestamp,
    view::View,
    web::site,
};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// How long a node may take for an order. It has three steps at most, and the host gives up each after 90 s.
const CLAIM: Duration = MINUTE.saturating_mul(5);

/// How long a node waits for concurrent claims of others.
const CONTEST: Duration = Duration::from_millis(300);

/// How long clients wait for a certificate that another node orders.
const PATIENCE: Duration = Duration::from_secs(15);

const FIRST_DELAY: Duration = Duration::from_secs(10);

const ORDERS_MAX: usize = 4;

/// The maximum number of orders per hour and cluster for domains that are not configured. Let's Encrypt allows 100 an
/// hour for an account.
const HOURLY: usize = 20;

/// In characters, for the status.
const ERROR_MAX: usize = 300;

/// The delay after so many failures: 10 s, 1, 6 and 36 minutes, and so on, up to an hour for configured domains, and a day
/// for others. Let's Encrypt allows five failures an hour for a domain.
fn delay(failures: u32, is_configured: bool) -> Duration {
    let all = FIRST_DELAY.saturating_mul(6_u32.saturating_pow(failures.saturating_sub(1)));
    all.min(if is_configured { HOUR } else { DAY })
}

/// The longest delay after an authority did not answer, because it has counted no failure.
const UNAVAILABLE: Duration = MINUTE.saturating_mul(10);

/// Orders all certificates that are due.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    let Some(authority) = &view.config.authority else { return Ok(Verdict::Done) };
    let wanted: BTreeSet<String> = match cx.control(Command::WantedCertificates).await {
        Ok(Report::Names(names)) => names.into_iter().collect(),
        other => panic!("asked for names, the node answered {other:?}"),
    };
    // A node without a role has no copy of the rows.
    let run = if view.ring.everyone().contains(&view.node) {
        Box::pin(order_due(cx, view, authority, &wanted)).await
    } else {
        Ok(())
    };
    for name in wanted {
        settle(cx, &name).await;
    }
    run?;
    tell(cx, view, authority).await?;
    Ok(Verdict::Done)
}

async fn settle(cx: Cx, name: &str) {
    let settled = cx.control(Command::SettleCertificate(name.to_owned())).await;
    settled.expect("the node accepts every name");
}

async fn order_due(
    cx: Cx,
    view: &View,
    authority: &Authority,
    wanted: &BTreeSet<String>,
) -> Result<(), PeerError> {
    let due = due(cx, view, authority, wanted).await?;
    let (mut window, mut result) = (Window::new(ORDERS_MAX), Ok(()));
    for name in &due {
        if window.is_full() {
            result = result.and(window.next().await.unwrap_or(Ok(())));
        }
        window.push(async move {
            let ended = obtain(cx, view, authority, name).await;
            settle(cx, name).await;
            ended
        });
    }
    while let Some(ended) = window.next().await {
        result = result.and(ended);
    }
    result
}

/// The rows with this prefix, as this node has them. Those of a thousand websites have some 100 KiB without their
/// certificates.
async fn all<T: DeserializeOwned, V>(
    cx: Cx,
    view: &View,
    prefix: &str,
    keep: impl Fn(T) -> V,
) -> Result<BTreeMap<String, V>, PeerError> {
    let (mut found, mut from) = (BTreeMap::new(), Some(row_key(prefix, "")));
    let until = key::after_prefix(&row_key(prefix, ""));
    while let Some(first) = from {
        let page = scan_local(cx, view, Table::Setting, first, until.clone(), PAGE).await?;
        for (row_key, value) in &page.rows {
            if let (Some(name), Some(contents)) = (name_of(prefix, row_key), read(Some(value))?) {
                found.insert(name, keep(contents));
            }
        }
        from = page.next;
    }
    Ok(found)
}

/// The domains whose certificates are to be ordered now.
async fn due(
    cx: Cx,
    view: &View,
    authority: &Authority,
    wanted: &BTreeSet<String>,
) -> Result<Vec<String>, PeerError> {
    let now = cx.now().wall;
    let held = all(cx, view, CERTIFICATES, |found: Certificate| found.valid).await?;
    let orders = all(cx, view, ORDERS, |order: OrderState| order).await?;
    let is_configured = |name: &String| authority.domains.contains(name);
    let is_due = |name: &&String| {
        held.get(*name).is_none_or(|valid| now >= valid.renewal())
            && orders.get(*name).is_none_or(|order| now >= order.next || is_taken(view, order, now))
    };
    let lately = |(name, order): &(&String, &OrderState)| {
        !is_configured(name) && order.began.after(HOUR) > now
    };
    let mut left = HOURLY.saturating_sub(orders.iter().filter(lately).count());
    let mut due: Vec<String> = authority.domains.iter().filter(is_due).cloned().collect();
    let others: BTreeSet<&String> = held.keys().chain(wanted).collect();
    for name in others.into_iter().filter(|name| !is_configured(name)).filter(is_due) {
        if site::owner(cx, view, name).await?.is_none() {
            if held.contains_key(name) {
                forget(cx, view, name).await?;
            }
        } else if left == 0 {
            if wanted.contains(name) {
                log::warn!("no TLS certificate for {name} yet: {HOURLY} were ordered in an hour");
            }
        } else {
            left -= 1;
            due.push(name.clone());
        }
    }
    Ok(due)
}

/// Deletes a certificate that is due for renewal, and that no bucket needs any more.
async fn forget(cx: Cx, view: &View, name: &str) -> Result<(), PeerError> {
    log::info!(
        "deleting the TLS certificate {name}: no website and no public bucket has this domain"
    );
    let certificate = row_key(CERTIFICATES, name);
    let deleted = change(cx, view, &certificate, |row| {
        let now = cx.now().wall;
        if document::<Certificate>(row)?.is_some_and(|found| now >= found.valid.renewal()) {
            row.document.set(None, now);
        }
        Ok(())
    });
    deleted.await.map(drop)
}

/// Replaces the contents of a row, on every node that can be reached.
async fn write<T: Serialize>(
    cx: Cx,
    view: &View,
    row_key: &[u8],
    contents: Option<&T>,
) -> Result<(), PeerError> {
    let wanted = contents.and_then(print);
    change(cx, view, row_key, |row| {
        row.document.set(wanted.clone(), cx.now().wall);
        Ok(())
    })
    .await
    .map(drop)
}

async fn change(
    cx: Cx,
    view: &View,
    row_key: &[u8],
    change: impl Fn(&mut SettingRow) -> Result<(), PeerError>,
) -> Result<SettingRow, PeerError> {
    let live = |row: Option<SettingRow>| Ok::<_, PeerError>(row.unwrap_or_default());
    quorum::edit(cx, view, row_key, live, change).await?.ok_or(PeerError::Busy)
}

/// Orders a certificate, unless another node has it or orders it.
async fn obtain(cx: Cx, view: &View, authority: &Authority, name: &str) -> Result<(), PeerError> {
    let certificate = row_key(CERTIFICATES, name);
    let row = quorum::confirmed::<SettingRow>(cx, view, &certificate).await?.unwrap_or_default();
    let stored = document::<Certificate>(&row)?;
    if stored.is_some_and(|stored| cx.now().wall < stored.valid.renewal()) {
        return Ok(());
    }
    let is_configured = authority.domains.iter().any(|domain| domain == name);
    let Some(state) = claim(cx, view, name, is_configured).await? else {
        return ordered_elsewhere(cx, view, name).await;
    };
    log::info!("ordering a TLS certificate for {name}");
    let ended = match order(cx, view, authority, name, &state).await {
        Ok(issued) => {
            write(cx, view, &certificate, Some(&issued)).await?;
            log::info!("new TLS certificate for {name}");
            OrderState { began: state.began, ..OrderState::default() }
        }
        Err(Failure::Peer(error)) => return Err(error),
        Err(Failure::Acme(error)) => {
            let delay = delay(state.failures, is_configured);
            failed(cx, name, &state, &error, delay)
        }
    };
    write(cx, view, &row_key(ORDERS, name), Some(&ended)).await
}

/// Logs a failed attempt, and returns the order's new state.
fn failed(
    cx: Cx,
    name: &str,
    state: &OrderState,
    error: &AcmeError,
    delay: Duration,
) -> OrderState {
    let is_away = error.kind == AcmeErrorKind::Unavailable;
    let delay = if is_away { delay.min(UNAVAILABLE) } else { delay };
    let delay = delay.max(error.retry_after.unwrap_or_default());
    let wait = span::show(delay);
    log::warn!("cannot get a TLS certificate for {name}: {error}; retrying in {wait}");
    OrderState {
        began: state.began,
        failures: state.failures,
        error: Some(error.reason.chars().take(ERROR_MAX).collect()),
        next: cx.now().wall.after(delay),
        ..OrderState::default()
    }
}

/// Whether another node that is up has claimed the order.
fn is_taken(view: &View, state: &OrderState, now: Timestamp) -> bool {
    let mut up = view.peers.iter().filter(|(_, peer)| peer.up);
    up.any(|(node, _)| state.is_of(*node, now))
}

/// Claims the order of a certificate. `None` if another node that is up has claimed it, or has just failed.
///
/// An attempt counts as failed until it has succeeded. So nodes that crash during orders do not repeat them at once.
async fn claim(
    cx: Cx,
    view: &View,
    name: &str,
    is_configured: bool,
) -> Result<Option<OrderState>, PeerError> {
    let (order, now) = (row_key(ORDERS, name), cx.now().wall);
    let row = change(cx, view, &order, |row| {
        let state = document::<OrderState>(row)?.unwrap_or_default();
        if !is_taken(view, &state, now) && now >= state.next {
            let failures = state.failures.saturating_add(1);
            let claimed = OrderState {
                node: Some(view.node.to_string()),
                until: now.after(CLAIM),
                began: now,
                challenge: None,
                failures,
                next: now.after(delay(failures, is_configured)),
                error: state.error,
            };
            row.document.set(print(&claimed), now);
        }
        Ok(())
    });
    let mut row = row.await?;
    if !quorum::is_sole_copy(view) {
        cx.sleep(CONTEST, Reason("other nodes may claim the same order")).await;
        row = quorum::confirmed(cx, view, &order).await?.unwrap_or_default();
    }
    let is_ours = |state: &OrderState| state.is_of(view.node, now) && state.began == now;
    Ok(document::<OrderState>(&row)?.filter(is_ours))
}

/// Waits while another node orders the certificate, because clients of this node may wait for it, too.
async fn ordered_elsewhere(cx: Cx, view: &View, name: &str) -> Result<(), PeerError> {
    let began = cx.now().mono;
    loop {
        let keys = vec![(Table::Setting, row_key(ORDERS, name))];
        let value = quorum::get_local(cx, view, keys).await?.pop().flatten();
        let state = read::<OrderState>(value.as_deref())?.unwrap_or_default();
        let now = cx.now();
        if !is_taken(view, &state, now.wall) || now.mono.since(began) > PATIENCE {
            return Ok(());
        }
        cx.sleep(CONTEST, Reason("another node orders the certificate")).await;
    }
}

enum Failure {
    Peer(PeerError),
    Acme(AcmeError),
}

impl From<PeerError> for Failure {
    fn from(error: PeerError) -> Self {
        Self::Peer(error)
    }
}

impl From<AcmeError> for Failure {
    fn from(error: AcmeError) -> Self {
        Self::Acme(error)
    }
}

async fn order(
    cx: Cx,
    view: &View,
    authority: &Authority,
    name: &str,
    state: &OrderState,
) -> Result<Certificate, Failure> {
    let directory = || authority.directory.clone();
    // Alternate the methods: one of the two works wherever clients reach the node.
    let method = if state.failures.is_multiple_of(2) { Method::Http } else { Method::TlsAlpn };
    let account = account(cx, view, authority).await?;
    let command = AcmeCommand::Order {
        directory: directory(),
        account: account.clone(),
        name: name.to_owned(),
        method,
    };
    let (order, challenge) = match cx.acme(command).await {
        Ok(AcmeReport::Ordered(order, challenge)) => (order, challenge),
        Ok(other) => panic!("asked for an order, the host answered {other:?}"),
        Err(error) => {
            if error.kind == AcmeErrorKind::NoAccount {
                // The next attempt creates another one.
                let accounts = row_key(ACCOUNTS, &authority.directory);
                write::<Account>(cx, view, &accounts, None).await?;
            }
            return Err(error.into());
        }
    };
    if challenge.is_some() {
        let state = OrderState { challenge, ..state.clone() };
        write(cx, view, &row_key(ORDERS, name), Some(&state)).await?;
    }
    match cx.acme(AcmeCommand::Finish { directory: directory(), account, order }).await? {
        AcmeReport::Issued(certificate) => Ok(certificate),
        other @ (AcmeReport::Registered(_) | AcmeReport::Ordered(..)) => {
            panic!("asked for a certificate, the host answered {other:?}")
        }
    }
}

async fn account(cx: Cx, view: &View, authority: &Authority) -> Result<Account, Failure> {
    let row_key = row_key(ACCOUNTS, &authority.directory);
    let row = quorum::confirmed::<SettingRow>(cx, view, &row_key).await?.unwrap_or_default();
    if let Some(account) = document(&row)? {
        return Ok(account);
    }
    let created = match cx.acme(AcmeCommand::Register { authority: authority.clone() }).await? {
        AcmeReport::Registered(account) => account,
        other @ (AcmeReport::Ordered(..) | AcmeReport::Issued(_)) => {
            panic!("asked for an account, the host answered {other:?}")
        }
    };
    // Another node may have created one at the same time.
    let row = change(cx, view, &row_key, |row| {
        if row.document.value.is_none() {
            row.document.set(print(&created), cx.now().wall);
        }
        Ok(())
    });
    Ok(document(&row.await?)?.unwrap_or(created))
}

/// Reports the certificate that expires first, or a missing one, for the status.
async fn tell(cx: Cx, view: &View, authority: &Authority) -> Result<(), PeerError> {
    let held = all(cx, view, CERTIFICATES, |found: Certificate| found.valid).await?;
    let mut orders = all(cx, view, ORDERS, |order: OrderState| order.error).await?;
    let names: BTreeSet<&String> = held.keys().chain(&authority.domains).collect();
    let infos = names.into_iter().map(|name| CertificateInfo {
        name: name.clone(),
        valid: held.get(name).copied(),
        error: orders.remove(name).flatten(),
    });
    let end =
        |info: &CertificateInfo| info.valid.map_or(Timestamp(0), |Validity { until, .. }| until);
    let first = infos.min_by_key(end);
    let told = cx.control(Command::Certificate(first)).await;
    told.expect("the node accepts every certificate");
    Ok(())
}
