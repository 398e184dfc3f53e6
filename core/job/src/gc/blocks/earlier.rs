//! Converts the daily holds that release 0.5.0 has stored.
//!
//! That release postponed the blocks of a daily hold to one due time, which is in the hold's `due`.
//! It ended a hold by setting `ended_at`, and removed the row later. The conversion makes those
//! blocks due, so that the queue parks or deletes them. Without it, they could not yield to a tight
//! disk for up to a day.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};

use super::{
    entries::advance_blocks,
    hold::{edit_daily, list_holds, remove_daily},
};

/// Call before the queue parks blocks. The row of a hold changes last, so the next run repeats an
/// interrupted conversion.
pub(crate) async fn adopt_earlier_holds(cx: &Cx) -> Result<(), PeerError> {
    for hold in list_holds(cx).await? {
        if !hold.needs_adoption() {
            continue;
        }
        advance_blocks(cx, hold.daily().due).await?;
        if hold.has_ended() {
            remove_daily(cx, hold.at).await?;
        } else {
            edit_daily(cx, hold.at, |daily| {
                daily.due = Timestamp(0);
                // The queue counts the blocks again when it parks them.
                daily.bytes = 0;
            })
            .await?;
        }
    }
    Ok(())
}
