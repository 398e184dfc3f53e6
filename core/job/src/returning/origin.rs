//! Records in the database which cluster it belongs to. The cluster's ID comes with its first
//! layout.
//!
//! A snapshot may be restored into a cluster that was founded anew, after the loss of all metadata.
//! Its founders have lost nothing, and yet have never had the snapshot's rows. So these rows are
//! *foreign* until the other nodes have fetched them, and no [judge](super::judge) takes their
//! absence for a deletion.

use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_domain::meta::{self, MetaRow};
use mews_store::{
    Op, ROWS_LOST, SYNCED_LAYOUT_KEY, Stored, Table,
    table::{names::MetaKey, origin::OriginRow},
};

use crate::{
    facts::{
        loss::record_loss, offload_progress::forget_progress_op, references::request_restoration_op,
    },
    report::note,
    rows::{commit_if, commit_local, get_value},
};

const LOSS_CAUSE: &str = "the database was restored from a snapshot of an earlier cluster. Writes \
     made since that snapshot may be missing";

/// Exists if this recovery has fetched from a node that had yet to judge its own rows. It is
/// stored, because that node may be down when a later run judges them here.
pub(crate) const UNJUDGED_ROWS: MetaRow<()> = MetaRow::new(MetaKey::UnjudgedRows);

/// Call before fetching objects from a recovering node.
pub(crate) async fn mark_unjudged_rows(cx: &Cx) -> Result<(), PeerError> {
    if UNJUDGED_ROWS.exists(cx).await? {
        return Ok(());
    }
    UNJUDGED_ROWS.save(cx, &()).await
}

/// `None` for a new database. A damaged row reads as an unknown origin.
async fn read_origin(cx: &Cx) -> Result<Option<OriginRow>, PeerError> {
    Ok(meta::ORIGIN.read(cx).await?.map(Stored::sound_or_default))
}

/// Makes the database a part of this node's cluster, and records whether it brings rows from
/// elsewhere.
pub(crate) async fn record_cluster(cx: &Cx) -> Result<(), PeerError> {
    let view = cx.view();
    let origin = read_origin(cx).await?;
    let has_other_cluster = origin.as_ref().is_some_and(|stored| stored.cluster.is_some());
    let is_restored = view.complete_version == 0;
    let is_foreign = match origin {
        Some(stored) if stored.cluster == view.cluster => return Ok(()),
        None => false,
        // A database that names no cluster, and has stayed in its place, belongs to the layout
        // beside it.
        Some(OriginRow { cluster: None, .. }) => is_restored,
        Some(_) => true,
    };
    let mut ops = if is_foreign {
        note!(
            "sync: the database is from another cluster, or names no cluster; objects that \
             the other nodes lack are held back"
        );
        // The progress of the offload counts the layouts of that cluster.
        vec![mark_foreign_op(cx), forget_progress_op(), request_restoration_op()]
    } else {
        vec![meta::ORIGIN.set_op(&OriginRow { cluster: view.cluster, foreign_since: None })]
    };
    if has_other_cluster && is_restored {
        // The snapshot of another node may have the objects whose writes are still open in this
        // one. A snapshot from before storage format 4 names no cluster, and so lacks this
        // protection.
        ops.push(record_loss(cx.own_time().date(), LOSS_CAUSE));
    }
    commit_local(cx, ops).await
}

/// The layout for which this recovering node has last vouched. `None` if the database is known to
/// have lost rows: it has then begun with its recovery, and acknowledged nothing.
pub(crate) async fn read_vouched_version(cx: &Cx) -> Result<Option<u64>, PeerError> {
    let stored = get_value(cx, Table::Meta, SYNCED_LAYOUT_KEY).await?.and_then(Stored::sound);
    let bytes = stored.and_then(|value| <[u8; 8]>::try_from(value).ok());
    Ok(bytes.map(u64::from_be_bytes).filter(|version| *version != ROWS_LOST))
}

/// Whether this recovering node may have acknowledged writes alone, by an outdated layout with one
/// copy. A restored image does so until a peer answers, and no later holder gets these writes.
pub(crate) async fn may_have_written_alone(cx: &Cx, synced: u64) -> bool {
    let lineage = cx.ask(control::ReadStatus).await.lineage;
    // A pruned layout may have had one copy.
    let was_sole_holder = lineage.layout(synced).is_none_or(|layout| {
        layout.parameters.replication == 1 && layout.storage.contains(&cx.view().node)
    });
    was_sole_holder && synced < lineage.version()
}

/// Records that the database has rows from now on that no write quorum has.
pub(crate) fn mark_foreign_op(cx: &Cx) -> Op {
    let foreign_since = Some(cx.view().median_time(cx.now()).date());
    meta::ORIGIN.set_op(&OriginRow { cluster: cx.view().cluster, foreign_since })
}

pub(crate) async fn has_foreign_rows(cx: &Cx) -> Result<bool, PeerError> {
    let native = OriginRow { cluster: cx.view().cluster, foreign_since: None };
    Ok(read_origin(cx).await?.is_some_and(|stored| stored != native))
}

/// Ends the time of foreign rows, if `are_fetched` says that the other nodes have fetched all rows
/// since it began.
pub(crate) async fn end_foreign_time(
    cx: &Cx,
    are_fetched: impl FnOnce(Timestamp) -> bool,
) -> Result<(), PeerError> {
    let Some(stored) = read_origin(cx).await? else { return Ok(()) };
    let Some(since) = stored.foreign_since else { return Ok(()) };
    let now = cx.view().median_time(cx.now()).date();
    let foreign_since = if are_fetched(since) {
        None
    } else if since > now {
        // A clock that was ahead would make it last until then.
        Some(now)
    } else {
        return Ok(());
    };
    let ops = vec![meta::ORIGIN.set_op(&OriginRow { foreign_since, ..stored })];
    // If rows were published meanwhile, a later sync looks again.
    commit_if(cx, ops, meta::ORIGIN.guard(&stored)).await.map(drop)
}
