//! Decides which problems are worth a message, and when.

use std::time::Duration;

use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::{
    node::status::Status,
    problem::{AlertDelay, Problem, ProblemKey, Severity, Subject, code, format_id},
};
use mews_domain::alert::SentAlert;

use super::memory::{Sighting, Sightings};

use super::message::{Message, clip_text};
use crate::{absence, remedy::follows_from};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// Longer than a reboot.
const BEGIN_DELAY: Duration = MINUTE.saturating_mul(3);

/// A problem that comes back within this time has not ended.
const END_DELAY: Duration = MINUTE.saturating_mul(2);

/// A change of this age joins a message that is sent anyway. The problems of one fault begin and
/// end seconds apart.
const JOIN_DELAY: Duration = MINUTE;

/// The most time that one look accounts for. A process that was suspended has seen nothing
/// meanwhile.
const STEP_MAX: Duration = Duration::from_secs(30);

/// A node begins deliveries in the first half of its turn, so that they are recorded before the
/// next turn.
const TURN_SECONDS: u64 = 30;

/// While clients write over slow lines, some copies are always under way.
const LAG_BYTES_MIN: u64 = 256 << 20;

/// The open problems of one code for a target. Many of one kind must not displace another kind.
const SAME_CODE_MAX: usize = 8;

/// The stored bytes of a problem's text.
const SEEN_MAX: usize = 400;

/// A code of a later release has the usual delay.
fn find_alert_delay(problem: &Problem) -> AlertDelay {
    problem.kind().map_or(AlertDelay::Soon, |code| code.alert_delay)
}

/// How long a problem must last for a message.
fn choose_delay(problem: &Problem) -> Duration {
    if problem.is(code::SLOW_REQUESTS) {
        // It stays for five minutes after a short stall. A household line holds up each large
        // upload.
        return if problem.subject == Subject::Node { DAY / 4 } else { BEGIN_DELAY + 5 * MINUTE };
    }
    match find_alert_delay(problem) {
        AlertDelay::Soon => BEGIN_DELAY,
        AlertDelay::Later => 15 * MINUTE,
        AlertDelay::Hours | AlertDelay::LargeLag => DAY / 4,
        // A survey leaves such problems out.
        AlertDelay::Never => Duration::from_secs(u32::MAX.into()),
    }
}

/// One look at the cluster, in terms on which connected nodes agree.
pub(crate) struct Survey {
    pub status: Status,
    /// The nodes with a role that are up.
    pub senders: Vec<NodeId>,
    /// The median of their clocks.
    pub time: Timestamp,
    problems: Vec<Problem>,
    /// The accepted problems that still exist.
    pub accepted: Vec<Problem>,
    /// Whether the options of the nodes differ, be that accepted or not.
    has_differences: bool,
    /// The problems of a planned absence. They begin no alert, end none, and explain no other
    /// problem.
    excused: Vec<ProblemKey>,
    /// A smaller lag begins no alert, and ends none.
    is_lagging: bool,
}

impl Survey {
    pub fn new(mut status: Status) -> Self {
        let members = status.lineage.members();
        let up = status.nodes.iter().filter(|node| node.up && members.contains(&node.id));
        let mut clocks: Vec<_> = up.map(|node| (node.clock_skew.unwrap_or(0), node.id)).collect();
        let senders = clocks.iter().map(|(_, node)| *node).collect();
        clocks.sort_unstable();
        let (lead, timekeeper) = clocks.get(clocks.len() / 2).copied().unwrap_or((0, status.node));
        // Otherwise, the node with the wrong clock would blame all others.
        for node in &mut status.nodes {
            let skew = if node.id == status.node { Some(0) } else { node.clock_skew };
            node.clock_skew = skew.map(|skew| skew.saturating_sub(lead));
        }
        let is_lagging = status.nodes.iter().any(|it| status.count_lag_bytes(it) >= LAG_BYTES_MIN);
        let mut problems = status.list_all_problems();
        let accepted = problems.extract_if(.., |problem| status.is_accepted(problem)).collect();
        let accepted_differences = std::mem::take(&mut status.accepted_differences);
        let has_differences = !status.find_differences().is_empty();
        status.accepted_differences = accepted_differences;
        problems.retain(|it| find_alert_delay(it) != AlertDelay::Never);
        let away = absence::list_away_nodes(&status);
        let excused = problems.extract_if(.., |problem| absence::is_excused(problem, &away));
        let excused = excused.map(|problem| problem.key()).collect();
        for problem in &mut problems {
            if problem.is_local || problem.is(code::ALERT_FAILING) {
                problem.node = None;
            }
            // The reader has not chosen the node that speaks.
            if problem.is_any(&[code::NO_QUORUM, code::NODE_DOWN, code::CLOCK_SKEW]) {
                let name =
                    format_id(if problem.is(code::CLOCK_SKEW) { timekeeper } else { status.node });
                problem.seen = problem.seen.replace("This node", &name).replace("this node", &name);
            } else if let Some(name) =
                problem.node.map(format_id).filter(|it| !problem.seen.contains(it))
            {
                problem.seen = format!("{name}: {}", problem.seen);
            }
        }
        problems.sort_by_cached_key(Problem::key);
        problems.dedup_by_key(|problem| problem.key());
        let time = Timestamp(status.now.wall.0.saturating_add_signed(lead));
        Self { status, senders, time, problems, accepted, has_differences, excused, is_lagging }
    }

