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

type Row = (Vec<u8>, Vec<u8>);
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of one host, including those that are held back, and its files.
struct HostRemains {
    /// The hosts of one group count as one copy.
    group: String,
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
        all.insert(cursor.key().to_vec(), cursor.value().as_wire().to_vec());
    }
    Ok(all)
}

/// The rows of a table, and those that are held back from it.
fn read_with_held(rows: &dyn Snapshot, table: Table) -> Result<Vec<Row>, StoreError> {
    let mut all = Vec::from_iter(read_table(rows, table)?);
    for (held_key, value) in read_table(rows, Table::Meta)? {
        if let Some((_, row_key)) = key::parse_held_row(&held_key).filter(|it| it.0 == table) {
            let (value, _): FullRow = decode(Table::Meta, &value)?;
            all.push((row_key.to_vec(), value.to_vec()));
        }
    }
    Ok(all)
}

fn read_host(
    rows: &dyn Snapshot,
    files: &[String],
    group: String,
) -> Result<HostRemains, StoreError> {
    let mut objects = Vec::new();
    for (row_key, value) in read_with_held(rows, Table::Object)? {
        objects.push((row_key, decode(Table::Object, &value)?));
    }
    let mut blocks = BTreeSet::new();
    for (row_key, value) in read_with_held(rows, Table::BlockRef)? {
        let has_file =
            |(block, _): &(Hash, _)| files.iter().any(|path| path.contains(&block.to_string()));
        if decode::<BlockRefRow>(Table::BlockRef, &value)?.is_live() {
            blocks.extend(key::parse_block_ref(&row_key).filter(has_file));
        }
    }
    let manifests = Rows::from_iter(read_with_held(rows, Table::Manifest)?);
    let block_lists = Rows::from_iter(read_with_held(rows, Table::BlockList)?);
    Ok(HostRemains { group, objects, manifests, block_lists, blocks })
}

impl Remains {
    pub(super) fn inspect<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Result<Self, String> {
        Self::inspect_groups(hosts, |host| host.number.to_string())
    }

    /// The same, for counting groups of hosts, such as zones.
    pub(super) fn inspect_groups<'a>(
        hosts: impl IntoIterator<Item = &'a Host>,
        find_group: impl Fn(&Host) -> String,
    ) -> Result<Self, String> {
        let inspect = |host: &Host| {
            let files = host.disk().mem.list_files();
            host.peek(|rows| read_host(rows, &files, find_group(host)))
                .ok_or_else(|| format!("cannot read the rows of host {}", host.number))
        };
        hosts.into_iter().map(inspect).collect::<Result<_, _>>().map(Self)
    }

    /// The number of hosts that have the rarest piece of the object with this key and size. `None` if no host has its row.
    pub(super) fn count_copies(&self, name: &str, size: usize) -> Option<usize> {
        let is_it = |(row_key, row): &&(Vec<u8>, ObjectRow)| {
            key::parse_object_key(row_key) == name.as_bytes()
                && row.content.meta().is_some_and(|meta| meta.size == size as u64)
        };
        let (row_key, row) = self.0.iter().flat_map(|host| &host.objects).find(is_it)?;
        let position = key::position_of(row_key)?;
        let of_data = match &row.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => Some(usize::MAX),
            Content::Blocks(_, listed) => Some(self.count_data(position, listed.data, size)),
            // The operator's uploads have one part.
            Content::Parts(_, parts) => parts.page_keys(position).next().and_then(|page_key| {
                let page = self.0.iter().find_map(|host| host.manifests.get(&page_key))?;
                let page = decode::<ManifestRow>(Table::Manifest, page).ok()?;
                let of_page = self.count_hosts(|host| host.manifests.contains_key(&page_key));
                Some(of_page.min(self.count_data(position, page.parts.first()?.part.data, size)))
            }),
        };
        let of_row = self.count_hosts(|host| host.objects.iter().any(|it| is_it(&it)));
        Some(of_row.min(of_data.unwrap_or(0)))
    }

    fn count_hosts(&self, has_it: impl Fn(&HostRemains) -> bool) -> usize {
        let groups = self.0.iter().filter(|host| has_it(host)).map(|host| &host.group);
        groups.collect::<BTreeSet<_>>().len()
    }

    /// The number of hosts that have the rarest of the data's blocks, or of the lines that list them.
    fn count_data(&self, position: Position, data: VersionId, size: usize) -> usize {
        // The keys of a block list begin with that of its intent.
        let prefix = key::intent(position, data);
        let lines = self.0.iter().flat_map(|host| &host.block_lists);
        let lines: BTreeMap<_, _> = lines.filter(|(key, _)| key.starts_with(&prefix)).collect();
        let mut copies = usize::MAX;
        let mut bytes = 0;
        for (line_key, line) in lines {
            let Ok(line) = decode::<BlockListRow>(Table::BlockList, line) else { continue };
            copies = copies.min(self.count_hosts(|host| host.block_lists.contains_key(line_key)));
            copies = copies.min(self.count_hosts(|host| host.blocks.contains(&(line.block, data))));
            bytes += u64::from(line.len);
        }
        if bytes == size as u64 { copies } else { 0 }
    }
}
