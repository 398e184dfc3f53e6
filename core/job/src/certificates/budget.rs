//! Limits the first certificates of websites and buckets, which any visitor can ask for.
//!
//! Renewals are never limited, because no visitor can cause one, and after a theft all are due at
//! once.

use std::{collections::BTreeMap, time::Duration};

use mews_base::time::Timestamp;
use mews_cluster::acme::LETS_ENCRYPT_DIRECTORY;

use super::{HOUR, WEEK, inventory::Inventory};

/// The number of orders per hour and cluster after which websites and buckets get no first
/// certificate. Let's Encrypt allows an account 300 orders in three hours.
const ORDERS_PER_HOUR: usize = 20;

/// The maximum number of first certificates per week from Let's Encrypt for the websites and
/// buckets below one domain. It allows 50; the rest is for configured domains and for other
/// programs.
const NEW_CERTIFICATES_PER_WEEK: usize = 40;

/// The last two labels of a domain. For `a.co.uk`, that is broader than the registered domain, and
/// so on the safe side.
fn find_base_domain(name: &str) -> &str {
    name.rmatch_indices('.').nth(1).map_or(name, |(at, _)| &name[at + 1..])
}

/// The orders that count towards the limits for domains that are not configured.
pub(super) struct OrderBudget<'a> {
    this_hour: usize,
    /// First certificates by base domain; `None` if the authority has no weekly limit.
    this_week: Option<BTreeMap<&'a str, usize>>,
}

impl<'a> OrderBudget<'a> {
    pub(super) fn new(inventory: &'a Inventory<'_>, now: Timestamp) -> Self {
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

    /// Counts the order of a first certificate, or fails with the limit that it would exceed.
    pub(super) fn admit_order(&mut self, name: &'a str) -> Result<(), String> {
        if self.this_hour >= ORDERS_PER_HOUR {
            return Err(format!("{ORDERS_PER_HOUR} certificates were ordered within an hour"));
        }
        if let Some(this_week) = self.this_week.as_mut() {
            let base = find_base_domain(name);
            let count = this_week.entry(base).or_default();
            if *count >= NEW_CERTIFICATES_PER_WEEK {
                return Err(format!(
                    "{count} certificates were issued below {base} in a week, and Let's Encrypt \
                     allows 50"
                ));
            }
            *count += 1;
        }
        self.this_hour += 1;
        Ok(())
    }
}
