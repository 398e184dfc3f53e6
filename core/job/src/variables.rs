//! Settings of background jobs that an operator can change while the node runs. They are stored in
//! a row, and survive a restart.

mod shared;

use std::{collections::BTreeMap, time::Duration};

use mews_base::{rate, span, spelling, time::Stamp};
use mews_cluster::{
    effect::{PeerError, SnapshotId},
    node::control,
    task::Cx,
    view::{DailyHours, Pace, Tuning},
};
use mews_domain::meta::MetaRow;
use mews_store::{Snapshot, StoreError, Table, table::names::MetaKey};

use crate::{Job, block::scrub, gc::pause::prepare_end_of_pause, rows::commit_if, snapshot};

pub use self::shared::{adopt_shared_values, share_value};

/// All changed settings: name → value.
const VARIABLES_ROW: MetaRow<SavedVariables> = MetaRow::new(MetaKey::Variables);

const STAMPS_ROW: MetaRow<BTreeMap<String, Stamp>> = MetaRow::new(MetaKey::VariableStamps);

type SavedVariables = BTreeMap<String, String>;

const DAY: Duration = Duration::from_hours(24);

const UNLIMITED: &str = "unlimited";
const ANY: &str = "any";
const NEVER: &str = "never";

/// 100 kbit/s: about a gigabyte a day.
const BACKGROUND_RATE_MIN: u64 = 12_500;

/// 500 kbit/s: a block takes 17 s, and clients give up after a minute without progress.
const TRAFFIC_RATE_MIN: u64 = 62_500;

mews_base::named_enum! {
    /// A setting, or a value that can only be read. Names are those of Garage, where it has the
    /// same.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Variable {
        /// How much of the machine background jobs may use.
        Pace = "pace",
        /// The duration of a pass of the scrub.
        ScrubInterval = "scrub-interval",
        /// When the scrub may read.
        ScrubHours = "scrub-hours",
        /// Damaged and missing blocks that the scrub has found in this pass. Read-only.
        ScrubCorruptions = "scrub-corruptions_detected",
        /// Whether to keep a daily snapshot of the metadata.
        DailySnapshot = "metadata-daily-snapshot",
        /// The number of other snapshots to keep.
        SnapshotsKept = "metadata-snapshots-kept",
        /// How long after a snapshot the blocks of deleted data are kept, so that the snapshot can
        /// be restored completely.
        SnapshotHold = "metadata-snapshot-hold",
        /// The maximum share of orphaned blocks, in percent. If there are more, none is deleted.
        OrphansMax = "orphans-max-percent",
        /// The rate limit for blocks that this node sends for third copies, repairs and
        /// rebalancing.
        BackgroundRate = "background-rate",
        /// When that limit is lifted.
        BackgroundHours = "background-hours",
        /// The rate limit for all that this node sends to other zones.
        TrafficRate = "traffic-rate",
        /// When that limit is lifted.
        TrafficHours = "traffic-hours",
    }
}

