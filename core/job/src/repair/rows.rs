//! Finds rows that are damaged on disk, and replaces them with those of other replicas.

use mews_cluster::{effect::PeerError, quorum, rpc::RPC_TIMEOUT, task::Cx, view::View};
use mews_store::{
    Answer, DAMAGED_COUNT_KEY, Op, Read, Table,
    digest::{FULL_COPY_TABLES, SHARDED_TABLES},
    is_damaged,
    table::{
        self, key,
        object::{Content, ObjectRow},
        upload::IntentRow,
    },
};

use super::{Repair, RepairRow, RepairRun};
use crate::{
    commit_local, full_row_read, get_row, parse_position, save_meta, scan_from, set_meta_op,
};

/// Counts that only this node has. The repair of counters recomputes them.
const COUNTER_TABLES: [Table; 2] = [Table::BlockCount, Table::Counter];

impl RepairRun<'_> {
    /// Verifies the next rows of the table of the current pass. Returns false after the last table.
    pub(super) async fn verify_rows(&mut self) -> Result<bool, PeerError> {
        let Self { cx, view, .. } = *self;
        let mut tables = FULL_COPY_TABLES.into_iter().chain(SHARDED_TABLES).chain(COUNTER_TABLES);
        let Some(table) = tables.nth(usize::from(self.row.pass)) else { return Ok(false) };
        let page = scan_from(cx, view, table, &self.row.after).await?;
        self.row.checked += page.rows.len() as u64;
        let failed = self.row.failed;
        for (row_key, _) in page.rows.iter().filter(|(_, value)| is_damaged(table, value)) {
            self.repair_row(table, row_key).await;
        }
        if table == Table::Object {
            for (row_key, object) in find_lost_payloads(cx, view, &page.rows).await? {
                // At any time, the object may be replaced, and kept as a version with the same payload.
                let kept = object.to_version_row(row_key, true).map(|(key, _)| key);
                for key in [row_key].into_iter().chain(&kept) {
                    let read = Read::Object { key: key.clone(), payload: true };
                    if let Err(PeerError::Store(_)) = quorum::read_local(cx, view, read).await
                        && !self.repair_row(table, key).await
                    {
                        break;
                    }
                }
            }
        }
        if self.row.failed > failed {
            // Reported at once, because the steps after the last table take long.
            save_meta(cx, view, DAMAGED_COUNT_KEY, &self.row.failed).await?;
        }
        if !self.row.advance_to(page.next) {
            self.row.pass += 1;
        }
        Ok(true)
    }

    /// Returns whether it has succeeded, and counts that in `progress`.
    async fn repair_row(&mut self, table: Table, row_key: &[u8]) -> bool {
        let Self { cx, view, .. } = *self;
        if !COUNTER_TABLES.contains(&table)
            && let Err(error) = remove_or_restore(cx, view, table, row_key).await
        {
            self.row.failed += 1;
            log::error!(
                "cannot repair damaged row {}: {error}; upload the object again, or restore a snapshot",
                describe_row(table, row_key)
            );
            return false;
        }
        self.row.repaired += 1;
        true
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

/// The number of damaged rows that the last repair of tables left. `Some(0)` if another damaged row was read since.
pub(crate) async fn read_damage_count(cx: Cx, view: &View) -> Result<Option<u64>, PeerError> {
    get_row(cx, view, Table::Meta, DAMAGED_COUNT_KEY).await
}

/// Reports damaged rows that this node has removed because no other node has them. The repair of tables corrects the
/// counts that include them. Its next run clears the report.
pub(crate) async fn report_lost(cx: Cx, view: &View, rows: u64) -> Result<(), PeerError> {
    let repair = RepairRow { failed: rows, ..RepairRow::new(cx.now().wall) };
    let ops =
        vec![set_meta_op(DAMAGED_COUNT_KEY, &rows), set_meta_op(Repair::Tables.key(), &repair)];
    commit_local(cx, view, ops).await
}

/// The inline objects whose payload is damaged or gone. A page has at most 2 MiB of payloads.
async fn find_lost_payloads<'r>(
    cx: Cx,
    view: &View,
    rows: &'r [(Vec<u8>, Vec<u8>)],
) -> Result<Vec<(&'r Vec<u8>, ObjectRow)>, PeerError> {
    let (mut objects, mut payloads) = (Vec::new(), Vec::new());
    for (row_key, value) in rows {
        if let Ok(row) = table::decode::<ObjectRow>(Table::Object, value)
            && let Content::Inline(meta) = &row.content
            && meta.size > 0
        {
            let position = parse_position(Table::Object, row_key)?;
            payloads.push((Table::Inline, key::inline(position, row.version)));
            objects.push((row_key, row));
        }
    }
    let values = quorum::get_local(cx, view, payloads).await?;
    let is_lost = |payload: Option<Vec<u8>>| payload.is_none_or(|payload| payload.is_empty());
    let pairs = objects.into_iter().zip(values);
    Ok(pairs.filter_map(|(object, payload)| is_lost(payload).then_some(object)).collect())
}

/// A row of dropped data is not restored: the other replicas have removed theirs, and the job that drops it cannot read this one.
async fn remove_or_restore(
    cx: Cx,
    view: &View,
    table: Table,
    row_key: &[u8],
) -> Result<(), PeerError> {
    if [Table::Part, Table::Manifest, Table::BlockList].contains(&table)
        && let Some(data) = key::data_of(row_key)
    {
        let intent_key = key::intent(parse_position(table, row_key)?, data);
        let intent = quorum::get_local(cx, view, vec![(Table::Intent, intent_key)]).await?;
        let intent = intent.into_iter().flatten().next();
        let is_void = match intent.and_then(|value| table::decode(Table::Intent, &value).ok()) {
            Some(IntentRow::Dropped) => true,
            Some(IntentRow::Done) => table == Table::Part,
            Some(IntentRow::Writing { .. } | IntentRow::Abandoned) | None => false,
        };
        if is_void {
            return commit_local(cx, view, vec![Op::Forget { table, key: row_key.to_vec() }]).await;
        }
    }
    restore_with_retry(cx, view, table, row_key).await
}

/// Asks again after a timeout, such as that of a suspended machine: a failed row waits for next month's repair.
async fn restore_with_retry(
    cx: Cx,
    view: &View,
    table: Table,
    row_key: &[u8],
) -> Result<(), PeerError> {
    let began = cx.now().mono;
    let result = restore_from_replicas(cx, view, table, row_key).await;
    if result.is_err() && cx.now().mono.since(began) >= RPC_TIMEOUT {
        return restore_from_replicas(cx, view, table, row_key).await;
    }
    result
}

/// Reads a row that is damaged here. A quorum of the other replicas answers, and restores the row on this node.
async fn restore_from_replicas(
    cx: Cx,
    view: &View,
    table: Table,
    row_key: &[u8],
) -> Result<(), PeerError> {
    let read = full_row_read(table, row_key);
    let answer = if FULL_COPY_TABLES.contains(&table) {
        Answer::Values(quorum::get_confirmed(cx, view, vec![(table, row_key.to_vec())]).await?)
    } else {
        quorum::read(cx, view, parse_position(table, row_key)?, read.clone()).await?
    };
    // If the others answered before this node's disk, the read has not noticed the damage.
    quorum::restore_local_rows(cx, view, &read, &answer).await;
    Ok(())
}
