//! Adds up the pages for the console. The node remembers nothing, so the cursor carries the sums,
//! and a repeated page is counted once.

use mews_admin_api::api::{UndoPage, UndoRequest, UndoSums};

use super::cursor::invalid_cursor;
use crate::error::AdminError;

/// Separates the page's own cursor from the sums that follow it. That cursor is hexadecimal, so it
/// never contains this character.
const SEPARATOR: char = '.';

/// Removes the sums of the earlier pages from the cursor. `None` if no summary is wanted.
pub(super) fn take_sums(request: &mut UndoRequest) -> Result<Option<UndoSums>, AdminError> {
    if !request.summarize {
        return Ok(None);
    }
    let Some(cursor) = request.cursor.take() else { return Ok(Some(UndoSums::default())) };
    let (position, saved) = cursor.split_once(SEPARATOR).ok_or_else(invalid_cursor)?;
    request.cursor = Some(position.to_owned());
    UndoSums::load(saved).ok_or_else(invalid_cursor).map(Some)
}

pub(super) fn add_summary(page: &mut UndoPage, mut sums: UndoSums, request: &UndoRequest) {
    if !page.is_waiting {
        sums.add_page(page.clone());
    }
    page.summary = Some(sums.summarize(request));
    if let Some(next) = &mut page.next {
        next.push(SEPARATOR);
        next.push_str(&sums.save());
    }
}
