//! The objects that the disks of all hosts still have, whether the hosts run or not.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    id::{Hash, NodeId, Position, VersionId},
    store::{
        Snapshot, StoreError, Table,
        digest::FullRow,
        kept::{self, KeptObject},
    },
    table::{
        block::{BlockListRow, BlockRefRow},
        decode, key,
        object::{Content, ObjectRow},
        upload::ManifestRow,
    },
};

use crate::host::Host;

/// A row of an object or of one of its versions.
#[derive(Clone)]
pub(super) struct StoredObject {
    pub row_key: Vec<u8>,
    pub position: Position,
    pub row: ObjectRow,
    pub is_held: bool,
    /// Whether the same host has the bytes of a small object.
    has_payload: bool,
}

impl StoredObject {
    /// Tells the writes of a key apart. `None` for a tombstone or a delete marker.
    pub(super) fn size(&self) -> Option<usize> {
        usize::try_from(self.row.content.meta()?.size).ok()
    }
}

/// The rows of one host, including those that are held back, and its files.
#[derive(Clone, Default)]
pub(super) struct HostRemains {
    node: Option<NodeId>,
    /// The hosts of one group count as one copy.
    group: String,
    /// By S3 key.
    objects: BTreeMap<Vec<u8>, Vec<StoredObject>>,
    manifests: BTreeMap<Vec<u8>, ManifestRow>,
    block_lists: BTreeMap<Vec<u8>, BlockListRow>,
    references: BTreeSet<(Hash, VersionId)>,
    /// The blocks whose references are held back.
    held_blocks: BTreeSet<Hash>,
    /// The S3 keys of which the host keeps an earlier version, because its site may lag.
    kept_keys: BTreeSet<Vec<u8>>,
    /// Includes the files in quarantine, which a read brings back.
    files: BTreeSet<Hash>,
}

impl HostRemains {
    pub(super) fn inspect(host: &Host) -> Result<Self, String> {
        let files = host.list_kept_blocks();
        Ok(Self { node: Some(host.node), files, ..Self::inspect_rows(host)? })
    }

    /// The contents of a snapshot of the host's database.
    pub(super) fn inspect_rows(host: &Host) -> Result<Self, String> {
        let rows = host.peek(Self::read_rows);
        let rows = rows.ok_or_else(|| format!("cannot read the rows of host {}", host.number))?;
        Ok(Self { group: host.number.to_string(), ..rows })
    }

    fn read_rows(rows: &dyn Snapshot) -> Result<Self, StoreError> {
        let mut remains = Self::default();
        for table in [Table::Object, Table::Manifest, Table::BlockList, Table::BlockRef] {
            let mut cursor = rows.cursor(table, &[], None)?;
            while cursor.advance()? {
                let value = cursor.value();
                if table != Table::Object {
                    remains.add_data_row(table, cursor.key(), value.as_wire())?;
                    continue;
                }
                let mut object = decode_object(cursor.key(), value.as_wire())?;
                let payload_key = key::inline(object.position, object.row.version);
                object.has_payload = rows.get(Table::Inline, &payload_key)?.is_some();
                remains.add_object(object);
            }
        }
        let until = key::after_prefix(kept::OBJECT_PREFIX);
        let mut cursor = rows.cursor(Table::Meta, kept::OBJECT_PREFIX, until.as_deref())?;
        while cursor.advance()? {
            // Skip a damaged row, because the node could restore nothing from it.
            let Ok(object) = decode::<KeptObject>(Table::Meta, cursor.value()) else { continue };
            remains.kept_keys.insert(key::parse_object_key(&object.row_key).to_vec());
        }
        let (from, until) = key::held_range(&[]);
        let mut cursor = rows.cursor(Table::Meta, &from, until.as_deref())?;
        while cursor.advance()? {
            let Some((table, row_key)) = key::parse_held_row(cursor.key()) else { continue };
            let (value, payload): FullRow = decode(Table::Meta, cursor.value())?;
            if table == Table::Object {
                let object = decode_object(row_key, &value)?;
                let has_payload = payload.is_some();
                remains.add_object(StoredObject { is_held: true, has_payload, ..object });
            } else {
                remains.add_data_row(table, row_key, &value)?;
                if table == Table::BlockRef {
                    remains.held_blocks.extend(key::block_of(row_key));
                }
            }
        }
        Ok(remains)
    }

