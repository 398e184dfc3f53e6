//! Remembers which quotas are in use, so that [`Job::Quotas`](crate::job::Job::Quotas) measures
//! only these.

use std::{collections::BTreeMap, time::Duration};

use mews_base::time::Instant;
use mews_store::table::{CounterRow, access::Quotas};

use crate::node::turnover::QuotaHolder;

/// A note lasts for several runs of the job, because a write is noted before it is counted.
const NOTE_LIFETIME: Duration = Duration::from_secs(30);

/// A quota by the rows of this node alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaSample {
    /// The name of the bucket or of the key.
    pub name: String,
    pub limits: Quotas,
    /// This node's share of each bucket.
    pub counters: Vec<CounterRow>,
}

/// The quotas to measure, each with the bytes of the last upload that it has refused, if any.
pub type ActiveQuotas = BTreeMap<QuotaHolder, Option<u64>>;

/// Only the operator sets quotas, which bounds the maps.
#[derive(Clone, Debug, Default)]
pub struct QuotaWatch {
    used_at: BTreeMap<QuotaHolder, Instant>,
    refused_bytes: BTreeMap<QuotaHolder, u64>,
    samples: BTreeMap<QuotaHolder, QuotaSample>,
    /// Whether this process has looked at all quotas.
    pub has_scanned: bool,
}

impl QuotaWatch {
    pub fn note(&mut self, now: Instant, holder: QuotaHolder, refused_bytes: Option<u64>) {
        self.refused_bytes.extend(refused_bytes.map(|bytes| (holder.clone(), bytes)));
        self.used_at.insert(holder, now);
    }

    /// The quotas that were noted lately, or whose samples have changed. Returns each refusal only
    /// once.
    pub fn take_active(
        &mut self,
        now: Instant,
        samples: BTreeMap<QuotaHolder, QuotaSample>,
    ) -> ActiveQuotas {
        for (holder, sample) in &samples {
            if self.samples.get(holder) != Some(sample) {
                self.used_at.insert(holder.clone(), now);
            }
        }
        self.samples = samples;
        let holders = self.used_at.keys();
        let active = holders.map(|it| (it.clone(), self.refused_bytes.remove(it))).collect();
        self.used_at.retain(|_, at| now.since(*at) < NOTE_LIFETIME);
        active
    }
}
