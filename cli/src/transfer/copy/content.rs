//! Compares contents by reading them, where the ETags alone cannot tell whether they are equal.

use mews_backup::{ContentFacts, ContentVerifier};
use mews_base::checksum::Algorithm;
use mews_domain::digest::{self, Hasher};

use super::copier::{Copier, check_read, retry_transient};
use crate::transfer::{
    model::version::{ListedVersion, VersionInfo, count_etag_parts},
    read::{error::CopyError, file::Piece, reader::SourceReader},
};

/// Finds out whether the file of an ordinary folder has the content of `copy`, a version in the
/// cluster. If so, the function sets `file.equal_etag`. It does nothing for a version from a backup
/// or a store, because such a version has an ETag to compare.
///
/// Nothing is downloaded. The function computes the ETag that the file would have with the same
/// parts.
pub async fn compare_plain_file(
    copier: &mut Copier<'_>,
    key: &str,
    file: &mut VersionInfo,
    copy: &ListedVersion,
) -> Result<(), CopyError> {
    let size = file.listed.size;
    if !file.is_plain_file() || copy.is_marker || copy.size != size {
        return Ok(());
    }
    let part_count = count_etag_parts(&copy.etag);
    let bucket = copier.require_target()?;
    let cluster = copier.copy_reader.get_or_insert_with(|| SourceReader::for_store(bucket));
    let mut sums = Vec::new();
    let mut start = 0;
    for number in 1..=part_count.unwrap_or(1) {
        // The last part, or the only one, has the rest of the file.
        let mut len = size - start;
        if part_count.is_some_and(|count| number < count) {
            // If the cluster does not tell the length of a part, the file counts as different.
            let Some(part_len) = cluster.measure_part(key, copy, number).await? else {
                return Ok(());
            };
            len = len.min(part_len);
        }
        copier.source.open_piece(key, file, Piece::Range { start, len }).await?;
        let mut hasher = Hasher::new(Algorithm::Md5);
        while let Some(chunk) = copier.source.read_chunk().await? {
            hasher.update(chunk);
            // Reading a file never waits. Without a yield, the other tasks on this thread would
            // time out.
            smol::future::yield_now().await;
        }
        sums.push(<[u8; 16]>::try_from(hasher.finish().value).unwrap_or_default());
        start += len;
    }
    let etag = match part_count {
        Some(_) => digest::multipart_etag(&sums),
        None => hex::encode(sums[0]),
    };
    file.equal_etag = if etag == copy.etag { Some(etag) } else { None };
    Ok(())
}

/// Fails if a version comes from a backup, and its file there is damaged or unreadable.
pub async fn check_backup_file(
    reader: &mut SourceReader<'_>,
    key: &str,
    version: &VersionInfo,
) -> Result<(), CopyError> {
    let file = version.listed.file.as_deref();
    let Some(file) = file.filter(|file| file.is_from_backup && file.path.is_some()) else {
        return Ok(());
    };
    let facts = ContentFacts::of(&file.entry);
    let mut verifier = ContentVerifier::new(&file.entry.object, &facts);
    reader.open_piece(key, version, Piece::Whole).await?;
    while let Some(chunk) = reader.read_chunk().await? {
        verifier.update(chunk);
        // Reading a file never waits. Without a yield, the other tasks on this thread would time
        // out.
        smol::future::yield_now().await;
    }
    if verifier.finish().is_right { Ok(()) } else { Err(CopyError::damaged_backup()) }
}

/// Reads a version from the source and its copy from the cluster, and tells whether their bytes are
/// equal.
pub async fn has_equal_content(
    copier: &mut Copier<'_>,
    key: &str,
    source: &VersionInfo,
    copy: &VersionInfo,
) -> Result<bool, CopyError> {
    let bucket = copier.require_target()?;
    let cluster = copier.copy_reader.get_or_insert_with(|| SourceReader::for_store(bucket));
    let (source_hash, copy_hash) = smol::future::zip(
        hash_content(&mut copier.source, key, source),
        hash_content(cluster, key, copy),
    )
    .await;
    copier.progress.add_bytes(source.listed.size);
    let in_cluster = |error| CopyError::Permanent(format!("in the cluster: {error}"));
    Ok(source_hash? == copy_hash.map_err(in_cluster)?)
}

/// Reads a whole version, with retries, and returns its SHA-256.
pub async fn hash_content(
    reader: &mut SourceReader<'_>,
    key: &str,
    version: &VersionInfo,
) -> Result<Vec<u8>, CopyError> {
    let read = async || {
        check_read(&reader.open_piece(key, version, Piece::Whole).await?)?;
        let mut hasher = Hasher::new(Algorithm::Sha256);
        while let Some(piece) = reader.read_chunk().await? {
            hasher.update(piece);
        }
        Ok(hasher.finish().value)
    };
    retry_transient(read).await
}
