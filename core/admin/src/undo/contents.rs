//! Checks that the data of a version still exists, without reading or referencing a block.

use std::collections::BTreeSet;

use mews_base::id::VersionId;
use mews_cluster::effect::PeerError;
use mews_domain::undo::{Omission, source::SourceReader};
use mews_job::block::lost::find_files;
use mews_store::table::object::{Content, ObjectRow};

pub(super) async fn check_contents(
    reader: &SourceReader<'_>,
    row: &ObjectRow,
) -> Result<(), Omission> {
    match &row.content {
        Content::Inline(meta) => reader.read_payload(row.version, meta.size).await.map(drop),
        Content::Blocks(meta, list) => check_blocks(reader, list.data, meta.size).await,
        Content::Parts(meta, manifest) => {
            for listed in reader.read_parts(meta, manifest).await? {
                check_blocks(reader, listed.part.data, listed.part.size).await?;
            }
            Ok(())
        }
        Content::Deleted | Content::Marker => Err(Omission::not_kept()),
    }
}

async fn check_blocks(
    reader: &SourceReader<'_>,
    data: VersionId,
    size: u64,
) -> Result<(), Omission> {
    let mut offset = 0;
    while offset < size {
        let rows = reader.read_blocks(data, offset).await?;
        offset += rows.iter().map(|row| u64::from(row.len)).sum::<u64>();
        let blocks = rows.iter().map(|row| row.block).collect();
        let mut failed_nodes = BTreeSet::new();
        if !find_files(reader.cx, blocks, &mut failed_nodes).await {
            let is_certain = failed_nodes.is_empty();
            let error = if is_certain { PeerError::Missing } else { PeerError::Unreachable };
            return Err(error.into());
        }
    }
    Ok(())
}
