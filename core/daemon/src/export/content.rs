//! Assembles the bytes of a version. Each error says which source would help.

use bytes::Bytes;
use mews_base::id::{Hash, Position, VersionId};
use mews_cluster::view::EncryptionKey;
use mews_domain::{
    encryption::{
        Decryptor,
        cipher::{Salt, Secret},
        decrypt,
    },
    object::manifest::{ManifestFault, assemble_parts},
};
use mews_store::{
    Table,
    table::{
        block::BlockListRow,
        key,
        object::{Content, Meta, ObjectRow, SseKey},
        upload::{ManifestRow, PartRow},
    },
};

use super::rows::{Replica, read_copies, scan_rows};

const ADD_METADATA: &str = "add the metadata of another node, or a snapshot";

/// The row of a version, and the place of its contents.
pub struct StoredVersion {
    pub position: Position,
    pub row: ObjectRow,
    /// The contents of a small object whose row is held back. Other payloads are in their table.
    pub payload: Option<Vec<u8>>,
}

/// The parts of a version; none unless it was uploaded in parts.
pub fn list_parts(
    replicas: &[Replica],
    position: Position,
    row: &ObjectRow,
) -> Result<Vec<PartRow>, String> {
    let Content::Parts(meta, manifest) = &row.content else { return Ok(Vec::new()) };
    let pages = manifest.page_keys(position);
    let copies = pages.map(|page_key| read_copies::<ManifestRow>(replicas, &page_key));
    match assemble_parts(meta, manifest, copies) {
        Ok(parts) => Ok(parts.into_iter().map(|part| part.part).collect()),
        Err(ManifestFault::MissingPage) => {
            Err(format!("its list of parts is missing; {ADD_METADATA}"))
        }
        Err(ManifestFault::OtherParts) => {
            Err(format!("its upload was completed again with other parts; {ADD_METADATA}"))
        }
    }
}

/// Everything that the bytes of versions come from.
pub struct ContentReader<'a> {
    pub replicas: &'a [Replica],
    pub keys: &'a [EncryptionKey],
    /// Returns the verified, uncompressed bytes of a block.
    pub load_block: &'a dyn Fn(Hash) -> Result<Bytes, String>,
}

/// Takes the next bytes of a version.
type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), String>;

impl ContentReader<'_> {
    /// Passes the decrypted bytes of a version to `write`, a block at a time.
    pub fn read(&self, version: &StoredVersion, write: Sink<'_>) -> Result<(), String> {
        let position = version.position;
        let row = &version.row;
        let Some(meta) = row.content.meta() else { return Ok(()) };
        let decryptor = self.find_decryptor(meta)?;
        let salt = meta.sse.map(|sse| sse.salt);
        let mut copy_data = |data, size, salt: Option<Salt>| {
            self.read_blocks((position, data), size, |offset, block| {
                write(&decrypt(decryptor.as_ref(), salt.map(|salt| (salt, offset)), block))
            })
        };
        match &row.content {
            Content::Blocks(_, list) => copy_data(list.data, meta.size, salt),
            Content::Parts(..) => list_parts(self.replicas, position, row)?
                .iter()
                .try_for_each(|part| copy_data(part.data, part.size, part.salt)),
            Content::Inline(_) if meta.size > 0 => {
                let row_key = key::inline(position, row.version);
                let stored =
                    self.replicas.iter().filter_map(|it| it.get(Table::Inline, &row_key)?.sound());
                let mut copies = version.payload.clone().into_iter().chain(stored);
                let payload = copies.find(|payload| payload.len() as u64 == meta.size);
                let payload = payload
                    .ok_or_else(|| format!("its content is missing or damaged; {ADD_METADATA}"))?;
                write(&decrypt(decryptor.as_ref(), salt.map(|salt| (salt, 0)), payload.into()))
            }
            Content::Inline(_) | Content::Deleted | Content::Marker => Ok(()),
        }
    }

    fn find_decryptor(&self, meta: &Meta) -> Result<Option<Decryptor>, String> {
        match meta.sse.map(|sse| sse.key) {
            None => Ok(None),
            Some(SseKey::Customer(_)) => Err("it is encrypted with a client's key".to_owned()),
            Some(SseKey::Cluster(id)) => match self.keys.iter().find(|key| key.id() == id) {
                Some(key) => Ok(Some(Decryptor(Secret::new(key.bytes())))),
                None => Err(format!(
                    "its encryption key {} is missing; pass it with --encryption-key-file",
                    hex::encode(id)
                )),
            },
        }
    }

    /// Passes each block of a block list to `write`, with its offset.
    fn read_blocks(
        &self,
        (position, data): (Position, VersionId),
        size: u64,
        mut write: impl FnMut(u64, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut list = scan_rows::<BlockListRow>(self.replicas, key::data_range(position, data));
        let mut offset = 0;
        while offset < size {
            let next =
                list.next().filter(|(it, _)| key::parse_block_list_offset(it) == Some(offset));
            let (_, row) =
                next.ok_or_else(|| format!("its list of blocks is incomplete; {ADD_METADATA}"))?;
            write(offset, (self.load_block)(row.block)?)?;
            offset += u64::from(row.len);
        }
        Ok(())
    }
}