    pub fn has_turn(&self) -> bool {
        let turn = self.time.seconds() / TURN_SECONDS;
        let elapsed = self.time.seconds() % TURN_SECONDS;
        let own = self.senders.iter().position(|node| *node == self.status.node);
        own.is_some_and(|own| own as u64 == turn % self.senders.len() as u64)
            && (elapsed < TURN_SECONDS / 2 || self.senders.len() == 1)
    }

    pub fn has_quorum(&self) -> bool {
        !self.problems.iter().any(|problem| problem.is(code::NO_QUORUM))
    }

    /// False for a small lag, and for the symptom of another problem.
    fn deserves_alert(&self, problem: &Problem) -> bool {
        let is_small = find_alert_delay(problem) == AlertDelay::LargeLag && !self.is_lagging;
        !is_small && !self.problems.iter().any(|cause| follows_from(&self.status, problem, cause))
    }

    /// Whether a problem that is more than a warning deserves an alert.
    pub fn has_serious_alert(&self) -> bool {
        self.problems.iter().any(|it| it.severity >= Severity::Error && self.deserves_alert(it))
    }

    /// The problems that deserve an alert if they last for another [`BEGIN_DELAY`]. A rule of
    /// Prometheus waits for that time.
    pub fn list_pressing_problems(&self) -> impl Iterator<Item = &Problem> {
        let now = self.status.now.wall;
        self.problems.iter().filter(move |problem| {
            let due = problem.since.unwrap_or(now).after(choose_delay(problem));
            now.after(BEGIN_DELAY) >= due && self.deserves_alert(problem)
        })
    }

    pub fn update_sightings(&self, sightings: &mut Sightings) {
        let now = self.status.now.mono;
        let step = now.since(sightings.checked_at.replace(now).unwrap_or(now)).min(STEP_MAX);
        sightings.watched += step;
        sightings.problems.values_mut().for_each(|sighting| sighting.absent += step);
        for problem in &self.problems {
            let sighting = sightings.problems.entry(problem.key()).or_default();
            *sighting = Sighting { present: sighting.present + step, absent: Duration::ZERO };
            if !self.deserves_alert(problem) {
                sighting.present = sighting.present.min(JOIN_DELAY);
            }
        }
        sightings.problems.retain(|_, sighting| sighting.absent < END_DELAY);
    }

    /// Either clock may have been wrong.
    fn measure_age(&self, alert: &SentAlert) -> Duration {
        Duration::from_millis(self.time.0.abs_diff(alert.sent_at.0))
    }

