//! Read-modify-write of full-copy rows.

use std::time::Duration;

use mews_store::{
    Batch, Guard, Op, Outcome, Stored,
    table::{self, merge::Row},
};

use super::{get_confirmed, has_single_full_copy, write_full_copy_everywhere};
use crate::{
    effect::PeerError,
    task::{Cx, Reason},
};

/// The maximum number of attempts when others change the same row.
const ATTEMPTS_MAX: usize = 8;

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A row as a majority of the nodes has it, including deleted ones.
///
/// # Errors
/// [`PeerError`] if too few nodes answer, or the row cannot be read.
pub async fn get_confirmed_row<R: Row>(cx: &Cx, row_key: &[u8]) -> Result<Option<R>, PeerError> {
    Ok(get_row_with_bytes(cx, row_key).await?.map(|(row, _)| row))
}

/// The same, with its encoded bytes.
async fn get_row_with_bytes<R: Row>(
    cx: &Cx,
    row_key: &[u8],
) -> Result<Option<(R, Stored)>, PeerError> {
    let keys = vec![(R::TABLE, row_key.to_vec())];
    let Some(value) = get_confirmed(cx, keys).await?.pop().flatten() else { return Ok(None) };
    let row = table::decode(R::TABLE, &value).map_err(PeerError::Store)?;
    Ok(Some((row, value)))
}

/// Changes a row as a majority of the nodes has it. The first callback maps the stored row, if any,
/// to the one to change. Returns the final row once every reachable node has it; `None` if
/// concurrent writers undo every attempt.
pub async fn edit_row<R: Row, E: From<PeerError>>(
    cx: &Cx,
    row_key: &[u8],
    require_live: impl Fn(Option<R>) -> Result<R, E>,
    mut change: impl FnMut(&mut R) -> Result<(), E>,
) -> Result<Option<R>, E> {
    let began = cx.now().mono;
    for attempt in 0..ATTEMPTS_MAX {
        if attempt > 1 {
            // Two writers of different values would otherwise keep undoing each other in step.
            let [byte] = cx.random();
            let pause = cx.now().mono.since(began).min(PAUSE_MAX) * u32::from(byte) / 256;
            cx.sleep(pause, Reason("letting another change of the row finish")).await;
        }
        let (row, stored) = get_row_with_bytes(cx, row_key).await?.unzip();
        let row = require_live(row)?;
        let mut new = row.clone();
        change(&mut new)?;
        if new == row {
            return Ok(Some(row));
        }
        let mut batch = Batch::new(cx.now().wall, vec![Op::merge(row_key, &new)]);
        if let Some(value) = stored.filter(|_| has_single_full_copy(cx.view())) {
            let key = row_key.to_vec();
            batch = batch.with_guard(Guard::Unchanged { table: R::TABLE, key, value });
        }
        let is_guarded = !batch.guards.is_empty();
        let outcome = write_full_copy_everywhere(cx, batch).await?;
        // The guard proves the success. Another attempt would meet later changes, and undo them or
        // fail.
        if is_guarded && matches!(outcome, Outcome::Applied(_)) && row.merge(new.clone()) == new {
            return Ok(Some(new));
        }
        // Otherwise, the next read tells whether the change was refused or overwritten.
    }
    Ok(None)
}
