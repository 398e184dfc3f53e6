//! The objects that the disks of all hosts still have after a loss, whether the hosts run or not.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, Position, VersionId},
    store::{Snapshot, StoreError, Table, digest::FullRow},
    table::{
        block::{BlockListRow, BlockRefRow},
        decode, key,
        object::{Content, ObjectRow},
        upload::ManifestRow,
    },
};

use crate::host::Host;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows and files of one host.
struct HostRemains {
    /// Including those that are held back.
    objects: Vec<(Vec<u8>, ObjectRow)>,
    manifests: Rows,
    block_lists: Rows,
    /// The blocks with a file, and the data that refers to each.
    blocks: BTreeSet<(Hash, VersionId)>,
}

pub(super) struct Remains(Vec<HostRemains>);

fn read_table(rows: &dyn Snapshot, table: Table) -> Result<Rows, StoreError> {
    let mut cursor = rows.cursor(table, &[], None)?;
    let mut all = Rows::new();
    while cursor.advance()? {
        all.insert(cursor.key().to_vec(), cursor.value().to_vec());
    }
    Ok(all)
}

fn read_host(rows: &dyn Snapshot, files: &[String]) -> Result<HostRemains, StoreError> {
    let mut objects = Vec::new();
    for (row_key, value) in read_table(rows, Table::Object)? {
        objects.push((row_key, decode(Table::Object, &value)?));
    }
    for (held_key, value) in read_table(rows, Table::Meta)? {
        if let Some((Table::Object, row_key)) = key::parse_held_row(&held_key) {
            let (value, _): FullRow = decode(Table::Meta, &value)?;
            objects.push((row_key.to_vec(), decode(Table::Object, &value)?));
        }
    }
    let mut blocks = BTreeSet::new();
    for (row_key, value) in read_table(rows, Table::BlockRef)? {
        let has_file =
            |(block, _): &(Hash, _)| files.iter().any(|path| path.contains(&block.to_string()));
        if decode::<BlockRefRow>(Table::BlockRef, &value)?.is_live() {
            blocks.extend(key::parse_block_ref(&row_key).filter(has_file));
        }
    }
    let manifests = read_table(rows, Table::Manifest)?;
    let block_lists = read_table(rows, Table::BlockList)?;
    Ok(HostRemains { objects, manifests, block_lists, blocks })
}

impl Remains {
    pub(super) fn inspect(hosts: &[Host]) -> Result<Self, String> {
        let inspect = |host: &Host| {
            let files = host.disk().mem.list_files();
            host.peek(|rows| read_host(rows, &files))
                .ok_or_else(|| format!("cannot read the rows of host {}", host.number))
        };
        hosts.iter().map(inspect).collect::<Result<_, _>>().map(Self)
    }

    /// Whether all data of the object with this key and size exists. `None` if no host has its row.
    pub(super) fn is_complete(&self, name: &str, size: usize) -> Option<bool> {
        let (row_key, row) =
            self.0.iter().flat_map(|host| &host.objects).find(|(row_key, row)| {
                key::parse_object_key(row_key) == name.as_bytes()
                    && row.content.meta().is_some_and(|meta| meta.size == size as u64)
            })?;
        let position = key::position_of(row_key)?;
        let data = match &row.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => return Some(true),
            Content::Blocks(_, listed) => Some(listed.data),
            // The operator's uploads have one part.
            Content::Parts(_, parts) => parts.page_keys(position).next().and_then(|page| {
                let page = self.0.iter().find_map(|host| host.manifests.get(&page))?;
                Some(decode::<ManifestRow>(Table::Manifest, page).ok()?.parts.first()?.part.data)
            }),
        };
        Some(data.is_some_and(|data| self.count_stored_bytes(position, data) == size as u64))
    }

    /// The bytes of the data's blocks that any host lists, and any host stores.
    fn count_stored_bytes(&self, position: Position, data: VersionId) -> u64 {
        // The keys of a block list begin with that of its intent.
        let prefix = key::intent(position, data);
        let lines = self.0.iter().flat_map(|host| &host.block_lists);
        let lines: BTreeMap<_, _> = lines.filter(|(key, _)| key.starts_with(&prefix)).collect();
        let lines = lines
            .into_values()
            .filter_map(|line| decode::<BlockListRow>(Table::BlockList, line).ok());
        let is_stored = |line: &BlockListRow| {
            self.0.iter().any(|host| host.blocks.contains(&(line.block, data)))
        };
        lines.filter(is_stored).map(|line| u64::from(line.len)).sum()
    }
}
