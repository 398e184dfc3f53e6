//! Checks that each block of a readable object has a live reference. Without one, the object still reads, but no node keeps,
//! fetches or misses its block.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, Position, VersionId},
    store::{StoreError, Table},
    table::{
        block::{BlockListRow, BlockRefRow},
        decode, key,
        object::{Content, ObjectRow},
        upload::ManifestRow,
    },
};

use crate::{cluster::Cluster, convergence::decode_position, planted::KEEPS_REFERENCES};

/// For each key of a table, the values that its running holders have.
type HeldRows = BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>;

struct ClusterRows {
    objects: HeldRows,
    manifests: HeldRows,
    lists: HeldRows,
    references: HeldRows,
    /// The blocks with a file on a running host, in quarantine or not.
    files: BTreeSet<Hash>,
}

/// Looks only at the disks, because a client's read would restore a missing reference.
pub(crate) fn check_references(cluster: &Cluster) -> Result<(), String> {
    let mut files = BTreeSet::new();
    for host in cluster.hosts.iter().filter(|host| host.is_up()) {
        files.extend(host.list_block_files(None).into_iter().map(|(block, _)| block));
        files.extend(host.list_quarantined_blocks());
    }
    let rows = ClusterRows {
        objects: read_at_holders(cluster, Table::Object)?,
        manifests: read_at_holders(cluster, Table::Manifest)?,
        lists: read_at_holders(cluster, Table::BlockList)?,
        references: read_at_holders(cluster, Table::BlockRef)?,
        files,
    };
    match rows.find_missing_reference().map_err(|error| error.to_string())? {
        Some(finding) => Err(format!("{KEEPS_REFERENCES}: {finding}")),
        None => Ok(()),
    }
}

fn read_at_holders(cluster: &Cluster, table: Table) -> Result<HeldRows, String> {
    let mut rows = HeldRows::new();
    for host in &cluster.hosts {
        let Some(view) = host.view() else { continue };
        for (row_key, value) in host.read_rows(table)? {
            if view.ring.holds(host.node, decode_position(&row_key)) {
                rows.entry(row_key).or_default().insert(value);
            }
        }
    }
    Ok(rows)
}

impl ClusterRows {
    fn find_missing_reference(&self) -> Result<Option<String>, StoreError> {
        for (row_key, values) in &self.objects {
            let rows = values.iter().map(|value| decode::<ObjectRow>(Table::Object, value));
            let rows: Vec<ObjectRow> = rows.collect::<Result<_, _>>()?;
            let Some(row) = rows.iter().max_by_key(|row| row.write_order()) else { continue };
            for (block, data) in self.list_readable_blocks(decode_position(row_key), row)? {
                if !self.is_live(block, data)? {
                    let name = String::from_utf8_lossy(key::parse_object_key(row_key));
                    return Ok(Some(format!("{name} needs {block:?} for its data {data:?}")));
                }
            }
        }
        Ok(None)
    }

    /// The blocks of an object with their data. Empty if a row or a file of the object is lost.
    fn list_readable_blocks(
        &self,
        position: Position,
        row: &ObjectRow,
    ) -> Result<Vec<(Hash, VersionId)>, StoreError> {
        let mut blocks = Vec::new();
        let mut bytes = 0;
        for data in self.list_data(position, &row.content)? {
            // The keys of a block list begin with that of its intent.
            let prefix = key::intent(position, data);
            let lines = self.lists.range(prefix.clone()..);
            let lines = lines.take_while(|(line_key, _)| line_key.starts_with(&prefix));
            for value in lines.filter_map(|(_, values)| values.first()) {
                let line: BlockListRow = decode(Table::BlockList, value)?;
                if self.files.contains(&line.block) {
                    bytes += u64::from(line.len);
                    blocks.push((line.block, data));
                }
            }
        }
        let is_whole = row.content.meta().is_some_and(|meta| meta.size == bytes);
        Ok(if is_whole { blocks } else { Vec::new() })
    }

    fn list_data(
        &self,
        position: Position,
        content: &Content,
    ) -> Result<Vec<VersionId>, StoreError> {
        let parts = match content {
            Content::Deleted | Content::Marker | Content::Inline(_) => return Ok(Vec::new()),
            Content::Blocks(_, list) => return Ok(vec![list.data]),
            Content::Parts(_, parts) => parts,
        };
        let mut data = Vec::new();
        for value in parts.page_keys(position).filter_map(|it| self.manifests.get(&it)?.first()) {
            let page: ManifestRow = decode(Table::Manifest, value)?;
            data.extend(page.parts.iter().map(|part| part.part.data));
        }
        Ok(data)
    }

    /// A tombstone on one holder will reach the others.
    fn is_live(&self, block: Hash, data: VersionId) -> Result<bool, StoreError> {
        let Some(values) = self.references.get(&key::block_ref(block, data)) else {
            return Ok(false);
        };
        for value in values {
            if !decode::<BlockRefRow>(Table::BlockRef, value)?.is_live() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