    fn add_object(&mut self, object: StoredObject) {
        let current = key::current_of_version(&object.row_key);
        let current = current.filter(|_| key::is_version(&object.row_key));
        let name = key::parse_object_key(current.as_ref().unwrap_or(&object.row_key)).to_vec();
        self.objects.entry(name).or_default().push(object);
    }

    fn add_data_row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        if table == Table::Manifest {
            self.manifests.insert(key.to_vec(), decode(table, value)?);
        } else if table == Table::BlockList {
            self.block_lists.insert(key.to_vec(), decode(table, value)?);
        } else if table == Table::BlockRef && decode::<BlockRefRow>(table, value)?.is_live() {
            self.references.extend(key::parse_block_ref(key));
        }
        Ok(())
    }

    fn list_rows(&self, name: &str) -> &[StoredObject] {
        self.objects.get(name.as_bytes()).map_or(&[], Vec::as_slice)
    }

    fn holds_version(&self, name: &[u8], version: VersionId) -> bool {
        let mut rows = self.objects.get(name).into_iter().flatten();
        rows.any(|it| it.is_held && key::is_version(&it.row_key) && it.row.version == version)
    }
}

fn decode_object(row_key: &[u8], value: &[u8]) -> Result<StoredObject, StoreError> {
    Ok(StoredObject {
        row_key: row_key.to_vec(),
        position: crate::convergence::decode_position(row_key),
        row: decode(Table::Object, value)?,
        is_held: false,
        has_payload: false,
    })
}

/// Whether a host counts for a block of this data.
type HasBlock = fn(&HostRemains, Hash, VersionId) -> bool;