    /// Whether a problem has ended if this node does not see it.
    fn can_judge(&self, alert: &SentAlert) -> bool {
        let own = self.status.node;
        let problem = &alert.problem;
        let is_away = |node| !self.status.is_up(node) && self.status.lineage.role(node).is_some();
        // The reports of backups and the findings about quotas are in this node's database.
        let is_own_fault = |it: &Problem| {
            it.node == Some(own) && it.is_any(&[code::DISK_HUNG, code::DATABASE_DAMAGED])
        };
        let is_from_row = problem.is_any(&[code::BACKUP_OVERDUE, code::BACKUP_DELETION])
            || problem.is(code::UNFINISHED_RESTORE)
            || (problem.node.is_none() && problem.is_any(&[code::NEARLY_FULL, code::QUOTA_FULL]));
        let is_blind = is_from_row && self.problems.iter().any(is_own_fault);
        if is_blind || problem.node.is_some_and(is_away) || self.excused.contains(&problem.key()) {
            return false;
        }
        // Nodes that see different things must not begin and end a problem in turn. So its sender
        // decides, while it can.
        NodeId::from_hex(&alert.sender).is_none_or(|sender| {
            let is_disputed = problem.is(code::NO_QUORUM)
                || (problem.is(code::NODE_DOWN) && problem.node == Some(own));
            let decides = self.senders.contains(&sender) || (is_disputed && is_away(sender));
            sender == own || !decides || self.measure_age(alert) >= 2 * DAY
        })
    }

    /// Whether a problem has left the list only because the operator has accepted it, or because
    /// its quota is now full.
    fn is_unresolved(&self, sent: &Problem) -> bool {
        let is_full = |it: &Problem| it.is(code::QUOTA_FULL) && it.subject == sent.subject;
        (sent.is(code::DIFFERENT_OPTIONS) && self.has_differences)
            || (sent.is(code::NEARLY_FULL) && self.status.quota_problems.iter().any(is_full))
            || self.accepted.iter().any(|problem| problem.name() == sent.name())
    }

    fn record_alert(&self, problem: &Problem) -> SentAlert {
        let seen = clip_text(&problem.seen, SEEN_MAX);
        let advice = String::new();
        SentAlert {
            problem: Problem { seen, advice, extent: None, ..problem.clone() },
            node: problem.node.map(|node| node.to_string()),
            sender: self.status.node.to_string(),
            sent_at: self.time,
        }
    }

    /// The message that is due for a target that has received `sent`, and the list that replaces
    /// `sent` after it.
    ///
    /// An accepted problem is not resolved, so it leaves the list without a message.
    pub fn plan_message(
        &self,
        sightings: &Sightings,
        mut sent: Vec<SentAlert>,
    ) -> Option<(Option<Message>, Vec<SentAlert>)> {
        let unseen = Sighting { present: Duration::ZERO, absent: sightings.watched };
        let look_up = |it: &Problem| sightings.problems.get(&it.key()).copied().unwrap_or(unseen);
        let mut begun = vec![];
        let mut ended = vec![];
        let mut lasting = vec![];
        let mut open = vec![];
        let mut is_due = false;
        let mut closed = vec![];
        for alert in &mut sent {
            alert.problem.node = alert.node.as_deref().and_then(NodeId::from_hex);
            let key = alert.problem.key();
            let absent = look_up(&alert.problem).absent;
            if let Some(problem) = self.problems.iter().find(|it| it.key() == key) {
                is_due |= self.measure_age(alert) >= DAY && look_up(problem).present >= JOIN_DELAY;
                lasting.push(problem.clone());
                open.push(self.record_alert(problem));
            } else if absent >= JOIN_DELAY && self.can_judge(alert) {
                if self.is_unresolved(&alert.problem) {
                    closed.push(key);
                } else {
                    is_due |= absent >= END_DELAY;
                    ended.push(alert.problem.clone());
                }
            } else {
                lasting.push(alert.problem.clone());
                open.push(alert.clone());
            }
        }
        for problem in &self.problems {
            let present = look_up(problem).present;
            let delay = choose_delay(problem);
            let alike = || open.iter().filter(|alert| alert.problem.code == problem.code);
            if present + BEGIN_DELAY >= delay + JOIN_DELAY
                && alike().count() < SAME_CODE_MAX
                && alike().all(|alert| alert.problem.key() != problem.key())
            {
                is_due |= present >= delay;
                begun.push(problem.clone());
                open.push(self.record_alert(problem));
            }
        }
        if is_due {
            Some((Some(Message::new(&self.status, [begun, ended, lasting])), open))
        } else if !closed.is_empty() {
            // Without a message, the target learns of no other change.
            sent.retain(|alert| !closed.contains(&alert.problem.key()));
            Some((None, sent))
        } else {
            None
        }
    }
}
