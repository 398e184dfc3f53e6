//! Deliberate changes after the accident, which an undo with `until` must leave alone.

use mews_core::admin_api::api::UndoPage;

use super::{
    ledger::{Age, Harm, KeyRecord, LaterChange},
    operator::Report,
    requests::Shape,
    story::{BucketState, MARGIN, Story, WITNESS},
};
use crate::planted::UNDO_HAS_AN_END;

impl Story<'_> {
    pub(super) fn make_later_changes(&mut self) -> Result<(), String> {
        self.until = Some(self.stress.cluster.world.true_time().after(MARGIN));
        self.pass_time(2 * MARGIN)?;
        if self.bucket == BucketState::Deleted {
            return Ok(());
        }
        self.stress.add_trace_line("the accident is over, and clients make deliberate changes");
        for index in WITNESS + 1..self.ledger.len() {
            self.change_key_later(index)?;
        }
        let index = self.ledger.len();
        self.write_new_key()?;
        self.delete_object(index)?;
        self.ledger[index].later_change = Some(LaterChange::CreatedAndDeleted);
        self.settle()
    }

    fn change_key_later(&mut self, index: usize) -> Result<(), String> {
        let shape = self.stress.rng.pick(&Shape::ALL);
        let age = self.ledger[index].age;
        let harm = self.ledger[index].harm.clone();
        match (age, harm, self.stress.rng.below(4)) {
            // A repeated DELETE must not change the date of the first one.
            (Age::Old | Age::Young, Harm::Deleted, 0) => self.delete_object(index)?,
            // The object from before the accident must return, and not this one.
            (Age::Old, Harm::Deleted, 1) => {
                self.write_object(index, shape, Vec::new())?;
                self.delete_object(index)?;
            }
            (Age::Old | Age::Young, Harm::Spared, 0 | 1) => {
                self.delete_object(index)?;
                self.ledger[index].later_change = Some(LaterChange::Replaced);
            }
            (Age::Old | Age::Young, Harm::Spared, 2) => {
                let bytes = self.write_object(index, shape, Vec::new())?;
                self.ledger[index].concurrent_write = Some(bytes);
                self.ledger[index].later_change = Some(LaterChange::Replaced);
            }
            _ => {}
        }
        Ok(())
    }

    /// `report` includes the page.
    pub(super) fn record_undated(
        &mut self,
        page: &UndoPage,
        report: &Report,
    ) -> Result<(), String> {
        if !page.undated.is_empty() && !report.admits_lost_rows() {
            return Err(format!("{UNDO_HAS_AN_END}: {:?} are undated without a gap", page.undated));
        }
        self.undated_keys.extend(page.undated.iter().cloned());
        Ok(())
    }

    /// Only an object from before `until` may return, and only if the undo has reported a gap and
    /// named the object.
    pub(super) fn judge_later_change(
        &self,
        record: &KeyRecord,
        overwrites: bool,
        report: &Report,
    ) -> Result<(), String> {
        let current = record.current.as_ref().map(|object| &object.bytes);
        if current == record.find_last_write() {
            return Ok(());
        }
        let is_named = self.undated_keys.contains(&record.name)
            || (self.has_lost_answer && report.admits_lost_rows());
        let may_return = record.later_change == Some(LaterChange::Replaced)
            && (overwrites || record.find_last_write().is_none());
        if is_named && may_return && record.has_former_object() {
            return Ok(());
        }
        Err(format!("{UNDO_HAS_AN_END}: {}", record.describe()))
    }
}
