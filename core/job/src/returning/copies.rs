//! Compares a returning node's rows of the full-copy tables with those of the present holders.

use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum::FULL_COPY_PAGE, task::Cx};
use mews_domain::pager::Pager;
use mews_store::{
    Table,
    table::{self, key, merge::Row},
};

use super::visibility::read_at_holders;
use crate::pacing::rest_after_page;

/// A row of this node, and that of the holders.
pub(crate) struct Copies<R> {
    pub row_key: Vec<u8>,
    pub ours: R,
    pub theirs: Option<R>,
}

pub(crate) fn page_through(cx: &Cx, table: Table) -> Pager<'_> {
    Pager::local(cx, table, key::ALL).limit_at_most(FULL_COPY_PAGE)
}

/// Asks the holders only for the wanted rows. Leaves out rows that do not decode, because the
/// hand-over reports them.
pub(crate) async fn compare_page<R: Row>(
    pager: &mut Pager<'_>,
    is_wanted: fn(&R) -> bool,
) -> Result<Option<Vec<Copies<R>>>, PeerError> {
    let Some(rows) = pager.next_page().await? else { return Ok(None) };
    let rows = rows.into_iter().filter_map(|(row_key, value)| {
        Some((row_key, table::decode(R::TABLE, &value).ok().filter(is_wanted)?))
    });
    let rows: Vec<(Vec<u8>, R)> = rows.collect();
    let keys = rows.iter().map(|(row_key, _)| row_key.clone()).collect();
    let mut theirs = read_at_holders::<R>(pager.cx, keys).await?;
    rest_after_page(pager, WorkKind::Maintenance).await;
    let add_theirs = |(row_key, ours)| Copies { theirs: theirs.remove(&row_key), row_key, ours };
    Ok(Some(rows.into_iter().map(add_theirs).collect()))
}
