//! Checks that each block of a readable object has a live reference. Without one, the object still
//! reads, but no node keeps, fetches or misses its block.
//!
//! The check applies whenever a cluster has settled. Sides whose layouts share no node are checked
//! separately. In a run with an operator, the nodes get a minute to restore a reference. If the
//! reference has a tombstone, they get twice the tombstone delay, because the tombstone must be
//! collected first. A file of the block must survive that wait.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, NodeId, Position, VersionId},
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

pub(crate) struct MissingReference {
    object: String,
    block: Hash,
    data: VersionId,
    /// The numbers of the hosts whose rows have the object.
    side: Vec<usize>,
    /// A holder has the reference's tombstone, which keeps the nodes from restoring the reference.
    pub(crate) is_dropped: bool,
}

impl MissingReference {
    pub(crate) fn describe(&self) -> String {
        let Self { object, block, data, .. } = self;
        format!("{KEEPS_REFERENCES}: {object} needs {block:?} for its data {data:?}")
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.block, self.data) == (other.block, other.data)
    }

    /// Without a file, the object is no longer readable, and so the check of the references would
    /// skip it.
    pub(crate) fn check_file_is_kept(&self, cluster: &Cluster) -> Result<(), String> {
        if list_files(cluster, &self.side).contains(&self.block) {
            return Ok(());
        }
        Err(format!("{}, and the last file of that block is now deleted", self.describe()))
    }
}

pub(crate) fn check_references(cluster: &Cluster) -> Result<(), String> {
    list_missing_references(cluster)?.first().map_or(Ok(()), |missing| Err(missing.describe()))
}

/// Looks only at the disks, because a client's read would restore a missing reference.
pub(crate) fn list_missing_references(cluster: &Cluster) -> Result<Vec<MissingReference>, String> {
    let mut missing = Vec::new();
    for side in list_sides(cluster) {
        let rows = ClusterRows {
            objects: read_at_holders(cluster, &side, Table::Object)?,
            manifests: read_at_holders(cluster, &side, Table::Manifest)?,
            lists: read_at_holders(cluster, &side, Table::BlockList)?,
            references: read_at_holders(cluster, &side, Table::BlockRef)?,
            files: list_files(cluster, &side),
        };
        missing.extend(rows.list_missing_references(&side).map_err(|error| error.to_string())?);
    }
    Ok(missing)
}

/// Whether the reference of a listed block is dropped, even if no object names that list.
pub(crate) fn has_listed_tombstone(cluster: &Cluster) -> Result<bool, String> {
    let hosts: Vec<usize> = cluster.hosts.iter().map(|host| host.number).collect();
    let references = read_at_holders(cluster, &hosts, Table::BlockRef)?;
    let is_dropped =
        |value: &Vec<u8>| decode(Table::BlockRef, value).is_ok_and(|it: BlockRefRow| !it.is_live());
    for (row_key, values) in read_at_holders(cluster, &hosts, Table::BlockList)? {
        let data = key::data_of(&row_key).ok_or("a block list has a malformed key")?;
        for value in &values {
            let row: BlockListRow =
                decode(Table::BlockList, value).map_err(|error| error.to_string())?;
            let reference = references.get(&key::block_ref(row.block, data));
            if reference.is_some_and(|values| values.iter().any(is_dropped)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Groups the numbers of the hosts whose layouts share a node. Sides without a common node exchange
/// no rows, so a deletion on one side says nothing about an object on the other.
fn list_sides(cluster: &Cluster) -> BTreeSet<Vec<usize>> {
    let views = cluster.hosts.iter().filter_map(|host| Some((host.number, host.view()?)));
    let layouts: Vec<_> = views.map(|(host, view)| (host, view.ring.members().to_vec())).collect();
    let mut sides = BTreeSet::new();
    for (_, members) in &layouts {
        // A host without a layout may still have files.
        let is_on_side =
            |other: &[NodeId]| other.is_empty() || other.iter().any(|it| members.contains(it));
        let side = layouts.iter().filter(|(_, other)| is_on_side(other));
        sides.insert(side.map(|(host, _)| *host).collect());
    }
    sides
}

fn list_files(cluster: &Cluster, side: &[usize]) -> BTreeSet<Hash> {
    let mut files = BTreeSet::new();
    for host in cluster.hosts.iter().filter(|host| host.is_up() && side.contains(&host.number)) {
        files.extend(host.list_block_files(None).into_iter().map(|(block, _)| block));
        files.extend(host.list_quarantined_blocks());
    }
    files
}

fn read_at_holders(cluster: &Cluster, side: &[usize], table: Table) -> Result<HeldRows, String> {
    let mut rows = HeldRows::new();
    for host in cluster.hosts.iter().filter(|host| side.contains(&host.number)) {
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
    fn list_missing_references(&self, side: &[usize]) -> Result<Vec<MissingReference>, StoreError> {
        let mut missing = Vec::new();
        for (row_key, values) in &self.objects {
            let rows = values.iter().map(|value| decode::<ObjectRow>(Table::Object, value));
            let rows: Vec<ObjectRow> = rows.collect::<Result<_, _>>()?;
            let Some(row) = rows.iter().max_by_key(|row| row.write_order()) else { continue };
            for (block, data) in self.list_readable_blocks(decode_position(row_key), row)? {
                if !self.is_live(block, data)? {
                    let object = String::from_utf8_lossy(key::parse_object_key(row_key)).into();
                    let is_dropped = self.references.contains_key(&key::block_ref(block, data));
                    let side = side.to_vec();
                    missing.push(MissingReference { object, block, data, side, is_dropped });
                }
            }
        }
        Ok(missing)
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
