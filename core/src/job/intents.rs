//! Drops data whose writer is gone, because its process has ended.

use super::{
    PAGE, Verdict, damaged, rest, scan_local,
    void::{self, Kind, Listed},
};
use crate::{
    effect::PeerError,
    id::{NodeId, Position, VersionId},
    node::pace::Work,
    store::{StoreError, Table},
    table::{
        self,
        upload::{IntentRow, RowRef},
    },
    task::Cx,
    time::Now,
    view::View,
};

/// Drops the data of every stale intent, unless a row refers to it. Skips intents of the running process: their writers
/// are alive and may take any time, or have panicked, and then the next start cleans up.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    let mut from = Vec::new();
    let mut dropped = 0_u64;
    let mut verdict = Verdict::Done;
    loop {
        let began = cx.now().mono;
        let page = scan_local(cx, view, Table::Intent, from, None, PAGE).await?;
        for (row_key, value) in page.rows {
            match stale(view, cx.now(), &row_key, &value) {
                Ok(None) => {}
                Ok(Some(Left { listed, named_by })) => {
                    match void::abandon(cx, view, listed, Kind::Data(named_by.as_ref())).await {
                        Ok(gone) => dropped += u64::from(gone),
                        Err(
                            error @ PeerError::Store(StoreError::Engine(_) | StoreError::Closed),
                        ) => {
                            return Err(error);
                        }
                        Err(error) => {
                            log::info!("cannot drop data {:?}, retrying later: {error}", listed.id);
                            verdict = Verdict::Failed;
                        }
                    }
                }
                Err(error) => {
                    // A damaged row does not block the others.
                    log::error!("intent {}: {error}", hex::encode(&row_key));
                    verdict = Verdict::Failed;
                }
            }
        }
        let Some(next) = page.next else { break };
        from = next;
        rest(cx, Work::Upkeep, began, 1).await;
    }
    if dropped > 0 {
        log::info!("dropped {dropped} uploads that were interrupted by a restart of this node");
    }
    Ok(verdict)
}

/// The intent of data whose writer is gone.
struct Left {
    listed: Listed,
    /// The row that was to refer to the data, if known.
    named_by: Option<RowRef>,
}

/// The data of an intent, if its writer is gone and this node may decide.
fn stale(view: &View, now: Now, row_key: &[u8], value: &[u8]) -> Result<Option<Left>, PeerError> {
    let (position, id) = parse(row_key).ok_or_else(|| damaged(Table::Intent, row_key))?;
    let intent = table::decode(Table::Intent, value).map_err(PeerError::Store)?;
    // Only holders decide: rows that are left on a former holder may be outdated.
    let named_by = left_by(view, now, id, intent).filter(|_| view.ring.holds(view.node, position));
    Ok(named_by.map(|named_by| Left { listed: Listed { position, id }, named_by }))
}

/// The row that was to refer to the data, if known. The outer `None` means that the writer may be alive, or has ended
/// the intent.
pub(super) fn left_by(
    view: &View,
    now: Now,
    id: VersionId,
    intent: IntentRow,
) -> Option<Option<RowRef>> {
    match intent {
        IntentRow::Writing { boot, node, named_by, abandoned } => {
            let own = node == view.node || node == NodeId::default();
            let is_old = view.has_reached(id.stamp().wall().after(void::foreign(view)), now);
            // An abandoned intent is left from an interrupted search for rows that refer to the data.
            let gone = abandoned || if own { boot != view.boot } else { is_old };
            gone.then_some(named_by)
        }
        IntentRow::Abandoned => Some(None),
        IntentRow::Done | IntentRow::Dropped => None,
    }
}

fn parse(row_key: &[u8]) -> Option<(Position, VersionId)> {
    let (position, data) = row_key.split_at_checked(2)?;
    let position = Position(u16::from_be_bytes(position.try_into().ok()?));
    Some((position, VersionId::from_slice(data)?))
}
