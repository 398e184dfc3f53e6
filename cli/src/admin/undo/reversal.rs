//! The command that reverses an undo with `--overwrite`.

use std::time::Instant;

use mews_admin_api::api::{DeletionBurst, UndoPage, UndoRequest};
use mews_base::date;

use super::advice::format_undo;

pub(super) struct Reversal {
    bucket: String,
    request: UndoRequest,
    /// The undo has an `--until`, so its reversal gets one. That time is known only after the work.
    needs_end: bool,
    begun: Instant,
}

impl Reversal {
    /// `page` is the last one before the first write.
    pub fn begin(undo: &UndoRequest, page: &UndoPage) -> Self {
        Self {
            bucket: page.target.name.clone(),
            request: UndoRequest {
                since: page.time.clone(),
                prefix: undo.prefix.clone(),
                overwrite: true,
                ..UndoRequest::default()
            },
            needs_end: undo.until.is_some(),
            begun: Instant::now(),
        }
    }

    pub fn describe_beginning(&self) -> String {
        if !self.needs_end {
            return self.describe_command();
        }
        let since = &self.request.since;
        format!(
            "If you interrupt this undo, you can reverse it by undoing the changes since {since}."
        )
    }

    /// Counts from the node's time, because the clock of this machine may differ.
    pub fn describe_end(mut self) -> Option<String> {
        if !self.needs_end {
            return None;
        }
        let since = date::parse_iso8601(self.request.since.as_bytes())?;
        let until = since.after(self.begun.elapsed() + DeletionBurst::MARGIN);
        self.request.until = Some(date::to_iso8601(until));
        Some(self.describe_command())
    }

    /// An undo does not read the contents that it replaces, so it cannot tell whether they are
    /// lost.
    fn describe_command(&self) -> String {
        let command = format_undo(&self.bucket, &self.request);
        format!("To reverse this undo, except for objects that were lost: {command}")
    }
}
