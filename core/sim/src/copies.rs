//! Checks that every object that a write quorum has is complete on all its holders. Unlike
//! [`convergence`](crate::convergence), it allows writes and deletions that were never
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, NodeId, Position},
    store::Table,
    table::{
        block::BlockListRow,
        decode, key,
        object::{Content, ObjectRow},
        upload::ManifestRow,
    },
    view::Ring,
};

use crate::{
    cluster::Cluster,
    convergence::{decode_position, read_rows},
    host::Host,
};

type TableRows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Checks the copies according to the layout that one host uses.
pub(crate) fn check_copies(cluster: &Cluster, observer: &Host) -> Result<(), String> {
    check_copies_except(cluster, observer, &|_| false)
}

/// The same, but no host needs a file of a lost block.
pub(crate) fn check_copies_except(
    cluster: &Cluster,
    observer: &Host,
    is_lost: &dyn Fn(Hash) -> bool,
) -> Result<(), String> {
    let ring = &observer.view().ok_or("it is down")?.ring;
    let load = |table| -> Result<Vec<TableRows>, String> {
        let read = |host: &Host| {
            let is_spare = !host.is_up() && !ring.members().contains(&host.node);
            if is_spare { Ok(TableRows::new()) } else { host.read_rows(table) }
        };
        cluster.hosts.iter().map(read).collect()
    };
    let copies = CopyCheck {
        cluster,
        ring,
        is_lost,
        manifests: load(Table::Manifest)?,
        block_lists: load(Table::BlockList)?,
    };
    let objects = load(Table::Object)?;
    for row_key in objects.iter().flat_map(TableRows::keys).collect::<BTreeSet<_>>() {
        let mut found = Vec::new();
        for host in copies.list_holders(decode_position(row_key)) {
            let row = objects[host.number]
                .get(row_key)
                .map(|value| decode::<ObjectRow>(Table::Object, value));
            found.push((host.number, row.transpose().map_err(|error| error.to_string())?));
        }
        let newest = found
            .iter()
            .filter_map(|(_, row)| row.as_ref())
            .max_by_key(|row| (row.content.meta().is_none(), row.write_order()));
        let Some(newest) = newest.filter(|row| row.content.meta().is_some()) else { continue };
        let lacks =
            |row: &Option<ObjectRow>| row.as_ref().is_none_or(|row| row.version != newest.version);
        let lacking: Vec<usize> =
            found.iter().filter(|(_, row)| lacks(row)).map(|(host, _)| *host).collect();
        let name = String::from_utf8_lossy(key::parse_object_key(row_key));
        if lacking.is_empty() {
            copies
                .check_data(decode_position(row_key), &newest.content)
                .map_err(|lack| format!("{lack} of {name:?}"))?;
        } else if 2 * lacking.len() < found.len() {
            return Err(format!(
                "hosts {lacking:?} lack the row of {name:?}, {:?}",
                newest.version
            ));
        }
    }
    Ok(())
}

/// For each block of each object that a write quorum has: the object's key, and the running hosts
/// with the block's file.
pub(crate) fn locate_blocks(
    cluster: &Cluster,
    observer: &Host,
) -> Result<Vec<(String, Vec<NodeId>)>, String> {
    let locate = |(name, block)| {
        let holders = cluster.hosts.iter().filter(|host| has_file(host, block));
        (name, holders.map(|host| host.node).collect())
    };
    Ok(list_blocks(cluster, observer)?.into_iter().map(locate).collect())
}

