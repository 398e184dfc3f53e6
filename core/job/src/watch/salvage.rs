//! Follows a [salvage](mews_store::redb::salvage) that has lost rows, until they are back or their
//! loss is confirmed.

use mews_base::{date, id::BucketId, shell, time::Timestamp};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{meta, pager::Pager};
use mews_store::{
    Table,
    snapshots::SalvageRow,
    table::{self, access::BucketRow},
};

use crate::{
    facts::loss::read_salvage,
    repair::{self, Repair},
    report::note,
    rows::commit_local,
    snapshot::{offer::list_lasting, unreadable::list_unreadable},
};

/// The buckets whose undo is spelled out. The text is gossiped, and has to stay readable.
const BUCKETS_SHOWN: usize = 5;

/// Ends the salvage once the recovery has ended and no loss is on record. Returns its row
/// while it lasts.
pub(super) async fn follow_salvage(
    cx: &Cx,
    has_loss: bool,
) -> Result<Option<SalvageRow>, PeerError> {
    let Some(mut row) = read_salvage(cx).await? else { return Ok(None) };
    // The commit that ends a recovery also records its loss.
    if cx.view().recovering || cx.view().ring.version() == 0 {
        return Ok(Some(row));
    }
    if !has_loss {
        commit_local(cx, vec![meta::SALVAGED.remove_op()]).await?;
        return Ok(None);
    }
    if !row.is_checked {
        repair::launch(cx, Repair::Objects).await?;
        row.is_checked = true;
        meta::SALVAGED.save(cx, &row).await?;
    }
    Ok(Some(row))
}

/// The sentences about the undo that brings back the lost rows. `None` if no undo can.
pub(super) async fn offer_undo(cx: &Cx, row: &SalvageRow) -> Option<String> {
    let offer = async {
        let Some(since) = find_since(cx, row).await? else { return Ok(None) };
        Ok(describe_undo(&list_buckets(cx).await?, since))
    };
    // A failed read must not hide the warning itself.
    offer.await.unwrap_or_else(|error: PeerError| {
        note!("cannot find the undo for the records that the salvage has lost: {error}");
        None
    })
}

/// `None` unless an undo would read a snapshot from before the salvage.
async fn find_since(cx: &Cx, row: &SalvageRow) -> Result<Option<Timestamp>, PeerError> {
    let unreadable = list_unreadable(cx).await;
    let mut earlier = Vec::new();
    let mut later = Vec::new();
    for snapshot in list_lasting(cx).await? {
        if !row.snapshots.contains(&snapshot.id.at) {
            later.push(snapshot.dated);
        } else if !unreadable.contains(&snapshot.id.at) {
            earlier.push(snapshot.dated);
        }
    }
    let now = cx.view().corrected_time(cx.now());
    let began_at = row.began_at.filter(|time| !now.is_misdated(*time));
    Ok(choose_since(began_at, &earlier, &later))
}

/// Chooses the `since` of the undo, given the dates of the snapshots before and after the salvage.
///
/// The time of the salvage is best, because an earlier one also brings back deliberate deletions.
/// But `since` must not be after any snapshot from after the salvage. That snapshot lacks the lost
/// rows, so the undo would assume that they were deleted before `since`.
fn choose_since(
    began_at: Option<Timestamp>,
    earlier: &[Timestamp],
    later: &[Timestamp],
) -> Option<Timestamp> {
    let newest_earlier = earlier.iter().copied().max()?;
    Some(later.iter().copied().fold(began_at.unwrap_or(newest_earlier), Timestamp::min))
}

/// The names of the first buckets, and of one more if there are more. A salvage cannot tell which
/// buckets have lost rows.
async fn list_buckets(cx: &Cx) -> Result<Vec<String>, PeerError> {
    let mut names = Vec::new();
    let mut pager = Pager::local(cx, Table::Bucket, (Vec::new(), None));
    while names.len() <= BUCKETS_SHOWN
        && let Some((row_key, value)) = pager.next_row().await?
    {
        // No undo works in a bucket whose row is damaged, and `damaged-rows` reports that row.
        if let Ok(bucket) = table::decode::<BucketRow>(Table::Bucket, &value)
            && let Some(id) = BucketId::from_slice(&row_key)
            && !bucket.deleted
        {
            names.push(bucket.global_aliases().next().map_or(id.to_string(), str::to_owned));
        }
    }
    Ok(names)
}

fn describe_undo(buckets: &[String], since: Timestamp) -> Option<String> {
    if buckets.is_empty() {
        return None;
    }
    let since = date::to_iso8601(since);
    let format_undo = |name: &String| format!("`mews undo {} --since {since}`", shell::quote(name));
    let mut commands: Vec<String> = buckets.iter().take(BUCKETS_SHOWN).map(format_undo).collect();
    if buckets.len() > BUCKETS_SHOWN {
        commands.push("and likewise for each other bucket".to_owned());
    }
    Some(format!(
        "An undo brings back the lost objects that a snapshot has, and keeps later writes: {}. \
         Check its plan, because it also restores objects that were deleted on purpose since \
         that time. Run it soon: the undo expires, and accepting the loss ends that chance.",
        commands.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_begins_at_the_salvage_and_before_each_later_snapshot() {
        let earlier = [Timestamp(10), Timestamp(20)];
        let later = [Timestamp(40), Timestamp(50)];
        for (began_at, since) in [(Some(30), 30), (None, 20), (Some(45), 40)] {
            let chosen = choose_since(began_at.map(Timestamp), &earlier, &later);
            assert_eq!(chosen, Some(Timestamp(since)), "{began_at:?}");
        }
        assert_eq!(choose_since(Some(Timestamp(30)), &[], &later), None);
    }

    #[test]
    fn undo_is_spelled_out_for_the_first_buckets() {
        let describe = |count: usize| {
            let names: Vec<String> = (0..count).map(|number| format!("a {number}")).collect();
            describe_undo(&names, Timestamp(1500))
        };
        assert_eq!(describe(0), None);
        let text = describe(1).unwrap();
        assert!(text.contains(": `mews undo 'a 0' --since 1970-01-01T00:00:01.500Z`. "), "{text}");
        for (count, has_more) in [(BUCKETS_SHOWN, false), (BUCKETS_SHOWN + 1, true)] {
            let text = describe(count).unwrap();
            assert_eq!(text.matches("`mews undo").count(), BUCKETS_SHOWN);
            assert_eq!(text.contains("each other bucket"), has_more);
        }
    }
}
