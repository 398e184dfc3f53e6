//! Problems of one node, from its gossip.

use std::collections::BTreeSet;

use mews_base::{rate, size::BinarySize, span::format_seconds};
use mews_store::block::status::DiskState;

use crate::{
    node::{
        gossip::{DoubtState, Space},
        status::{NodeStatus, Status},
    },
    problem::{
        Problem, Subject, code,
        disk::{describe_errors, describe_hidden_limit, describe_state, report_full_disk},
    },
};

/// A greater difference between two clocks is a problem.
const CLOCK_SKEW_MAX_MILLIS: u64 = 3000;

const DAY_SECONDS: u64 = 24 * 3600;

pub(super) struct CheckedNode<'a> {
    pub status: &'a Status,
    pub node: &'a NodeStatus,
    pub name: String,
    /// It stores data in a layout in force.
    pub is_storage: bool,
    /// See [`Status::former_holders`].
    pub is_former_holder: bool,
    /// A change would store data on it, and waits while its disks are full.
    pub is_candidate: bool,
}

impl CheckedNode<'_> {
    pub(super) fn find_problems(&self) -> Vec<Problem> {
        let found = [
            self.find_absence(),
            self.find_refusal(),
            self.find_held_rows(),
            self.find_damaged_rows(),
            self.find_missing_key(),
            self.find_unfinished_drain().or_else(|| self.find_pending_search()),
            self.find_missing_blocks(),
            self.find_failed_blocks(),
            self.find_missed_writes(),
            self.find_full_disk(false),
            self.find_full_disk(true),
            self.find_unwritable_disk(),
            self.find_failed_requests(),
            self.find_clock_skew(),
            self.find_bad_certificate(),
        ];
        let reported = self.node.problems.iter().filter(|problem| !problem.is_external());
        let reported = reported.cloned().map(|problem| match problem.is_local {
            true => problem,
            false => Problem { seen: format!("{}: {}", self.name, problem.seen), ..problem },
        });
        found.into_iter().flatten().chain(self.find_disk_problems()).chain(reported).collect()
    }

    fn find_absence(&self) -> Option<Problem> {
        let Self { status, node, name, .. } = self;
        (self.is_storage && !node.up && !status.is_kept_apart(node)).then(|| {
            let away = node.last_seen.map_or(0, |seen| status.now.wall.0.saturating_sub(seen.0));
            let days = away / 1000 / DAY_SECONDS;
            let mut seen = match days {
                0 => format!("{name} is down, or this node cannot reach it."),
                _ => format!(
                    "{name} has been down for more than {days} d. Until it is back, records of \
                     deleted objects take up space on the other nodes."
                ),
            };
            // A node outlives its data disks, but not this one.
            let disk = node.find_faulty_metadata_disk();
            if let Some(last) = disk.and_then(|disk| describe_state(name, disk)) {
                seen += &format!(" Its last report: {}", last.seen);
            }
            seen += &super::describe_attempts(&node.dial_errors);
            code::NODE_DOWN.report(Subject::Node, seen).since(node.last_seen)
        })
    }

    fn find_refusal(&self) -> Option<Problem> {
        // The reason ends with the remedy.
        let seen = format!("Refused: {}.", self.node.refusal.as_ref()?);
        Some(code::NODE_REFUSED.report(Subject::Node, seen))
    }

    fn find_held_rows(&self) -> Option<Problem> {
        let name = &self.name;
        let rows = self.node.unconfirmed_rows;
        if rows == 0 {
            return None;
        }
        let mut seen = format!(
            "{name} has {rows} rows that exist on no other node: written during a network \
             partition, or lost or deleted elsewhere since."
        );
        if self.is_searching() {
            seen += " It is searching for more.";
        }
        Some(code::HELD_ROWS.report(Subject::Node, seen))
    }

    /// Whether the node may yet find rows that exist on no other node.
    fn is_searching(&self) -> bool {
        self.node.up && self.node.notices.doubt == DoubtState::Growing
    }

    fn find_pending_search(&self) -> Option<Problem> {
        if !self.is_searching() || self.node.unconfirmed_rows > 0 {
            return None;
        }
        let seen = format!(
            "{} is searching for objects that exist on no other node, or handing them over.",
            self.name
        );
        Some(code::PENDING_SEARCH.report(Subject::Node, seen))
    }

    fn find_damaged_rows(&self) -> Option<Problem> {
        let name = &self.name;
        let rows = self.node.damaged_rows;
        (rows > 0).then(|| {
            let seen = format!(
                "{name} has {rows} damaged rows without a replica. Objects may be unreadable."
            );
            code::DAMAGED_ROWS.report(Subject::Node, seen)
        })
    }

    fn find_missing_key(&self) -> Option<Problem> {
        let Self { status, node, name, .. } = self;
        let missing = status.list_missing_keys(node);
        if !missing.is_empty() && status.lineage.role(node.id).is_some() {
            return Some(code::MISSING_KEY.report(
                Subject::Node,
                format!(
                    "{name} cannot read encrypted objects that need the key {}.",
                    format_keys(&missing)
                ),
            ));
        }
        status.lacks_key(node).then(|| {
            code::DIFFERENT_KEYS.report(
                Subject::Node,
                format!("{name} cannot read objects that other nodes encrypt."),
            )
        })
    }

    fn find_unfinished_drain(&self) -> Option<Problem> {
        let Self { status, node, name, .. } = self;
        if !self.is_former_holder || status.is_drained(node) {
            return None;
        }
        let keys = status.list_unshared_keys(node);
        if !keys.is_empty() {
            return Some(code::UNSHARED_KEY.report(
                Subject::Node,
                format!(
                    "Only {name} has the key {}, which encrypted objects may need.",
                    format_keys(&keys)
                ),
            ));
        }
        let seen = match node.up {
            true if self.is_searching() => {
                "is draining and is searching for objects that exist nowhere else"
            }
            true => "is draining",
            false => "is down and may hold data that is not replicated yet",
        };
        let has_other_problem = node.unconfirmed_rows > 0
            || status.iter_returned_with(node).any(|other| other.unconfirmed_rows > 0)
            || status.keeps_spare_copies(node)
            || status.is_kept_apart(node);
        (!has_other_problem)
            .then(|| code::NODE_DRAINING.report(Subject::Node, format!("{name} {seen}.")))
    }

    /// Whether it is up, and stores data in the newest layout.
    fn is_fetching(&self) -> bool {
        self.node.up && self.is_storage && !self.is_former_holder
    }

    /// Why the node can store no block.
    fn find_fetch_obstacle(&self) -> Option<&'static str> {
        let mut disks = self.node.disks.iter().filter(|disk| !disk.is_metadata).peekable();
        if disks.peek().is_some() && disks.all(|disk| disk.state.is_faulty()) {
            Some("has no working data disk")
        } else if self.node.has_full_data_disks() || self.node.disk.is_some_and(Space::is_full) {
            Some("has no space for them")
        } else {
            None
        }
    }

    fn find_missing_blocks(&self) -> Option<Problem> {
        let missing = self.node.missing.filter(|it| it.queued > 0 && self.is_fetching())?;
        let name = &self.name;
        let blocks = missing.blocks();
        let size = BinarySize(missing.bytes);
        if let Some(obstacle) = self.find_fetch_obstacle() {
            let seen = format!("{name} is missing {blocks} blocks (about {size}) and {obstacle}.");
            return Some(code::MISSING_BLOCKS.report(Subject::Node, seen));
        }
        let seconds = self.node.network.fetch_seconds.filter(|seconds| *seconds > 0);
        let estimate = seconds.map(|seconds| {
            let rate = rate::format_rounded(missing.bytes / seconds);
            format!(" This will take about {} at {rate}.", format_seconds(seconds))
        });
        Some(code::MISSING_BLOCKS.report(
            Subject::Node,
            format!(
                "{name} is fetching {blocks} missing blocks (about {size}) from other nodes.{}",
                estimate.unwrap_or_default()
            ),
        ))
    }

    fn find_failed_blocks(&self) -> Option<Problem> {
        let failed = self.node.missing.filter(|it| it.failed > 0 && self.is_fetching())?.failed;
        let name = &self.name;
        Some(code::FAILED_BLOCKS.report(
            Subject::Node,
            format!("{name} could not fetch {failed} blocks and will retry."),
        ))
    }

    fn find_missed_writes(&self) -> Option<Problem> {
        let lag = self.status.count_lag_bytes(self.node);
        (lag > self.node.missing.map_or(0, |missing| missing.bytes)).then(|| {
            let seen = format!("{} has missed about {} of writes.", self.name, BinarySize(lag));
            code::MISSED_WRITES.report(Subject::Node, seen)
        })
    }

    fn needs_room(&self) -> bool {
        self.is_storage || self.is_candidate
    }

    fn find_disk_problems(&self) -> impl Iterator<Item = Problem> {
        let Self { node, name, .. } = self;
        let has_inodes = !node.problems.iter().any(|problem| problem.is(code::NO_INODES));
        node.disks.iter().flat_map(move |disk| {
            let matters = node.up && (self.needs_room() || disk.state.is_faulty());
            let hidden_limit = if has_inodes { describe_hidden_limit(name, disk) } else { None };
            let state = hidden_limit.or_else(|| describe_state(name, disk)).filter(|_| matters);
            state.into_iter().chain(describe_errors(name, disk))
        })
    }

    /// For a node that names no full disk, because all its directories are `read_only`.
    fn find_full_disk(&self, is_metadata: bool) -> Option<Problem> {
        let Self { node, name, .. } = self;
        let disk = if is_metadata { "metadata" } else { "data" };
        let mut disks = node.disks.iter().filter(|it| it.is_metadata == is_metadata);
        let is_named = disks.any(|it| it.state == DiskState::Full);
        let is_full = node.has_used_up_space(is_metadata);
        (node.up && self.needs_room() && is_full && !is_named).then(|| {
            let seen = format!("The {disk} disk of {name} is full and rejects writes.");
            report_full_disk(name, disk, seen)
        })
    }

    fn find_unwritable_disk(&self) -> Option<Problem> {
        let name = &self.name;
        let count = self.node.condition.unwritable;
        (self.node.up && self.node.disks.is_empty() && count > 0).then(|| {
            code::DISK_UNWRITABLE.report(
                Subject::Disk(String::new()),
                format!(
                    "{count} directories of {name} are not writable: the disk is read-only or \
                     failing."
                ),
            )
        })
    }

    fn find_failed_requests(&self) -> Option<Problem> {
        let name = &self.name;
        let count = self.node.condition.failed;
        (self.node.up && count > 0).then(|| {
            let requests = if count == 1 { "request" } else { "requests" };
            let seen = format!("{count} recent {requests} to {name} failed.");
            code::FAILED_REQUESTS.report(Subject::Node, seen)
        })
    }

    fn find_clock_skew(&self) -> Option<Problem> {
        let skew = self.node.clock_skew.filter(|it| it.unsigned_abs() > CLOCK_SKEW_MAX_MILLIS)?;
        let name = &self.name;
        let time = format_seconds(skew.unsigned_abs() / 1000);
        let side = if skew > 0 { "ahead of" } else { "behind" };
        Some(code::CLOCK_SKEW.report(
            Subject::Node,
            format!("The clock of {name} is {time} {side} the clock of this node."),
        ))
    }

    fn find_bad_certificate(&self) -> Option<Problem> {
        let now = self.status.now.wall;
        let certificate = self.node.certificate.as_ref().filter(|it| it.needs_attention(now))?;
        Some(
            code::CERTIFICATE_EXPIRY
                .report(Subject::Node, format!("{}: {}", self.name, certificate.describe(now))),
        )
    }
}

fn format_keys(keys: &BTreeSet<u64>) -> String {
    keys.iter().map(|id| format!("{id:016x}")).collect::<Vec<_>>().join(", ")
}