#[derive(Clone, Default)]
pub(super) struct Remains(pub Vec<HostRemains>);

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
            Ok(HostRemains { group: find_group(host), ..HostRemains::inspect(host)? })
        };
        hosts.into_iter().map(inspect).collect::<Result<_, _>>().map(Self)
    }

    /// The rows of a key and of its versions, each with its node. A snapshot has no node.
    pub(super) fn list_rows(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (Option<NodeId>, &StoredObject)> {
        self.0.iter().flat_map(move |host| host.list_rows(name).iter().map(|it| (host.node, it)))
    }

    /// Leaves out the current row of each version that its host has held back and discarded. If the
    /// holders have a newer version, that row is not held back, and stays on the disk although
    /// nothing can use it. `discarded` collects these versions by host, because the operator
    /// discards the copies of one version at one host after the other.
    pub(super) fn omit_discarded_versions(
        &mut self,
        before: &Self,
        discarded: &mut BTreeSet<(usize, VersionId)>,
    ) {
        for (at, (host, earlier)) in self.0.iter_mut().zip(&before.0).enumerate() {
            for (name, rows) in &mut host.objects {
                let versions = rows.iter().filter(|it| key::is_version(&it.row_key));
                let remaining: Vec<VersionId> = versions.map(|it| it.row.version).collect();
                rows.retain(|it| {
                    let version = it.row.version;
                    if remaining.contains(&version) {
                        return true;
                    }
                    if earlier.holds_version(name, version) {
                        discarded.insert((at, version));
                    }
                    !discarded.contains(&(at, version))
                });
            }
        }
    }

    /// Leaves out each file whose references its host held back in `before`, and has since
    /// discarded. Such a file stays on the disk until its deletion is due, or its host is wiped.
    pub(super) fn omit_discarded_blocks(&mut self, before: &Self) {
        for (host, earlier) in self.0.iter_mut().zip(&before.0) {
            let referenced = BTreeSet::from_iter(host.references.iter().map(|(block, _)| *block));
            host.files.retain(|it| referenced.contains(it) || !earlier.held_blocks.contains(it));
        }
    }

    /// Whether one of these nodes has contents under the key, and no node holds a row of it back.
    pub(super) fn is_published(&self, name: &str, nodes: &[NodeId]) -> bool {
        let is_served = |(node, object): (Option<NodeId>, &StoredObject)| {
            object.size().is_some() && node.is_some_and(|node| nodes.contains(&node))
        };
        self.list_rows(name).any(is_served) && !self.list_rows(name).any(|(_, it)| it.is_held)
    }

    /// The hosts of these nodes, and the others.
    pub(super) fn separate_nodes(&self, ids: &[String]) -> (Self, Self) {
        let is_chosen = |it: &HostRemains| it.node.is_some_and(|it| ids.contains(&it.to_string()));
        let (chosen, others) = self.0.iter().cloned().partition(is_chosen);
        (Self(chosen), Self(others))
    }

    pub(super) fn keeps_earlier_version(&self, name: &str) -> bool {
        self.0.iter().any(|host| host.kept_keys.contains(name.as_bytes()))
    }

    pub(super) fn has_file(&self, block: Hash) -> bool {
        self.0.iter().any(|host| host.files.contains(&block))
    }

    pub(super) fn has_row(&self, name: &str, size: usize) -> bool {
        self.list_rows(name).any(|(_, object)| object.size() == Some(size))
    }

    /// Whether each piece of the object with this key and size is on some disk. A block needs no
    /// reference for that, because the nodes restore lost references.
    pub(super) fn has_copy(&self, name: &str, size: usize) -> bool {
        let has_block: HasBlock = |host, block, _| host.files.contains(&block);
        self.count_rarest_piece(name, size, has_block).is_some_and(|copies| copies > 0)
    }

    /// The number of hosts that have the rarest piece of that object. A block counts only together
    /// with its reference, without which no node keeps or repairs it. `None` if no host has the
    /// object's row.
    pub(super) fn count_copies(&self, name: &str, size: usize) -> Option<usize> {
        self.count_rarest_piece(name, size, |host, block, data| {
            host.files.contains(&block) && host.references.contains(&(block, data))
        })
    }

    fn count_rarest_piece(&self, name: &str, size: usize, has_block: HasBlock) -> Option<usize> {
        let is_it = |object: &&StoredObject| object.size() == Some(size);
        let mut rows: Vec<_> = self.list_rows(name).map(|(_, it)| it).filter(is_it).collect();
        // A write that was repeated, or restored from kept data, may have rows with different data.
        // Count each data separately, and take the one with the most copies.
        rows.dedup_by_key(|object| (object.position, object.row.content.data_id()));
        let count = |object: &StoredObject| {
            let is_same = |other: &&StoredObject| {
                let lacks_payload =
                    matches!(other.row.content, Content::Inline(_)) && !other.has_payload;
                other.row.content.data_id() == object.row.content.data_id() && !lacks_payload
            };
            let of_row = self.count_hosts(|host| {
                host.list_rows(name).iter().filter(is_it).any(|it| is_same(&it))
            });
            of_row.min(self.count_contents(object, has_block))
        };
        rows.into_iter().map(count).max()
    }

    fn count_contents(&self, object: &StoredObject, has_block: HasBlock) -> usize {
        let position = object.position;
        let parts = match &object.row.content {
            Content::Deleted | Content::Marker | Content::Inline(_) => return usize::MAX,
            Content::Blocks(meta, list) => {
                return self.count_data(position, list.data, meta.size, has_block);
            }
            Content::Parts(_, parts) => parts,
        };
        let mut copies = usize::MAX;
        for page_key in parts.page_keys(position) {
            let Some(page) = self.0.iter().find_map(|it| it.manifests.get(&page_key)) else {
                return 0;
            };
            copies = copies.min(self.count_hosts(|host| host.manifests.contains_key(&page_key)));
            for part in page.parts.iter().map(|listed| &listed.part) {
                copies = copies.min(self.count_data(position, part.data, part.size, has_block));
            }
        }
        copies
    }

    fn count_hosts(&self, has_it: impl Fn(&HostRemains) -> bool) -> usize {
        let groups = self.0.iter().filter(|host| has_it(host)).map(|host| &host.group);
        groups.collect::<BTreeSet<_>>().len()
    }

    /// The number of hosts that have the rarest of the data's blocks, or of the lines that list
    /// them.
    fn count_data(
        &self,
        position: Position,
        data: VersionId,
        size: u64,
        has_block: HasBlock,
    ) -> usize {
        // The keys of a block list begin with that of its intent.
        let prefix = key::intent(position, data);
        let mut lines = BTreeMap::new();
        for host in &self.0 {
            let following = host.block_lists.range(prefix.clone()..);
            lines.extend(following.take_while(|(key, _)| key.starts_with(&prefix)));
        }
        let mut copies = usize::MAX;
        let mut bytes = 0;
        for (line_key, line) in lines {
            copies = copies.min(self.count_hosts(|host| host.block_lists.contains_key(line_key)));
            copies = copies.min(self.count_hosts(|host| has_block(host, line.block, data)));
            bytes += u64::from(line.len);
        }
        if bytes == size { copies } else { 0 }
    }
}
