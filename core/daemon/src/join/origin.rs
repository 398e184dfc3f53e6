//! Finds the store that a joining node without a layout belongs to, because stores cannot be
//! merged.

use mews_base::id::ClusterId;
use mews_store::{
    COPY_MARKER_KEY, Snapshot, StoreError, Table, read,
    table::{
        self,
        origin::{ORIGIN_KEY, OriginRow},
    },
};

/// What the inviting node must know about the rows that a guest brings along.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// `None` if it brings nothing along.
    pub cluster: Option<ClusterId>,
    /// The database vouches for no layout of that cluster, so it will recover before it serves.
    pub is_restored: bool,
}

/// # Errors
/// Why the cluster is unknown, although the database may have buckets or keys.
pub fn find_origin(rows: &dyn Snapshot) -> Result<Origin, String> {
    let describe = |error: StoreError| error.to_string();
    let origin = rows.get(Table::Meta, ORIGIN_KEY).map_err(describe)?;
    let origin = table::decode_optional::<OriginRow>(Table::Meta, origin).map_err(describe)?;
    if let Some(cluster) = origin.and_then(|origin| origin.cluster) {
        // Check both, because a start replaces the marker of a snapshot by the record of lost rows.
        let is_restored = rows.get(Table::Meta, COPY_MARKER_KEY).map_err(describe)?.is_some()
            || read::has_lost_rows(rows).map_err(describe)?;
        return Ok(Origin { cluster: Some(cluster), is_restored });
    }
    for table in [Table::Bucket, Table::AccessKey, Table::AdminToken] {
        if rows.cursor(table, &[], None).and_then(|mut rows| rows.advance()).map_err(describe)? {
            return Err("it has buckets or keys, and does not name their cluster".to_owned());
        }
    }
    Ok(Origin::default())
}

/// The refusal of a join with the database at `path`, whose cluster is unknown for this reason.
pub fn explain_unknown_origin(path: &str, reason: &str) -> String {
    format!(
        "cannot join: {path} may be from another store ({reason}), and stores cannot be merged. \
         Join with an empty directory; `mews import s3` can copy its objects later"
    )
}

#[cfg(test)]
mod tests {
    use mews_store::map::MapStore;

    use super::*;

    #[test]
    fn database_with_keys_joins_only_with_the_name_of_its_cluster() {
        let mut rows = MapStore::default();
        assert_eq!(find_origin(&rows), Ok(Origin::default()));
        mews_store::Writer::put(&mut rows, Table::AccessKey, b"key", b"row").expect("a map");
        assert!(find_origin(&rows).is_err());
        let cluster = Some(ClusterId([3; 16]));
        let origin = table::encode(&OriginRow { cluster, foreign_since: None });
        mews_store::Writer::put(&mut rows, Table::Meta, ORIGIN_KEY, &origin).expect("a map");
        assert_eq!(find_origin(&rows), Ok(Origin { cluster, is_restored: false }));
        let lost = mews_store::ROWS_LOST.to_be_bytes();
        for (key, value) in [(COPY_MARKER_KEY, &b"1"[..]), (mews_store::SYNCED_LAYOUT_KEY, &lost)] {
            let mut rows = rows.clone();
            mews_store::Writer::put(&mut rows, Table::Meta, key, value).expect("a map");
            assert_eq!(find_origin(&rows), Ok(Origin { cluster, is_restored: true }));
        }
    }
}