/// Each block of each object that a write quorum has, with the object's key.
pub(crate) fn list_blocks(
    cluster: &Cluster,
    observer: &Host,
) -> Result<Vec<(String, Hash)>, String> {
    let ring = &observer.view().ok_or("it is down")?.ring;
    let running = || cluster.hosts.iter().filter(|host| host.is_up());
    let load = |table| -> Result<Vec<(NodeId, TableRows)>, String> {
        running().map(|host| Ok((host.node, read_rows(cluster, host.number, table)?))).collect()
    };
    let merge = |table| -> Result<TableRows, String> {
        Ok(load(table)?.into_iter().flat_map(|(_, rows)| rows).collect())
    };
    let objects = load(Table::Object)?;
    let manifests = merge(Table::Manifest)?;
    let lines = merge(Table::BlockList)?;
    let mut found = Vec::new();
    for row_key in objects.iter().flat_map(|(_, rows)| rows.keys()).collect::<BTreeSet<_>>() {
        let position = decode_position(row_key);
        let rows = objects.iter().filter_map(|(node, rows)| {
            Some((*node, decode::<ObjectRow>(Table::Object, rows.get(row_key)?).ok()?))
        });
        let rows: Vec<_> = rows.collect();
        let newest = rows.iter().map(|(_, row)| row);
        let newest = newest.max_by_key(|row| (row.content.meta().is_none(), row.write_order()));
        let Some(newest) = newest else { continue };
        let nodes = rows.iter().filter(|(_, row)| row.version == newest.version);
        let nodes: Vec<NodeId> = nodes.map(|(node, _)| *node).collect();
        if !ring.replicas(position).has_write_quorum(&nodes) {
            continue;
        }
        let lists = match &newest.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => Vec::new(),
            Content::Blocks(_, data) => vec![data.data],
            Content::Parts(_, parts) => {
                let pages = parts.page_keys(position).filter_map(|key| manifests.get(&key));
                let pages = pages.filter_map(|it| decode::<ManifestRow>(Table::Manifest, it).ok());
                pages.flat_map(|page| page.parts).map(|part| part.part.data).collect()
            }
        };
        let name = String::from_utf8_lossy(key::parse_object_key(row_key));
        for prefix in lists.into_iter().map(|data| key::intent(position, data)) {
            let list =
                lines.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
            for line in list.filter_map(|(_, it)| decode::<BlockListRow>(Table::BlockList, it).ok())
            {
                found.push((name.to_string(), line.block));
            }
        }
    }
    Ok(found)
}

pub(crate) fn has_file(host: &Host, block: Hash) -> bool {
    host.stores().is_some_and(|(_, files)| files.has_files(&[block]).is_ok_and(|it| it == [true]))
}

struct CopyCheck<'a> {
    cluster: &'a Cluster,
    ring: &'a Ring,
    is_lost: &'a dyn Fn(Hash) -> bool,
    /// By host.
    manifests: Vec<TableRows>,
    block_lists: Vec<TableRows>,
}

impl CopyCheck<'_> {
    fn list_holders(&self, position: Position) -> impl Iterator<Item = &Host> {
        self.cluster.hosts.iter().filter(move |host| self.ring.holds(host.node, position))
    }

    /// The values of the rows with this prefix, which all holders must have.
    fn read_from_all<'a>(
        &self,
        table: &'a [TableRows],
        prefix: &[u8],
    ) -> Result<Vec<&'a [u8]>, String> {
        let rows = table.iter().flat_map(|rows| {
            rows.range(prefix.to_vec()..).take_while(|(key, _)| key.starts_with(prefix))
        });
        let rows: BTreeMap<&Vec<u8>, &Vec<u8>> = rows.collect();
        let lacks = |host: &&Host| rows.keys().any(|key| !table[host.number].contains_key(*key));
        match self.list_holders(decode_position(prefix)).find(lacks) {
            Some(host) => Err(format!("host {} lacks a row about the data", host.number)),
            None => Ok(rows.into_values().map(Vec::as_slice).collect()),
        }
    }

    fn check_data(&self, position: Position, content: &Content) -> Result<(), String> {
        let mut lists = Vec::new();
        match content {
            Content::Deleted | Content::Marker | Content::Inline(_) => {}
            Content::Blocks(_, data) => lists.push(data.data),
            Content::Parts(_, parts) => {
                for page_key in parts.page_keys(position) {
                    for page in self.read_from_all(&self.manifests, &page_key)? {
                        let page: ManifestRow =
                            decode(Table::Manifest, page).map_err(|error| error.to_string())?;
                        lists.extend(page.parts.iter().map(|part| part.part.data));
                    }
                }
            }
        }
        for data in lists {
            // The keys of a block list begin with that of its intent.
            for line in self.read_from_all(&self.block_lists, &key::intent(position, data))? {
                let BlockListRow { block, .. } =
                    decode(Table::BlockList, line).map_err(|error| error.to_string())?;
                let lacks = |host: &&Host| !has_file(host, block) && !(self.is_lost)(block);
                if let Some(host) = self.list_holders(Position::of_block(block)).find(lacks) {
                    return Err(format!("host {} lacks the block {block:?}", host.number));
                }
            }
        }
        Ok(())
    }
}
