//! TLS certificates: names for which clients wait, and the certificate that the operator should
//! know about.

use std::{collections::BTreeSet, time::Duration};

use mews_base::time::{Instant, Now};

use crate::{
    job::Job,
    node::{
        gossip::{CertificateInfo, NodeInfo},
        jobs::Schedule,
    },
};

/// The maximum number of names for which clients wait. Anybody can send any name.
const WANTED_MAX: usize = 64;

/// The maximum number of new names in a minute. For each, nodes look for a bucket.
const NEW_NAMES_PER_MINUTE: u32 = 60;

const MINUTE: Duration = Duration::from_mins(1);

/// The interval between warnings in the log.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(in crate::node) struct Certificates {
    wanted: BTreeSet<String>,
    /// The start of the current minute, and the number of new names in it.
    new_names: (Instant, u32),
    warned_at: Option<Instant>,
}

impl Certificates {
    /// False if too many names are wanted.
    pub(in crate::node) fn request(
        &mut self,
        now: Now,
        name: &str,
        schedule: &mut Schedule,
    ) -> bool {
        let Certificates { wanted, new_names, .. } = self;
        if wanted.contains(name) {
            return true;
        }
        if now.mono >= new_names.0.after(MINUTE) {
            *new_names = (now.mono, 0);
        }
        if wanted.len() >= WANTED_MAX || new_names.1 >= NEW_NAMES_PER_MINUTE {
            return false;
        }
        new_names.1 += 1;
        wanted.insert(name.to_owned());
        schedule.make_due(now.mono, Job::Certificates);
        true
    }

    pub(in crate::node) fn is_wanted(&self, name: &str) -> bool {
        self.wanted.contains(name)
    }

    pub(super) fn list_wanted(&self) -> Vec<String> {
        self.wanted.iter().cloned().collect()
    }

    /// Records that no client needs to wait for the certificate of this name any more.
    pub(super) fn end_wait(&mut self, name: &str) {
        self.wanted.remove(name);
    }

    pub(in crate::node) fn report(
        &mut self,
        now: Now,
        info: Option<CertificateInfo>,
        own: &mut NodeInfo,
    ) {
        let is_bad = info.as_ref().is_some_and(|info| info.needs_attention(now.wall));
        let is_due = self.warned_at.is_none_or(|at| now.mono >= at.after(WARNING_INTERVAL));
        if let Some(info) = info.as_ref().filter(|_| is_bad && is_due) {
            log::warn!("{}", info.describe(now.wall));
        }
        if !is_bad {
            self.warned_at = None;
        } else if is_due {
            self.warned_at = Some(now.mono);
        }
        own.certificate = info;
    }
}
