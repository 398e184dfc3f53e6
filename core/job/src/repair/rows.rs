//! Finds rows that are damaged on disk, and replaces them with those of other replicas.

use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::{meta, pager::Pager};
use mews_store::{
    Answer, Op, Read, StoreError, Stored, Table,
    digest::{FULL_COPY_TABLES, SHARDED_TABLES},
    table::{
        self, key,
        names::MetaKey,
        object::{Content, ObjectRow},
        upload::IntentRow,
    },
    trash::is_trash_row,
};

use super::RepairRun;
use crate::{
    gc::blocks::trashed,
    report::note,
    rows::{commit_local, full_row_read, parse_position, scan_from},
    trash,
};

/// Counts that only this node has. The repair of counters recomputes them.
const COUNTER_TABLES: [Table; 3] = [Table::BlockCount, Table::Counter, Table::OpenUpload];

/// State that only this node has. Only a salvage knows how to do without one of its rows. The jobs
/// that work through the other local tables deal with their damaged rows.
const STATE_TABLES: [Table; 2] = [Table::Meta, Table::Ballot];

/// The tables that the repair verifies, one in each pass.
pub(crate) fn list_verified_tables() -> impl Iterator<Item = Table> {
    let replicated = FULL_COPY_TABLES.into_iter().chain(SHARDED_TABLES);
    replicated.chain(COUNTER_TABLES).chain(STATE_TABLES).chain([Table::Queue, Table::Inline])
}

impl RepairRun<'_> {
    /// Verifies the next rows of the table of the current pass. Returns false after the last table.
    pub(super) async fn verify_rows(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let Some(table) = list_verified_tables().nth(usize::from(self.row.pass)) else {
            return Ok(false);
        };
        let page = scan_from(cx, table, &self.row.after).await?;
        self.row.checked += page.rows.len() as u64;
        let failed = self.row.failed;
        for (row_key, _) in page.rows.iter().filter(|(_, value)| value.is_damaged()) {
            if table == Table::Inline {
                self.remove_stranded_payload(row_key).await?;
            } else {
                self.repair_row(table, row_key).await?;
            }
        }
        if table == Table::Object {
            for (row_key, object) in find_lost_payloads(cx, &page.rows).await? {
                // At any time, the object may be replaced, and kept as a version with the same
                // payload.
                let kept = object.to_version_row(row_key, true).map(|(key, _)| key);
                for key in [row_key].into_iter().chain(&kept) {
                    let read = Read::Object { key: key.clone(), payload: true };
                    if let Err(PeerError::Store(_)) = quorum::read_local(cx, read).await
                        && !self.repair_row(table, key).await?
                    {
                        break;
                    }
                }
            }
        }
        if self.row.failed > failed {
            // Reported at once, because the steps after the last table take long.
            meta::DAMAGED_COUNT.save(cx, &self.row.failed).await?;
        }
        if !self.row.advance_to(page.next) {
            self.row.pass += 1;
        }
        Ok(true)
    }

    /// Removes a damaged payload that no object has. A write over a damaged object row leaves the
    /// row's payload behind.
    async fn remove_stranded_payload(&mut self, payload_key: &[u8]) -> Result<(), PeerError> {
        // The salvage that other damage needs drops the payload too, without a search.
        if self.row.failed > 0 || may_have_object(self.cx, payload_key).await? {
            return Ok(());
        }
        remove_if_damaged(self.cx, Table::Inline, payload_key).await?;
        self.row.repaired += 1;
        Ok(())
    }

    /// Returns whether the row could be replaced, and counts that. Fails if a later attempt may
    /// succeed, for example because a replica is away.
    async fn repair_row(&mut self, table: Table, row_key: &[u8]) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let is_repaired = if COUNTER_TABLES.contains(&table) {
            true
        } else if table == Table::Queue {
            // The job `queue` would drop the entry too, but only when the entry is due, which may
            // take days.
            note!("dropping damaged queue entry {}", hex::encode(row_key));
            remove_if_damaged(cx, table, row_key).await?;
            true
        } else if is_trash_row(table, row_key) {
            trash::remove_damaged_row(cx, row_key).await?;
            true
        } else if table == Table::Meta && row_key == trashed::LEDGER_ROW.key() {
            trashed::replace_damaged_ledger(cx).await?;
            true
        } else if table == Table::Meta && row_key == MetaKey::OrphanSearch.bytes() {
            // The search would start over by itself, but it waits while any row is damaged.
            remove_if_damaged(cx, table, row_key).await?;
            true
        } else if STATE_TABLES.contains(&table) {
            false
        } else {
            match remove_or_restore(cx, table, row_key).await {
                Ok(()) => true,
                Err(PeerError::Store(StoreError::Damaged { .. })) => false,
                Err(error) => return Err(error),
            }
        };
        if is_repaired {
            self.row.repaired += 1;
        } else {
            self.row.failed += 1;
            note!(
                "cannot repair damaged row {}; `mews status` shows what to do",
                describe_row(table, row_key)
            );
        }
        Ok(is_repaired)
    }
}