impl Variable {
    /// The error suggests the nearest name.
    pub fn from_name(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|variable| variable.name() == name);
        found.ok_or_else(|| {
            let nearest = spelling::find_nearest(Self::ALL.map(Self::name), name);
            let nearest = nearest.expect("there are some");
            format!("unknown variable `{name}`; did you mean {nearest}?")
        })
    }

    pub async fn get(self, cx: &Cx) -> Result<String, PeerError> {
        let tuning = cx.view().config.tuning;
        let format_limit =
            |limit: Option<u64>| limit.map_or(UNLIMITED.to_owned(), rate::format_exact);
        let format_hours =
            |hours: Option<DailyHours>| hours.map_or(NEVER.to_owned(), |hours| hours.to_string());
        Ok(match self {
            Self::Pace => tuning.pace.name().to_owned(),
            Self::ScrubInterval => span::format_duration(tuning.scrub_interval),
            Self::ScrubHours => {
                tuning.scrub_hours.map_or_else(|| ANY.to_owned(), |hours| hours.to_string())
            }
            Self::ScrubCorruptions => scrub::read_status(cx).await?.bad_blocks.to_string(),
            Self::DailySnapshot => if tuning.daily_snapshot { "on" } else { "off" }.to_owned(),
            Self::SnapshotsKept => tuning.snapshots_kept.to_string(),
            Self::SnapshotHold => span::format_duration(tuning.snapshot_hold),
            Self::OrphansMax => tuning.orphans_max.to_string(),
            Self::BackgroundRate => format_limit(tuning.background_rate),
            Self::BackgroundHours => format_hours(tuning.background_hours),
            Self::TrafficRate => format_limit(tuning.traffic_rate),
            Self::TrafficHours => format_hours(tuning.traffic_hours),
        })
    }

    /// The error names the accepted values.
    pub fn set_in(self, tuning: &mut Tuning, value: &str) -> Result<(), String> {
        let name = self.name();
        let time = |least: Duration, most: Duration| {
            let span = span::parse(value).filter(|span| (least..=most).contains(span));
            let least = span::format_duration(least);
            let most = span::format_duration(most);
            span.ok_or_else(|| {
                format!("{name} must be a duration from {least} to {most}, such as 30d or 12h")
            })
        };
        let hours = |unset: &str| {
            let wrong = format!(
                "{name} must be {unset}, a time such as 01:00-07:00, which is in UTC, or one such \
                 as \"01:00-07:00 UTC+02:00\""
            );
            (value != unset).then(|| DailyHours::parse(value).ok_or(wrong)).transpose()
        };
        let limit = |least: u64| {
            let rate = rate::parse(value).filter(|rate| *rate >= least);
            let least = rate::format_exact(least);
            let wrong =
                format!("{name} must be {UNLIMITED}, or a rate of at least {least}, such as 5Mbit");
            (value != UNLIMITED).then(|| rate.ok_or(wrong)).transpose()
        };
        match self {
            Self::Pace => {
                let paces = Pace::ALL.map(Pace::name).join(", ");
                let pace = Pace::from_name(value);
                tuning.pace = pace.ok_or_else(|| format!("{name} must be one of {paces}"))?;
            }
            Self::ScrubInterval => tuning.scrub_interval = time(DAY, 366 * DAY)?,
            Self::ScrubHours => tuning.scrub_hours = hours(ANY)?,
            Self::ScrubCorruptions => return Err(format!("{name} is read-only")),
            Self::DailySnapshot if matches!(value, "on" | "off") => {
                tuning.daily_snapshot = value == "on";
            }
            Self::DailySnapshot => return Err(format!("{name} must be on or off")),
            Self::SnapshotsKept => {
                let kept = value.parse().ok().filter(|kept| *kept <= Self::SNAPSHOTS_KEPT_MAX);
                let most = Self::SNAPSHOTS_KEPT_MAX;
                tuning.snapshots_kept =
                    kept.ok_or_else(|| format!("{name} must be a number from 0 to {most}"))?;
            }
            Self::SnapshotHold => {
                tuning.snapshot_hold = time(Duration::ZERO, 366 * DAY)?;
                tuning.is_hold_set = true;
            }
            Self::OrphansMax => {
                let percent = value.parse().ok().filter(|percent| *percent <= 100);
                tuning.orphans_max =
                    percent.ok_or_else(|| format!("{name} must be a number from 0 to 100"))?;
            }
            Self::BackgroundRate => tuning.background_rate = limit(BACKGROUND_RATE_MIN)?,
            Self::BackgroundHours => tuning.background_hours = hours(NEVER)?,
            Self::TrafficRate => tuning.traffic_rate = limit(TRAFFIC_RATE_MIN)?,
            Self::TrafficHours => tuning.traffic_hours = hours(NEVER)?,
        }
        Ok(())
    }

    /// Each snapshot is as large as the database.
    const SNAPSHOTS_KEPT_MAX: u32 = 1000;
}

#[derive(Debug)]
pub enum SetError {
    /// The value is invalid. Contains the accepted values.
    Value(String),
    /// The database or the node has failed.
    Failed(String),
}

