//! A row that a [hand-over](crate::rebalance::hand_over) has found on too few of its holders: what
//! their rows say about its data, and the changes that send it.

use mews_base::id::Position;
use mews_store::{
    Batch, Guard, Op, Stored, Table, digest,
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::{decision::may_be_deleted, evidence::Evidence};
use crate::row_origin::{RowOrigin, parse_origin};

pub(crate) struct PendingRow {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub inline: Option<serde_bytes::ByteBuf>,
    pub origin: RowOrigin,
    pub evidence: Evidence,
}

impl PendingRow {
    pub fn position(&self) -> Option<Position> {
        key::position_of(&self.key)
    }

    /// Notes what the holders' rows at this key say about the data and the version of this one.
    pub fn compare_contents(&mut self, theirs: &[&Stored]) {
        let table = self.evidence.table;
        let RowOrigin { data, completion, .. } = self.origin;
        let parse = |it: &&Stored| parse_origin(table, &self.key, it.as_slice().require(table)?);
        let origins: Vec<_> = theirs.iter().map(parse).collect();
        self.evidence.is_data_named = origins.iter().any(|origin| match origin {
            Ok(origin) => (origin.data, origin.completion) == (data, completion),
            Err(_) => true,
        });
        self.evidence.is_completed_otherwise =
            origins.iter().flatten().any(|it| it.data == data && it.completion != completion);
        self.evidence.is_foreign_promotion = self.is_foreign_promotion(theirs);
    }

    fn is_foreign_promotion(&self, theirs: &[&Stored]) -> bool {
        let Some(ours) = self.decode_object().filter(ObjectRow::is_promoted) else { return false };
        let mut theirs =
            theirs.iter().flat_map(|it| table::decode::<ObjectRow>(Table::Object, *it));
        match ours.content {
            Content::Inline(_) => theirs.all(|theirs| theirs.version != ours.version),
            // Only this node may have the promoted delete marker. Its deletion must stay in force,
            // unless a holder has a later version.
            Content::Deleted => theirs.any(|theirs| theirs.version > ours.version),
            // A holder that agrees names the same data, so `is_data_named` decides.
            Content::Marker | Content::Blocks(..) | Content::Parts(..) => false,
        }
    }

    fn decode_object(&self) -> Option<ObjectRow> {
        let table = Some(self.evidence.table).filter(|table| *table == Table::Object)?;
        table::decode(table, &self.value).ok()
    }

    /// Adds a row that spreads to the batch for a holder that has `theirs` at its key. Returns
    /// false if that holder must get the row from the others instead.
    pub fn add_to_batch(&self, batch: &mut Batch, theirs: Option<&Stored>) -> bool {
        let table = self.evidence.table;
        let key = self.key.clone();
        let mut version_row = None;
        if may_be_deleted(&self.evidence) {
            // A row that exists there has not been deleted. The guard covers a deletion at this
            // moment.
            let Some(theirs) = theirs else { return false };
            batch.guards.push(Guard::Unchanged { table, key: key.clone(), value: theirs.clone() });
            version_row = self.plan_version_row();
        }
        let data = self.position().zip(self.origin.data);
        batch.guards.extend(data.map(|(position, data)| Guard::Wanted { position, data }));
        let inline = digest::to_inline_bytes(self.inline.clone());
        batch.ops.push(Op::Merge { table, key, value: self.value.clone(), inline });
        batch.ops.extend(version_row);
        true
    }

    /// The version or delete marker that must accompany an old row of an object with versions. The
    /// holders lack the version's own row, so that row counts as deleted and is never sent. Without
    /// the version, a GET and the list of versions would disagree about the latest one.
    fn plan_version_row(&self) -> Option<Op> {
        let (key, version) = self.decode_object()?.to_version_row(&self.key, false)?;
        // An inline payload arrives with the object's row.
        Some(Op::Merge { table: Table::Object, key, value: table::encode(&version), inline: None })
    }
}
