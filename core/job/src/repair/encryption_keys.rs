//! Finds objects that need an old encryption key, and rewrites them. A key is old if it is not this
//! node's first one.
//!
//! Each node handles the positions for which it is the first holder.

use mews_cluster::{effect::PeerError, task::Cx, view::View};
use mews_domain::{
    data::Target,
    object::reencrypt::{ReencryptError, reencrypt_object},
    pager::PAGE_ROWS,
};
use mews_store::{
    Stored, Table,
    key_use::{self, KeyId},
    table::{self, key, object::ObjectRow, upload::UploadRow},
};

use super::{RepairRun, is_first_holder};
use crate::{
    report::{NEXT_RUN, fail, note},
    rows::{parse_position, scan_from},
    version_name::{VersionName, locate_row, name_version},
};

/// Pages that one call of [`list_old`] reads at most: it takes well below a second.
const PAGES_PER_CALL: usize = 32;

/// The old key that a row needs. The repair of tables replaces damaged rows.
fn find_old_key(view: &View, table: Table, row_key: &[u8], value: &Stored) -> Option<KeyId> {
    let sse = if table == Table::Upload {
        table::decode::<UploadRow>(table, value).ok()?.sse()
    } else {
        table::decode::<ObjectRow>(table, value).ok()?.content.meta()?.sse
    };
    let current = view.config.encryption_keys.first().map(|key| key.id());
    let is_ours = is_first_holder(view, parse_position(table, row_key).ok()?);
    key_use::find_cluster_key(sse).filter(|id| is_ours && Some(*id) != current)
}

/// Where [`list_old`] continues: the table, and the key of the next row.
pub type ScanCursor = (Table, Vec<u8>);

/// Some objects, versions and uploads that need an old key, from `cursor` on. Also returns the next
/// cursor, if rows are left.
pub async fn list_old(
    cx: &Cx,
    mut cursor: ScanCursor,
) -> Result<(Vec<(VersionName, KeyId)>, Option<ScanCursor>), PeerError> {
    let mut found = Vec::new();
    for _ in 0..PAGES_PER_CALL {
        let (table, from) = cursor;
        let page = scan_from(cx, table, &from).await?;
        for (row_key, value) in &page.rows {
            let Some(id) = find_old_key(cx.view(), table, row_key, value) else { continue };
            let has_version_row = table == Table::Object
                && !key::is_version(row_key)
                && table::decode::<ObjectRow>(table, value).is_ok_and(|row| row.slot.is_some());
            if !has_version_row {
                found.extend(name_version(cx, table, row_key).await?.map(|name| (name, id)));
            }
        }
        cursor = match page.next {
            Some(next) => (table, next),
            None if table == Table::Object => (Table::Upload, Vec::new()),
            None => return Ok((found, None)),
        };
        if found.len() >= PAGE_ROWS {
            break;
        }
    }
    Ok((found, Some(cursor)))
}

impl RepairRun<'_> {
    /// Rewrites the next object with an old key. Older versions cannot change, and keep theirs.
    pub(super) async fn rewrite_next(&mut self) -> Result<bool, PeerError> {
        let Self { cx, .. } = *self;
        let page = scan_from(cx, Table::Object, &self.row.after).await?;
        for (row_key, value) in &page.rows {
            self.row.checked += 1;
            if key::is_version(row_key)
                || find_old_key(cx.view(), Table::Object, row_key, value).is_none()
            {
                continue;
            }
            let Some((id, bucket, key)) = locate_row(cx, Table::Object, row_key).await? else {
                continue;
            };
            let target = Target::with_bucket_rules(id, &bucket, &key);
            match Box::pin(reencrypt_object(cx, &target)).await {
                Ok(is_rewritten) => self.row.repaired += u64::from(is_rewritten),
                Err(ReencryptError::Temporary(error)) => {
                    fail!(cx, NEXT_RUN, "repair encryption: retrying an object later: {error}");
                    return Err(PeerError::Busy);
                }
                Err(ReencryptError::Permanent(error)) => {
                    if let Some(name) = name_version(cx, Table::Object, row_key).await? {
                        note!("cannot rewrite {name}: {error}");
                        self.row.record_unrepaired(name.to_string());
                    }
                }
            }
            // An object may take long, so the progress is saved after each.
            return Ok(self.row.advance_to(Some(key::successor(row_key))));
        }
        Ok(self.row.advance_to(page.next))
    }
}