/// The row's key in readable form.
pub(crate) fn describe_row(table: Table, row_key: &[u8]) -> String {
    match key::strip_shard_prefix(row_key) {
        Some(object) if table == Table::Object => {
            format!("of object {:?}", String::from_utf8_lossy(object))
        }
        _ => format!("{} in table {}", hex::encode(row_key), table.name()),
    }
}

/// The inline objects whose payload is damaged or gone. A page has at most 2 MiB of payloads.
async fn find_lost_payloads<'r>(
    cx: &Cx,
    rows: &'r [(Vec<u8>, Stored)],
) -> Result<Vec<(&'r Vec<u8>, ObjectRow)>, PeerError> {
    let mut objects = Vec::new();
    let mut payloads = Vec::new();
    let mut sizes = Vec::new();
    for (row_key, value) in rows {
        if let Ok(row) = table::decode::<ObjectRow>(Table::Object, value)
            && let Content::Inline(meta) = &row.content
            && meta.size > 0
        {
            let position = parse_position(Table::Object, row_key)?;
            payloads.push((Table::Inline, key::inline(position, row.version)));
            sizes.push(meta.size);
            objects.push((row_key, row));
        }
    }
    let values = quorum::get_local(cx, payloads).await?;
    let mut lost = Vec::new();
    for ((object, size), payload) in objects.into_iter().zip(sizes).zip(values) {
        if payload.and_then(Stored::sound).is_none_or(|payload| payload.len() as u64 != size) {
            lost.push(object);
        }
    }
    Ok(lost)
}

/// Removes a row that only this node has, unless a second read finds the row sound.
async fn remove_if_damaged(cx: &Cx, table: Table, row_key: &[u8]) -> Result<(), PeerError> {
    commit_local(cx, vec![Op::Forget { table, key: row_key.to_vec() }]).await
}

/// Whether an object row on this node refers to a payload, or is damaged and so might.
async fn may_have_object(cx: &Cx, payload_key: &[u8]) -> Result<bool, PeerError> {
    let position = parse_position(Table::Inline, payload_key)?;
    let may_refer = |value: &Stored| match table::decode::<ObjectRow>(Table::Object, value) {
        Ok(row) => key::inline(position, row.version) == payload_key,
        Err(_) => true,
    };
    let mut pager = Pager::local(cx, Table::Object, key::position_range(position));
    while let Some(rows) = pager.next_page().await? {
        if rows.iter().any(|(_, value)| may_refer(value)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A row of dropped data is not restored: the other replicas have removed theirs, and the job that
/// drops it cannot read this one.
async fn remove_or_restore(cx: &Cx, table: Table, row_key: &[u8]) -> Result<(), PeerError> {
    if [Table::Part, Table::Manifest, Table::BlockList].contains(&table)
        && let Some(data) = key::data_of(row_key)
    {
        let intent_key = key::intent(parse_position(table, row_key)?, data);
        let intent = quorum::get_local(cx, vec![(Table::Intent, intent_key)]).await?;
        let intent = intent.into_iter().flatten().next();
        let is_void = match intent.and_then(|value| table::decode(Table::Intent, &value).ok()) {
            Some(IntentRow::Dropped) => true,
            Some(IntentRow::Done) => table == Table::Part,
            Some(IntentRow::Writing { .. } | IntentRow::Abandoned) | None => false,
        };
        if is_void {
            return commit_local(cx, vec![Op::Forget { table, key: row_key.to_vec() }]).await;
        }
    }
    restore_from_replicas(cx, table, row_key).await
}

/// Reads a row that is damaged here. A quorum of the other replicas answers, and restores the row
/// on this node. Fails unless the damage is gone then.
///
/// A row that no other replica has stays damaged: it may have been acknowledged while the store had
/// one copy.
async fn restore_from_replicas(cx: &Cx, table: Table, row_key: &[u8]) -> Result<(), PeerError> {
    let read = full_row_read(table, row_key);
    let answer = if FULL_COPY_TABLES.contains(&table) {
        Answer::Values(quorum::get_confirmed(cx, vec![(table, row_key.to_vec())]).await?)
    } else {
        quorum::read(cx, parse_position(table, row_key)?, read.clone()).await?
    };
    // If the others answered before this node's disk, the read has not noticed the damage.
    quorum::restore_local_rows(cx, &read, &answer).await;
    quorum::read_local(cx, read).await.map(drop)
}

#[cfg(test)]
mod tests {
    use crate::repair::Repair;

    #[test]
    fn the_store_knows_the_rows_of_running_repairs() {
        assert_eq!(Repair::Counters.progress_row().key(), mews_store::COUNTER_REPAIR_KEY);
        assert_eq!(Repair::Tables.progress_row().key(), mews_store::TABLE_REPAIR_KEY);
    }
}
