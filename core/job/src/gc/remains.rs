//! Finds out what the holders still have of a piece of data, apart from references.
use mews_base::id::NodeId;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Encoded, Table,
    table::{self, block::BlockRefRow, key, upload::IntentRow},
};

use super::drop_replicated::DataRef;
use crate::rows::parse_block_ref;

/// The rows of a piece of data, apart from references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataRemains {
    /// No rows, or rows that are void because the data is dropped.
    Nothing,
    /// An intent that is neither done nor dropped.
    Unfinished(IntentRow),
    List,
}

/// The rows of the data on these holders.
pub(crate) async fn read_remains(
    data: DataRef<'_>,
    holders: &[NodeId],
) -> Result<DataRemains, PeerError> {
    let DataRef { cx, position, id } = data;
    for holder in holders.iter().copied() {
        match data.read_intent_at(holder).await? {
            Some(intent @ (IntentRow::Writing { .. } | IntentRow::Abandoned)) => {
                return Ok(DataRemains::Unfinished(intent));
            }
            Some(IntentRow::Dropped) => return Ok(DataRemains::Nothing),
            Some(IntentRow::Done) | None => {}
        }
        let list = Pager::holder(cx, holder, Table::BlockList, key::data_range(position, id));
        if list.has_rows().await? {
            return Ok(DataRemains::List);
        }
    }
    Ok(DataRemains::Nothing)
}

/// Whether the holders list the data of a live reference.
pub(crate) async fn is_listed(
    cx: &Cx,
    row_key: &[u8],
    value: impl Encoded,
) -> Result<bool, PeerError> {
    let BlockRefRow::Live { owner: Some(owner) } = table::decode(Table::BlockRef, value)? else {
        return Ok(false);
    };
    let data = DataRef { cx, position: owner, id: parse_block_ref(row_key)?.1 };
    Ok(read_remains(data, &cx.view().ring.holders(owner)).await? == DataRemains::List)
}
