//! Drops the data and uploads of replaced or deleted object rows, unless another row of the object
//! names them.
//!
//! Versions share data if a writer has retried, or if an upload was completed twice. Only a scan of
//! all versions finds them. Each replica scans its own rows, once for a whole [`DropGroup`], and
//! sends only the rows that name the data.
//!
//! **Invariant:** [`ReplacedData::check_rows`] comes before the scan. Once another row replaces the
//! current one, that is among the versions.

use std::collections::{BTreeMap, BTreeSet};

use mews_base::id::{NodeId, Position, VersionId};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_domain::pager::read_filtered;
use mews_store::{
    Read, Rows, Table,
    filter::{FilterQuery, FilteredPage, RowFilter},
    table::{
        self,
        key::{self, RowRange},
        object::ObjectRow,
        queue::QueueItem,
    },
};

use super::{
    drop_replicated::DataRef,
    drop_single::is_sole_holder,
    veto::{CleanupError, Deletion, Permit},
};
use crate::rows::malformed_key;

/// The drops of one object that need the same proof. So a drop that needs every holder delays no
/// other kind.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DropGroup {
    position: Position,
    /// The key of the object's current row.
    current: Vec<u8>,
    replaced: RowKind,
    pub(crate) is_upload: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowKind {
    Current,
    NullVersion,
    VersionWithId,
}

/// The data or upload of one replaced row.
#[derive(Clone, Copy)]
pub(crate) struct ReplacedData<'a> {
    pub(crate) data: DataRef<'a>,
    row_key: &'a [u8],
    is_upload: bool,
}

impl<'a> ReplacedData<'a> {
    /// `None` for other jobs.
    pub(crate) fn from_job(cx: &'a Cx, job: &'a QueueItem) -> Option<Self> {
        let (QueueItem::DropData { position, data: id, unless: Some(row_key) }
        | QueueItem::DropUpload { position, upload: id, unless: Some(row_key), .. }) = job
        else {
            return None;
        };
        let data = DataRef { cx, position: *position, id: *id };
        Some(Self { data, row_key, is_upload: matches!(job, QueueItem::DropUpload { .. }) })
    }

    pub(crate) fn find_group(self) -> Result<DropGroup, PeerError> {
        let Self { data, row_key, is_upload } = self;
        let current = if key::is_version(row_key) {
            key::current_of_version(row_key).ok_or_else(|| malformed_key(Table::Object, row_key))?
        } else {
            row_key.to_vec()
        };
        let replaced = if row_key == current {
            RowKind::Current
        } else if row_key == key::version(&current, None) {
            RowKind::NullVersion
        } else {
            RowKind::VersionWithId
        };
        Ok(DropGroup { position: data.position, current, replaced, is_upload })
    }

    /// The step before the scan. `None` if the job is done: the data is dropped, or the current or
    /// the replaced row names it.
    pub(crate) async fn check_rows(
        self,
        group: &DropGroup,
    ) -> Result<Option<Permit>, CleanupError> {
        let DataRef { cx, position, id } = self.data;
        let permit = self.data.request_permit(Deletion::GivenUpData).await?;
        if !self.data.needs_drop(permit).await? {
            return Ok(None);
        }
        let mut keys = vec![group.current.clone(), self.row_key.to_vec()];
        keys.dedup();
        for key in keys {
            // Read as a client does. Then the row that has replaced this version is on a write
            // quorum, and no client sees this version again. Before, only this node may have known
            // the replacement.
            let read = Read::Object { key, payload: false };
            let answer = quorum::read_from_write_quorum(cx, position, read).await?;
            let Some(found) = answer.into_object() else { continue };
            let row: ObjectRow = table::decode(Table::Object, &found.row)?;
            if row.content.data_id() == Some(id) {
                return Ok(None);
            }
        }
        Ok(Some(permit))
    }

    /// The step after the scan. Returns false if the drop has to wait.
    pub(crate) async fn drop_unless_named(
        self,
        permit: Permit,
        findings: &Findings,
    ) -> Result<bool, PeerError> {
        let Self { data, is_upload, .. } = self;
        if findings.versions.may_keep(data).await? {
            return Ok(true);
        }
        if findings.completions.may_keep(data).await? {
            return Ok(false);
        }
        if is_upload && is_sole_holder(data.cx.view(), data.position) {
            data.drop_all_rows(permit, false).await?;
        } else {
            data.drop_unreferenced(permit).await?;
        }
        Ok(true)
    }
}