impl From<PeerError> for SetError {
    fn from(error: PeerError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Sets a variable at once, and stores it for later starts. Returns the snapshots that this has
/// removed.
pub async fn set(cx: &Cx, variable: Variable, value: &str) -> Result<Vec<SnapshotId>, SetError> {
    let mut tuning = cx.view().config.tuning;
    variable.set_in(&mut tuning, value).map_err(SetError::Value)?;
    let stamp = Stamp::later_than(cx.own_time().date(), shared::read_stamp(cx, variable).await?);
    Ok(store_value(cx, variable, value, |_| Some(stamp)).await?.unwrap_or_default())
}

/// Like [`set`], for a valid value. `choose_stamp` gets the stamp of the present value, and keeps
/// that value by `None`.
async fn store_value(
    cx: &Cx,
    variable: Variable,
    value: &str,
    choose_stamp: impl Fn(Stamp) -> Option<Stamp>,
) -> Result<Option<Vec<SnapshotId>>, PeerError> {
    let mut tuning = cx.view().config.tuning;
    loop {
        let before = VARIABLES_ROW.read_encoded(cx).await?;
        let row = before.as_ref().map(|value| VARIABLES_ROW.decode(value));
        let mut row = row.transpose()?.unwrap_or_default();
        row.insert(variable.name().to_owned(), value.to_owned());
        let mut stamps = STAMPS_ROW.read_sound(cx).await?.unwrap_or_default();
        let stamp = stamps.entry(variable.name().to_owned()).or_default();
        let Some(chosen) = choose_stamp(*stamp) else { return Ok(None) };
        *stamp = chosen;
        let mut ops = vec![VARIABLES_ROW.set_op(&row), STAMPS_ROW.set_op(&stamps)];
        let mut changed = tuning;
        apply_saved(&row, &mut changed);
        if variable == Variable::SnapshotHold && changed.snapshot_hold < tuning.snapshot_hold {
            ops.extend(prepare_end_of_pause(cx, chosen.wall()).await?);
        }
        // It is refused if another variable was set concurrently.
        if commit_if(cx, ops, VARIABLES_ROW.guard_encoded(before)).await? {
            tuning = changed;
            break;
        }
    }
    cx.ask(control::Tune(tuning)).await;
    let removed = snapshot::apply_settings(cx, tuning).await?;
    if matches!(variable, Variable::DailySnapshot | Variable::SnapshotsKept) {
        // The job ends its problem, or makes the first daily snapshot.
        cx.ask(control::StartJob(Job::Snapshot)).detach();
    }
    if tuning.trash_lifetime() != cx.view().config.tuning.trash_lifetime() {
        cx.ask(control::StartJob(Job::Trash)).detach();
    }
    Ok(Some(removed))
}

/// Applies the settings that earlier runs of the process have stored.
pub fn restore_saved(snapshot: &dyn Snapshot, tuning: &mut Tuning) -> Result<(), StoreError> {
    if let Some(value) = snapshot.get(Table::Meta, VARIABLES_ROW.key())? {
        apply_saved(&VARIABLES_ROW.decode(&value)?, tuning);
    }
    Ok(())
}

fn apply_saved(row: &SavedVariables, tuning: &mut Tuning) {
    for (name, value) in row {
        let set = Variable::from_name(name).and_then(|variable| variable.set_in(tuning, value));
        if let Err(reason) = set {
            // Set by another release.
            log::info!("ignoring the saved setting {name} = {value}: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use mews_store::{Writer, map::MapStore, table};

    use super::*;

    #[test]
    fn saved_variables_are_restored_after_restart() {
        let mut store = MapStore::default();
        let row = [("pace", "fast"), ("scrub-interval", "10d"), ("of-another-release", "1")];
        let row: SavedVariables =
            row.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        store.put(Table::Meta, VARIABLES_ROW.key(), &table::encode(&row)).expect("a map");
        let mut tuning = Tuning::default();
        restore_saved(&store, &mut tuning).expect("it decodes");
        let expected = Tuning { pace: Pace::Fast, scrub_interval: 10 * DAY, ..Tuning::default() };
        assert_eq!(tuning, expected);
    }

    #[test]
    fn invalid_values_and_names_are_rejected() {
        for (variable, value, says) in [
            (Variable::Pace, "quick", "idle, normal, fast"),
            (Variable::ScrubInterval, "5min", "from 1d to 366d"),
            (Variable::ScrubInterval, "soon", "such as 30d"),
            (Variable::DailySnapshot, "false", "on or off"),
            (Variable::SnapshotsKept, "-1", "0 to 1000"),
            (Variable::BackgroundRate, "5", "such as 5Mbit"),
            (Variable::BackgroundRate, "0Mbit", "at least 100kbit"),
            (Variable::TrafficRate, "100kbit", "at least 500kbit"),
            (Variable::BackgroundHours, "night", "which is in UTC"),
            (Variable::ScrubCorruptions, "0", "read-only"),
        ] {
            let before = Tuning::default();
            let mut tuning = before;
            let error = variable.set_in(&mut tuning, value).expect_err(says);
            assert!(error.contains(says) && tuning == before, "{error}");
        }
        let error = Variable::from_name("scrub-intervall").expect_err("a slip");
        assert!(error.contains("did you mean scrub-interval?"), "{error}");
    }
}
