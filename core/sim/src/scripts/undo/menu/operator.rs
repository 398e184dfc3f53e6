//! The operator at the menu: chooses a burst, answers the plan, and resumes an interrupted undo.

use mews_core::admin_api::{
    api::{
        DeletionBurst, EarlierDeletions, ListHistoryResponse, UndoPage, UndoRequest, read_answer,
    },
    call::Call,
};
use serde_json::json;

use super::{MenuStory, ROUTINE_KEY_ID};
use crate::{
    client::BUCKET,
    planted::{UNDO_HAS_A_START, UNDO_RETURNS},
    scripts::{SECOND, undo::meanwhile::Meanwhile},
};

impl MenuStory<'_> {
    pub(super) fn undo_from_menu(&mut self) -> Result<(), String> {
        let burst = self.choose_burst()?;
        self.story.stress.add_trace_line(&format!("the operator chooses {burst:?}"));
        self.judge_start(&burst)?;
        let command = self.answer_plan(burst)?;
        let plan = self.story.read_plan(&command)?;
        let story = &mut self.story;
        let mut meanwhile = if story.stress.rng.one_in(2) {
            Meanwhile::with_interruption(story)
        } else {
            Meanwhile::calm(story)
        };
        // The printed command has the fields of this request, and makes a new plan.
        let report = story.repeat_command(&mut meanwhile, &command)?;
        meanwhile.finish(story)?;
        story.stress.add_trace_line(&format!("the last attempt reports {report:?}"));
        if !report.omitted.is_empty() {
            return Err(format!("{UNDO_RETURNS}: nothing excuses {:?}", report.omitted));
        }
        story.wait_awake(10 * SECOND)?;
        story.read_all_keys()?;
        self.judge_outcome(&command, &plan)?;

        let repeated = self.story.read_plan(&command)?;
        let count_work = |page: &UndoPage| page.returning.len() + page.omitted.len();
        let count_overwritten =
            |pages: &[UndoPage]| pages.iter().map(|it| it.overwritten.objects).sum::<u64>();
        if repeated.iter().any(|page| count_work(page) > 0)
            || count_overwritten(&repeated) != count_overwritten(&plan)
        {
            return Err(format!("{UNDO_RETURNS}: a repetition still plans {repeated:?}"));
        }
        Ok(())
    }

    /// Mostly the wipe, but the property holds for each choice.
    fn choose_burst(&mut self) -> Result<DeletionBurst, String> {
        let request = json!({ "bucket": BUCKET, "bursts": true });
        let answer = self.story.call_admin(Call::ListHistory, "", &request)?;
        let ListHistoryResponse { mut bursts, .. } =
            read_answer(&answer).map_err(|error| error.to_string())?;
        let is_owners =
            |burst: &DeletionBurst| burst.entry.actor_id.as_deref() != Some(ROUTINE_KEY_ID);
        let Some(mut index) = bursts.iter().position(is_owners) else {
            return Err(format!("{UNDO_HAS_A_START}: it lacks the last deletion: {answer}"));
        };
        if self.story.stress.rng.one_in(5) {
            index = self.story.stress.rng.index(bursts.len());
        }
        Ok(bursts.swap_remove(index))
    }

    /// Gives some of the answers `earlier`, `later` and `original`. Returns the command of the last
    /// plan.
    fn answer_plan(&mut self, burst: DeletionBurst) -> Result<UndoRequest, String> {
        let DeletionBurst { since, until, mut is_start_unknown, .. } = burst;
        let mut command =
            UndoRequest { since, until: Some(until), as_deleted: true, ..UndoRequest::default() };
        while self.story.stress.rng.one_in(if is_start_unknown { 2 } else { 4 }) {
            let mut earlier = EarlierDeletions::default();
            for page in self.story.read_plan(&command)? {
                earlier.add_spans(&page.earlier_spans);
            }
            let since = earlier.find_earlier_start(&command.since, is_start_unknown);
            let since = since.unwrap_or_else(|| command.since.clone());
            self.story.stress.add_trace_line(&format!("the answer `earlier` gives {since}"));
            self.judge_earlier_start(&command.since, &since, is_start_unknown)?;
            command.since = since;
            is_start_unknown = false;
        }
        if self.story.stress.rng.one_in(6) {
            command.until = None;
        }
        let has_changes = self.story.read_plan(&command)?.iter().any(|page| page.changed > 0);
        if has_changes && self.story.stress.rng.one_in(3) {
            command.as_deleted = false;
        }
        Ok(command)
    }
}
