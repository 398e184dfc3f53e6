//! Reads a whole full-copy table as a majority has it. Its rows cross the network only while the
//! copies differ.

use std::marker::PhantomData;

use mews_base::id::Position;
use mews_store::{
    Answer, Read, Rows, Stored, Table,
    digest::{CompareQuery, Fingerprint, KeyRange, fingerprint_key},
    table::{self, key, merge::Row},
};

use super::{
    FULL_COPY_PAGE, has_single_full_copy, hedged::hedged_read_of_sets, read::check_answer,
    read_local, scan_confirmed,
};
use crate::{effect::PeerError, flow, task::Cx};

/// The rows of a table in the order of their keys, with each change that was acknowledged before
/// [`Self::open`].
pub struct ConfirmedRows<'a, R> {
    cx: &'a Cx,
    is_own_copy_current: bool,
    /// The first key of the next page; `None` after the last page.
    next: Option<Vec<u8>>,
    unread: std::vec::IntoIter<(Vec<u8>, Stored)>,
    row: PhantomData<fn() -> R>,
}

impl<'a, R: Row> ConfirmedRows<'a, R> {
    /// # Errors
    /// [`PeerError`] if too few nodes answer.
    pub async fn open(cx: &'a Cx) -> Result<Self, PeerError> {
        let is_own_copy_current = Box::pin(is_own_copy_current(cx, R::TABLE)).await?;
        Ok(Self { is_own_copy_current, ..Self::open_own_copy(cx) })
    }

    /// The rows of the own node, for a caller that needs no majority.
    pub fn open_own_copy(cx: &'a Cx) -> Self {
        let unread = Rows::new().into_iter();
        Self { cx, is_own_copy_current: true, next: Some(Vec::new()), unread, row: PhantomData }
    }

    /// # Errors
    /// [`PeerError`] if too few nodes answer, or the row cannot be read.
    pub async fn next_row(&mut self) -> Result<Option<(Vec<u8>, R)>, PeerError> {
        if self.unread.len() == 0
            && let Some(from) = self.next.take()
        {
            let rows = if self.is_own_copy_current {
                let scan = Read::Scan { table: R::TABLE, from, until: None, limit: FULL_COPY_PAGE };
                read_local(self.cx, scan).await?.into_rows()
            } else {
                scan_confirmed(self.cx, R::TABLE, (from, None), FULL_COPY_PAGE).await?
            };
            self.next = rows.get(FULL_COPY_PAGE - 1).map(|(last, _)| key::successor(last));
            self.unread = rows.into_iter();
        }
        let Some((row_key, value)) = self.unread.next() else { return Ok(None) };
        Ok(Some((row_key, table::decode(R::TABLE, &value)?)))
    }
}

/// All [`ConfirmedRows`] that pass `keep`.
///
/// # Errors
/// [`PeerError`] if too few nodes answer, or a row cannot be read.
pub async fn list_confirmed_rows<R: Row>(
    cx: &Cx,
    keep: impl Fn(&R) -> bool,
) -> Result<Vec<(Vec<u8>, R)>, PeerError> {
    let mut all = Vec::new();
    let mut rows = ConfirmedRows::open(cx).await?;
    while let Some((row_key, row)) = rows.next_row().await? {
        if keep(&row) {
            all.push((row_key, row));
        }
    }
    Ok(all)
}

/// Whether a read quorum has the same rows as this node.
async fn is_own_copy_current(cx: &Cx, table: Table) -> Result<bool, PeerError> {
    let view = cx.view();
    if has_single_full_copy(view) {
        return Ok(true);
    }
    // Not a comparison, which a node answers even if it has lost rows.
    let read = Read::Get(vec![(Table::Fingerprint, fingerprint_key(table, Position(0)).to_vec())]);
    let replicas = view.ring.full_copy();
    let call = |node| cx.read(node, read.clone());
    let asked = hedged_read_of_sets(cx, (replicas, replicas.read_quorum()), &[], call, |_, _| ());
    let (answers, own) = flow::join(asked, hash_own_rows(cx, table)).await;
    let answers = match answers {
        // The rows may be readable although their fingerprint is not.
        Err(PeerError::Store(_)) => return Ok(false),
        answers => answers?,
    };
    let Some(own) = own else { return Ok(false) };
    let mut others = answers.into_iter().filter(|(node, _)| *node != view.node);
    let has_others = others.clone().next().is_some();
    // Without another node's fingerprint, nothing would reveal a damaged row.
    Ok(has_others && others.all(|(_, answer)| decode_fingerprint(&read, answer) == Ok(own)))
}

/// The stored fingerprint would not show that a row is damaged, or was replaced after damage.
async fn hash_own_rows(cx: &Cx, table: Table) -> Option<Fingerprint> {
    let query = CompareQuery::Ranges { table, ranges: vec![KeyRange::default()], rows: None };
    match read_local(cx, Read::Compare(query)).await {
        Ok(answer) => answer.into_compared().into_fingerprints()?.pop(),
        Err(error) => {
            log::debug!("cannot read the table {}, so other nodes answer: {error}", table.name());
            None
        }
    }
}

fn decode_fingerprint(read: &Read, answer: Answer) -> Result<Fingerprint, PeerError> {
    let value = check_answer(read, answer)?.into_values().pop().flatten();
    Ok(table::decode_optional(Table::Fingerprint, value)?.unwrap_or_default())
}
