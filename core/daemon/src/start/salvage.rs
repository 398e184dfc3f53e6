//! The part of a start that [salvages](mews_store::redb::salvage) a damaged database, and its
//! texts.

use log::Level;
use mews_cluster::node::layouts;
use mews_domain::loss::WITNESS_KEY;
use mews_store::{
    DAMAGED_COUNT_KEY, TABLE_REPAIR_KEY, WITHHELD_KEY,
    redb::salvage::{SalvageLoss, SalvageReport},
    snapshots::{SALVAGED_KEY, SalvageRow},
    table,
};

use super::{Facts, Planner, Purpose, RowFacts, Step, Stop};
use crate::startup::StartupError;

impl Facts {
    /// Whether a start that has met damage salvages the database unasked. With the only copy, the
    /// operator may prefer a snapshot.
    pub(super) fn may_salvage(&self) -> bool {
        let is_serving = matches!(self.purpose, Purpose::Serve | Purpose::Quickstart { .. });
        is_serving && !self.is_salvage_due && layouts::has_other_copies(self.layout.as_deref())
    }
}

impl Planner<'_> {
    /// A salvage that fails leaves the database as it was, so the start continues.
    pub(super) fn salvage_if_due(&mut self) -> Result<(), Stop> {
        if !self.facts.is_salvage_due || !self.facts.has_database {
            return Ok(());
        }
        self.log(Level::Warn, "salvaging the metadata database: copying all that is readable");
        match self.salvage_database()? {
            Ok(report) => self.log(Level::Warn, format!("salvage: {}", summarize_salvage(&report))),
            Err(reason) => self.log(Level::Error, describe_failure(&reason)),
        }
        Ok(())
    }

    /// `mewsd salvage`. The journal and the recovery are left to the next start.
    pub(super) fn plan_salvage_command(&mut self) -> Result<(), Stop> {
        if !self.facts.has_database {
            let reason =
                format!("{} has no metadata database; check the path", self.facts.meta_dir);
            return Err(StartupError::explained(reason).into());
        }
        let refuse = |reason: String| {
            let reason = format!("{}. Nothing was changed", describe_failure(&reason));
            Stop::Refusal(StartupError::explained(reason))
        };
        self.salvage_database()?.map(drop).map_err(refuse)
    }

    /// Call it after the replay of the journal, which may change the same rows.
    pub(super) fn record_salvage(&mut self, loss: SalvageLoss, row: &SalvageRow, rows: &RowFacts) {
        let row = row.clone().with_date(self.facts.now);
        self.steps.push(Step::WriteRow { key: SALVAGED_KEY, value: table::encode(&row) });
        self.steps.push(Step::RemoveRow { key: WITNESS_KEY });
        if rows.has_damage_count {
            // The journal may have brought back a count of the old file's damaged rows. Zero
            // launches a new repair of tables.
            self.steps.push(Step::RemoveRow { key: TABLE_REPAIR_KEY });
            self.steps.push(Step::RemoveRow { key: WITHHELD_KEY });
            let value = table::encode(&0_u64);
            self.steps.push(Step::WriteRow { key: DAMAGED_COUNT_KEY, value });
        }
        if loss == SalvageLoss::HeldRows {
            self.record_loss(
                "the unreadable part of the database may have had objects that no other node has",
            );
        }
    }

    fn salvage_database(&mut self) -> Result<Result<SalvageReport, String>, Stop> {
        let has_other_copies = layouts::has_other_copies(self.facts.layout.as_deref());
        self.steps.push(Step::Salvage { has_other_copies });
        self.found.salvage.clone().ok_or(Stop::NeedsFinding)
    }
}

fn describe_failure(reason: &str) -> String {
    format!("cannot salvage the metadata database: {}", reason.trim_end_matches('.'))
}

fn summarize_salvage(report: &SalvageReport) -> String {
    let SalvageReport { rows, unreadable_rows, damaged_tables } = report;
    let tables = damaged_tables.iter().map(|table| table.name()).collect::<Vec<_>>().join(", ");
    match unreadable_rows {
        _ if damaged_tables.is_empty() => format!("copied {rows} records, and none is lost"),
        0 => format!("copied {rows} records; others may be lost, in: {tables}"),
        lost => format!("copied {rows} records; {lost} were unreadable, in: {tables}"),
    }
}

/// The output of `mewsd salvage`. `kept` is the path of the damaged file.
pub fn describe_salvage(report: &SalvageReport, kept: &str) -> String {
    let outlook = if report.damaged_tables.is_empty() {
        ""
    } else {
        "It fetches the unreadable records from other nodes, if they have copies. Otherwise, run \
         `mews fix`, which prints the undo that brings back lost objects, if there is one.\nIf \
         too much is missing then, you can still restore a snapshot with `mewsd restore`.\n"
    };
    format!(
        "Salvaged the metadata database: {}.\n\
         The damaged file is kept as {kept}.\n\
         Start the daemon now.\n{outlook}",
        summarize_salvage(report)
    )
}

/// Logged at the first start after a salvage that has lost rows. `is_alone`: no other node has any
/// data.
pub(super) fn describe_lost_rows(is_alone: bool) -> &'static str {
    if is_alone {
        "a part of the database was unreadable. Its records are lost, because no other node has \
         replicas"
    } else {
        "a part of the database was unreadable. This node serves no rows until it has compared \
         them with other nodes"
    }
}
