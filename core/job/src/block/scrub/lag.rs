//! Reports a scrub that falls behind its schedule.
//!
//! A downtime, a pause or a jump of the clock makes blocks overdue, too, but the scrub then catches
//! up. So overdue blocks only begin a measurement of its speed, which counts uptime.

use std::time::Duration;

use mews_base::{
    span,
    time::{Instant, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    problem::{self, Problem, Subject, code},
    task::Cx,
};
use mews_domain::meta::MetaRow;
use mews_store::{
    Stored,
    table::{key, names::MetaKey},
};
use serde::{Deserialize, Serialize};

use super::{ScrubRow, list_next_blocks, load_control, load_progress};
use crate::rows::commit_local;

/// A block waits up to a day for its batch, which may take another day.
const OVERDUE_AFTER: Duration = Duration::from_hours(2 * 24);

/// The uptime of one measurement. It has whole days, because the scrub may have only some hours of
/// each.
const MEASURED_SECONDS: u64 = 2 * 24 * 3600;

/// A restart loses the uptime since the last write of the row.
const SAVE_INTERVAL: Duration = Duration::from_mins(10);

/// The job runs each minute. After a longer gap than this, the machine was suspended, or the job
/// was stalled.
const GAP_MAX: Duration = Duration::from_hours(1);

/// Exists while blocks are overdue.
const LAG_ROW: MetaRow<ScrubLag> = MetaRow::new(MetaKey::ScrubLag);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ScrubLag {
    /// The start of the pass.
    #[serde(rename = "s")]
    started: Timestamp,
    /// The progress of the pass at the start of this measurement.
    #[serde(rename = "t")]
    thousandths: u16,
    #[serde(rename = "u")]
    uptime_seconds: u64,
    /// The process that has written the row, and its monotonic clock.
    #[serde(rename = "b")]
    boot: u64,
    #[serde(rename = "m")]
    mono: u64,
    /// The result of the previous measurement.
    #[serde(rename = "l")]
    is_slow: bool,
}

mews_store::impl_decode!(ScrubLag);

impl ScrubLag {
    fn begin(cx: &Cx, pass: &ScrubRow) -> Self {
        Self {
            started: pass.started,
            thousandths: measure_progress(pass),
            uptime_seconds: 0,
            boot: cx.view().boot,
            mono: cx.now().mono.0,
            is_slow: false,
        }
    }

    fn advance(self, cx: &Cx, pass: &ScrubRow) -> Self {
        let new = Self::begin(cx, pass);
        if self.boot != new.boot {
            return Self { boot: new.boot, mono: new.mono, ..self };
        }
        let gap = cx.now().mono.since(Instant(self.mono));
        if gap < SAVE_INTERVAL {
            return self;
        }
        let uptime_seconds = self.uptime_seconds + gap.min(GAP_MAX).as_secs();
        if uptime_seconds < MEASURED_SECONDS {
            return Self { uptime_seconds, mono: new.mono, ..self };
        }
        let interval = cx.view().config.tuning.scrub_interval;
        let needed = 1000 * uptime_seconds / interval.as_secs().max(1);
        let done = new.thousandths.saturating_sub(self.thousandths);
        Self { is_slow: u64::from(done) < needed, ..new }
    }
}

pub(super) async fn report_lag(cx: &Cx) -> Result<(), PeerError> {
    let problem = measure_lag(cx).await?;
    problem::report(cx, code::SLOW_SCRUB, problem).await;
    Ok(())
}

async fn measure_lag(cx: &Cx) -> Result<Option<Problem>, PeerError> {
    let stored = LAG_ROW.read(cx).await?;
    let Some(pass) = find_overdue_pass(cx).await? else {
        if stored.is_some() {
            commit_local(cx, vec![LAG_ROW.remove_op()]).await?;
        }
        return Ok(None);
    };
    let stored = stored.and_then(Stored::sound).filter(|lag| lag.started == pass.started);
    let lag = stored.map_or_else(|| ScrubLag::begin(cx, &pass), |lag| lag.advance(cx, &pass));
    if Some(lag) != stored {
        LAG_ROW.save(cx, &lag).await?;
    }
    if !lag.is_slow {
        return Ok(None);
    }
    let seen = format!(
        "The scrub has read {} % of the data in {} days, but its interval is {}.",
        measure_progress(&pass) / 10,
        cx.own_time().date().seconds().saturating_sub(pass.started.seconds()) / 86_400,
        span::format_duration(cx.view().config.tuning.scrub_interval)
    );
    Ok(Some(code::SLOW_SCRUB.report(Subject::Node, seen)))
}

/// The present pass, if it has overdue blocks and is not paused.
async fn find_overdue_pass(cx: &Cx) -> Result<Option<ScrubRow>, PeerError> {
    let Some(pass) = load_progress(cx).await?.filter(|pass| !pass.ended) else { return Ok(None) };
    let now = cx.own_time().date();
    let interval = cx.view().config.tuning.scrub_interval;
    let target = pass.scheduled_hash(now.before(OVERDUE_AFTER), interval);
    if (target.is_some() && target <= pass.after)
        || list_next_blocks(cx, &pass, target).await?.is_empty()
        || load_control(cx).await?.is_paused(now)
    {
        return Ok(None);
    }
    Ok(Some(pass))
}

/// In thousandths.
fn measure_progress(pass: &ScrubRow) -> u16 {
    pass.after.map_or(0, |block| key::thousandths_before(&block.0))
}