/// The result of [`DropGroup::scan_versions`].
#[derive(Default)]
pub(crate) struct Findings {
    /// These rows keep their data.
    versions: NamingRows,
    /// These rows delay the drop of their upload.
    completions: NamingRows,
}

/// Object rows with their holders and keys, by the ID that they name. Each completion leaves at
/// most two on a holder.
#[derive(Default)]
struct NamingRows(BTreeMap<VersionId, Vec<(NodeId, Vec<u8>, ObjectRow)>>);

impl NamingRows {
    fn add_rows(&mut self, holder: NodeId, rows: Rows) -> Result<(), PeerError> {
        for (row_key, value) in rows {
            let row: ObjectRow = table::decode(Table::Object, &value)?;
            let id = row.content.data_id().ok_or(PeerError::Malformed)?;
            self.0.entry(id).or_insert_with(|| Vec::with_capacity(1)).push((holder, row_key, row));
        }
        Ok(())
    }

    /// The row of a holder that has missed its deletion does not count.
    async fn may_keep(&self, data: DataRef<'_>) -> Result<bool, PeerError> {
        let Some(rows) = self.0.get(&data.id) else { return Ok(false) };
        for (holder, row_key, row) in rows {
            if data.may_become_version(*holder, row_key, row).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl DropGroup {
    /// Finds the rows of the object that name one of these IDs.
    pub(crate) async fn scan_versions(
        &self,
        cx: &Cx,
        ids: &BTreeSet<VersionId>,
    ) -> Result<Findings, PeerError> {
        let view = cx.view();
        let mut findings = Findings::default();
        let versions = key::prefix_range(key::versions_prefix(&self.current));
        let scan = |holder| list_naming_rows(cx, holder, versions.clone(), ids);
        let mut has_versions = false;
        for (holder, found) in quorum::ask_read_quorum(cx, self.position, scan).await? {
            has_versions |= found.has_rows;
            findings.versions.add_rows(holder, found.rows)?;
        }
        let may_be_null = match self.replaced {
            RowKind::Current => has_versions,
            RowKind::NullVersion => true,
            RowKind::VersionWithId => false,
        };
        if may_be_null {
            // A single replica may keep a null version: one that had it before versioning, or has
            // given it an ID.
            for holder in view.ring.possible_holders(self.position) {
                findings.versions.add_rows(holder, scan(holder).await?.rows)?;
            }
        }
        if self.is_upload {
            findings.completions = self.find_completions(cx, versions, ids).await?;
        }
        Ok(findings)
    }

    /// An upload can be completed twice, and the second row may have reached too few replicas for a
    /// quorum to see it. That row can still spread and become the current version. So the drop
    /// waits until no holder that answers has such a row. A holder that is down is left out, so
    /// that deletions free space without it.
    async fn find_completions(
        &self,
        cx: &Cx,
        versions: RowRange,
        ids: &BTreeSet<VersionId>,
    ) -> Result<NamingRows, PeerError> {
        let mut completions = NamingRows::default();
        // First the current row: once another row replaces it, it is among the versions.
        let ranges = [(self.current.clone(), Some(key::successor(&self.current))), versions];
        for holder in cx.view().ring.holders(self.position) {
            for range in ranges.clone() {
                match list_naming_rows(cx, holder, range, ids).await {
                    Err(PeerError::Unreachable) => break,
                    found => completions.add_rows(holder, found?.rows)?,
                }
            }
        }
        Ok(completions)
    }
}

/// The object rows of a holder in this range that name one of the IDs, as a single page.
async fn list_naming_rows(
    cx: &Cx,
    holder: NodeId,
    range: RowRange,
    ids: &BTreeSet<VersionId>,
) -> Result<FilteredPage, PeerError> {
    let mut query = FilterQuery::new(Table::Object, range, RowFilter::Naming(ids.clone()));
    let mut found = read_filtered(cx, holder, &query).await?;
    while let Some(next) = found.next {
        query.from = next;
        let page = read_filtered(cx, holder, &query).await?;
        found.rows.extend(page.rows);
        found.next = page.next;
    }
    Ok(found)
}
