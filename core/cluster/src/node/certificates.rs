//! TLS certificates: names for which clients wait, and the certificate that the operator should know about.

use std::{collections::BTreeSet, time::Duration};

use mews_base::time::{Instant, Now};

use super::{Node, gossip::CertificateInfo};
use crate::job::Job;

/// The maximum number of names for which clients wait. Anybody can send any name.
const WANTED_MAX: usize = 64;

/// The maximum number of new names in a minute. For each, nodes look for a bucket.
const ASKED_MAX: u32 = 60;

const MINUTE: Duration = Duration::from_secs(60);

/// The interval between warnings in the log.
const REMIND: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Certificates {
    wanted: BTreeSet<String>,
    /// The start of the current minute, and the number of new names in it.
    asked: (Instant, u32),
    warned: Option<Instant>,
}

impl Node {
    /// Asks for the certificate of a name, for a client that waits in its TLS handshake. False if none will come.
    pub fn want_certificate(&mut self, now: Now, name: &str) -> bool {
        let Certificates { wanted, asked, .. } = &mut self.certificates;
        if self.view.config.authority.is_none() || wanted.contains(name) {
            return wanted.contains(name);
        }
        if now.mono >= asked.0.after(MINUTE) {
            *asked = (now.mono, 0);
        }
        if wanted.len() >= WANTED_MAX || asked.1 >= ASKED_MAX {
            return false;
        }
        asked.1 += 1;
        wanted.insert(name.to_owned());
        self.schedule.hasten(now.mono, Job::Certificates);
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
    pub(super) fn settle_certificate(&mut self, name: &str) {
        self.certificates.wanted.remove(name);
    }

    /// Reports the certificate that expires first, or whose order has failed. The status of the cluster shows it.
    pub fn certificate(&mut self, now: Now, info: Option<CertificateInfo>) {
        let is_bad = info.as_ref().is_some_and(|info| info.needs_attention(now.wall));
        let is_new = self.certificates.warned.is_none_or(|at| now.mono >= at.after(REMIND));
        if let Some(info) = info.as_ref().filter(|_| is_bad && is_new) {
            log::warn!("{}", info.sentence(now.wall));
        }
        if !is_bad {
            self.certificates.warned = None;
        } else if is_new {
            self.certificates.warned = Some(now.mono);
        }
        self.membership.card.certificate = info;
    }
}
