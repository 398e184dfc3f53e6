//! The stored state of all certificates, and the times at which they are due.

use std::collections::BTreeMap;

use mews_base::time::{Instant, Timestamp};
use mews_cluster::{
    acme::{Authority, Certificate, Issuance, Validity},
    effect::PeerError,
    task::Cx,
    view::LatestTime,
};
use mews_domain::{
    bucket::find::RowSource,
    certificate::{ACCOUNTS, CERTIFICATES, ORDERS, OrderState, RENEWAL_PLANS, RenewalPlan},
    setting::ClusterSetting,
};
use serde::{Serialize, de::DeserializeOwned};

/// A certificate without its chain and its key.
#[derive(Clone, Debug)]
pub struct CertificateSummary {
    /// A hash of the chain. Dates would not do: some authorities round them to whole days.
    pub id: String,
    pub valid: Validity,
    pub issuance: Option<Issuance>,
}

impl From<&Certificate> for CertificateSummary {
    fn from(certificate: &Certificate) -> Self {
        let id = blake3::hash(certificate.chain.as_bytes()).to_hex()[..16].to_owned();
        Self { id, valid: certificate.valid, issuance: certificate.issuance.clone() }
    }
}

/// The rows of one domain.
#[derive(Clone, Debug, Default)]
pub struct DomainState {
    pub certificate: Option<CertificateSummary>,
    pub order: OrderState,
    pub plan: Option<RenewalPlan>,
}

impl DomainState {
    /// The plan, unless it is for an earlier certificate.
    pub fn current_plan(&self) -> Option<&RenewalPlan> {
        let id = &self.certificate.as_ref()?.id;
        self.plan.as_ref().filter(|plan| plan.certificate == *id)
    }
}

/// The configured domains and those with a certificate or an order, as this node has them.
pub struct Inventory<'a> {
    pub authority: &'a Authority,
    pub domains: BTreeMap<String, DomainState>,
    has_other_accounts: bool,
    /// When this node has read its configuration: the origin of its monotonic clock.
    started: Timestamp,
    pub latest_time: LatestTime,
}

impl<'a> Inventory<'a> {
    pub async fn read(cx: &Cx, authority: &'a Authority) -> Result<Self, PeerError> {
        let configured = authority.domains.iter();
        let mut domains: BTreeMap<String, DomainState> =
            configured.map(|name| (name.clone(), DomainState::default())).collect();
        visit_settings(cx, &CERTIFICATES, |name, found| {
            domains.entry(name).or_default().certificate = Some((&found).into());
        })
        .await?;
        visit_settings(cx, &ORDERS, |name, order| {
            domains.entry(name).or_default().order = order;
        })
        .await?;
        visit_settings(cx, &RENEWAL_PLANS, |name, plan| {
            domains.entry(name).or_default().plan = Some(plan);
        })
        .await?;
        let mut has_other_accounts = false;
        visit_settings(cx, &ACCOUNTS, |directory, _| {
            has_other_accounts |= directory != authority.directory;
        })
        .await?;
        let started = cx.own_time().date().before(cx.now().mono.since(Instant::default()));
        let latest_time = cx.view().latest_time(cx.now());
        Ok(Self { authority, domains, has_other_accounts, started, latest_time })
    }

    pub fn is_configured(&self, name: &str) -> bool {
        self.authority.domains.iter().any(|domain| domain == name)
    }

    /// Whether a certificate may be from another authority than this node's. A stored one may not
    /// name its own.
    pub fn is_foreign(&self, certificate: &CertificateSummary) -> bool {
        match &certificate.issuance {
            Some(issuance) => issuance.directory != self.authority.directory,
            None => self.has_other_accounts,
        }
    }

    /// Whether a certificate is foreign, and older than this node's configuration. If nodes also
    /// replaced newer ones, those with different authorities would order in turn, for ever.
    pub fn is_superseded(&self, certificate: &CertificateSummary) -> bool {
        let is_older = |issuance: &Issuance| {
            issuance.obtained < self.started || self.latest_time.is_misdated(issuance.obtained)
        };
        self.is_foreign(certificate) && certificate.issuance.as_ref().is_none_or(is_older)
    }

    /// When a domain needs its next certificate.
    pub fn renewal_time(&self, state: &DomainState) -> Timestamp {
        match &state.certificate {
            Some(certificate) if !self.is_superseded(certificate) => {
                let planned = state.current_plan().and_then(|plan| plan.renew_at);
                planned.unwrap_or_else(|| certificate.valid.renewal_time())
            }
            Some(_) | None => Timestamp(0),
        }
    }

    /// Whether the failures and the delay of an order are those of an earlier authority, by the
    /// rule of [`Self::is_superseded`], or of a clock that was ahead.
    pub fn is_order_superseded(&self, order: &OrderState) -> bool {
        let is_foreign = order
            .directory
            .as_ref()
            .is_some_and(|directory| *directory != self.authority.directory);
        (is_foreign && order.began < self.started) || self.latest_time.is_misdated(order.began)
    }

    /// The earliest time of the next order for a domain.
    pub fn next_attempt(&self, order: &OrderState) -> Timestamp {
        if self.is_order_superseded(order) { Timestamp(0) } else { order.next }
    }
}

/// Reads this node's rows of one kind. Those of a thousand websites have some 100 KiB without their
/// certificates.
async fn visit_settings<T: Serialize + DeserializeOwned>(
    cx: &Cx,
    setting: &ClusterSetting<T>,
    mut visit: impl FnMut(String, T),
) -> Result<(), PeerError> {
    let mut rows = setting.list(cx, RowSource::Local);
    while let Some((name, row)) = rows.next_row().await? {
        if let Some(contents) = setting.parse(&row)? {
            visit(name, contents);
        }
    }
    Ok(())
}
