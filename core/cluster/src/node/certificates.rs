//! TLS certificates: names for which clients wait, and the certificate that the operator should know about.

use std::{collections::BTreeSet, time::Duration};

use mews_base::time::{Instant, Now};

use super::{Node, gossip::CertificateInfo};
use crate::job::Job;

/// The maximum number of names for which clients wait. Anybody can send any name.
const WANTED_MAX: usize = 64;

/// The maximum number of new names in a minute. For each, nodes look for a bucket.
const NEW_NAMES_PER_MINUTE: u32 = 60;

const MINUTE: Duration = Duration::from_secs(60);

/// The interval between warnings in the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Certificates {
    wanted: BTreeSet<String>,
    /// The start of the current minute, and the number of new names in it.
    new_names: (Instant, u32),
    warned_at: Option<Instant>,
}

impl Node {
    /// Asks for the certificate of a name, for a client that waits in its TLS handshake. False if none will come.
    pub fn request_certificate(&mut self, now: Now, name: &str) -> bool {
        let Certificates { wanted, new_names, .. } = &mut self.certificates;
        if self.view.config.acme.is_none() || wanted.contains(name) {
            return wanted.contains(name);
        }
        if now.mono >= new_names.0.after(MINUTE) {
            *new_names = (now.mono, 0);
        }
        if wanted.len() >= WANTED_MAX || new_names.1 >= NEW_NAMES_PER_MINUTE {
            return false;
        }
        new_names.1 += 1;
        wanted.insert(name.to_owned());
        self.schedule.make_due(now.mono, Job::Certificates);
        true
    }

    /// Whether the certificate of this name is still being ordered, or about to be.
    pub fn is_certificate_wanted(&self, name: &str) -> bool {
        self.certificates.wanted.contains(name)
    }

    pub(super) fn wanted_certificates(&self) -> Vec<String> {
        self.certificates.wanted.iter().cloned().collect()
    }

    /// Records that no client needs to wait for the certificate of this name any more.
    pub(super) fn end_certificate_wait(&mut self, name: &str) {
        self.certificates.wanted.remove(name);
    }

    /// Reports the certificate that expires first, or whose order has failed. The status of the cluster shows it.
    pub fn report_certificate(&mut self, now: Now, info: Option<CertificateInfo>) {
        let is_bad = info.as_ref().is_some_and(|info| info.needs_attention(now.wall));
        let is_due =
            self.certificates.warned_at.is_none_or(|at| now.mono >= at.after(WARNING_INTERVAL));
        if let Some(info) = info.as_ref().filter(|_| is_bad && is_due) {
            log::warn!("{}", info.describe(now.wall));
        }
        if !is_bad {
            self.certificates.warned_at = None;
        } else if is_due {
            self.certificates.warned_at = Some(now.mono);
        }
        self.membership.info.certificate = info;
    }
}
