//! Hands over the old parts that the holders' open uploads lack, as a step of
//! [`named_data`](super::named_data).
//!
//! An open upload proves that its parts were not deleted. But it does not name their data, so the
//! holders may have dropped that as an interrupted write. A client could then complete an
//! unreadable object. So a part is sent only if the holders refer to all its blocks, and is [held
//! back](held_rows) otherwise.

use std::collections::BTreeSet;

use mews_base::id::Position;
use mews_cluster::{effect::PeerError, node::pace::WorkKind, quorum, task::Cx, view::Replicas};
use mews_domain::pager::Pager;
use mews_store::{
    Read, Rows, Stored, Table,
    table::{
        self,
        block::{BlockListRow, BlockRefRow},
        key,
        upload::{PartRow, UploadRow},
    },
};

use super::hand_over::HandOver;
use crate::{
    facts::offload_progress::HandOverProgress,
    pacing::rest_after_page,
    returning::{
        decision::{Answer, decide_before_sending},
        evidence::{Evidence, Occasion, Purpose},
        held_rows,
    },
    rows::{malformed_key, parse_position},
};

impl HandOver<'_> {
    /// `uploads` are rows of the holders.
    pub(super) async fn complete_uploads(
        &self,
        sets: &[Replicas<'_>],
        uploads: &Rows,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        // A publication has sent all parts. After a row that waits, the next attempt comes here
        // again.
        if self.purpose == Purpose::Publication || progress.waiting > 0 {
            return Ok(());
        }
        let table = Table::Upload;
        for (row_key, value) in uploads {
            if !table::decode::<UploadRow>(table, value).is_ok_and(|row| row.is_open()) {
                continue;
            }
            let position = parse_position(table, row_key)?;
            let (_, upload) =
                key::parse_key_and_id(row_key).ok_or_else(|| malformed_key(table, row_key))?;
            let mut pager = Pager::local(self.cx, Table::Part, key::data_range(position, upload));
            while let Some(parts) = pager.next_page().await? {
                self.send_or_hold_parts(sets, position, parts, progress).await?;
                rest_after_page(&pager, WorkKind::Maintenance).await;
            }
        }
        Ok(())
    }

    async fn send_or_hold_parts(
        &self,
        sets: &[Replicas<'_>],
        position: Position,
        parts: Rows,
        progress: &mut HandOverProgress,
    ) -> Result<(), PeerError> {
        let table = Table::Part;
        let keys = parts.iter().map(|(row_key, _)| (table, row_key.clone())).collect();
        let theirs = quorum::read(self.cx, position, Read::Get(keys)).await?.into_values();
        let mut lists = BTreeSet::new();
        let mut whole = Rows::new();
        let mut doubtful = Vec::new();
        for ((row_key, value), theirs) in parts.iter().zip(theirs) {
            // The pass over the parts has judged a damaged row, and one that differs from the
            // holders' row.
            let Stored::Sound(encoded) = value else { continue };
            if theirs.as_ref().is_some_and(|theirs| theirs != value) {
                continue;
            }
            let part: PartRow = table::decode(table, value)?;
            let mut evidence = Evidence::new(Occasion::HandOver(Purpose::NamedData), table);
            // An interrupted attempt may have checked the part, and sent it to too few holders.
            if theirs.is_none() {
                let is_whole = has_all_references(self.cx, position, &part).await?;
                evidence.has_all_references = is_whole.into();
            }
            if decide_before_sending(&evidence) == Some(Answer::Hold) {
                doubtful.push((&row_key[..], &encoded[..]));
            } else {
                lists.insert((position, part.data));
                whole.push((row_key.clone(), value.clone()));
            }
        }
        held_rows::hold_back(self.cx, table, &doubtful).await?;
        progress.held = progress.held.max(doubtful.len() as u64);
        let sender = HandOver { purpose: Purpose::NamedData, ..*self };
        sender.send_lists(sets, lists, progress).await?;
        if progress.waiting > 0 {
            // No part may arrive before its list.
            return Ok(());
        }
        sender.hand_over_page(table, sets, whole, progress).await
    }
}

/// Whether this node has the whole list of the part, and each block has a live reference on its
/// holders.
async fn has_all_references(
    cx: &Cx,
    position: Position,
    part: &PartRow,
) -> Result<bool, PeerError> {
    let mut size = 0;
    let mut pager = Pager::local(cx, Table::BlockList, key::data_range(position, part.data));
    while let Some((_, value)) = pager.next_row().await? {
        let Stored::Sound(value) = value else { return Ok(false) };
        let BlockListRow { block, len } = table::decode(Table::BlockList, &value)?;
        let read = Read::Get(vec![(Table::BlockRef, key::block_ref(block, part.data))]);
        let values = quorum::read(cx, Position::of_block(block), read).await?.into_values();
        let [Some(Stored::Sound(reference))] = &values[..] else { return Ok(false) };
        if !table::decode::<BlockRefRow>(Table::BlockRef, reference)?.is_live() {
            return Ok(false);
        }
        size += u64::from(len);
    }
    Ok(size == part.size)
}
