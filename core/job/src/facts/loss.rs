//! The records of lost data and of a salvage. They last until the operator has accepted the loss.
use mews_base::time::Timestamp;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{
    loss::Loss,
    meta::{self, MetaRow},
};
use mews_store::{Op, Stored, snapshots::SalvageRow, table::names::MetaKey};

use crate::rows::commit_local;

/// When this node gave up nodes that may have had the only copies of recent writes. It stays until
/// the operator confirms it.
pub(crate) const GIVEN_UP_ROW: MetaRow<Timestamp> = MetaRow::new(MetaKey::GivenUp);

pub(crate) fn record_loss(at: Timestamp, cause: &str) -> Op {
    meta::LOSS.set_op(&Loss::new(at, cause))
}

/// Records the loss that follows from declaring nodes destroyed. With `is_certain`, they had the
/// only copies of whole partitions. Otherwise, they may have had the only copies of recent writes.
pub async fn record_given_up(cx: &Cx, is_certain: bool) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let op = match is_certain {
        true => record_loss(
            now,
            "the nodes that were declared destroyed had the only copies of some data",
        ),
        false => GIVEN_UP_ROW.set_op(&now),
    };
    commit_local(cx, vec![op]).await
}

/// `None` unless the node still keeps its blocks and snapshots because of a salvage.
pub(crate) async fn read_salvage(cx: &Cx) -> Result<Option<SalvageRow>, PeerError> {
    Ok(meta::SALVAGED.read(cx).await?.map(Stored::sound_or_default))
}
