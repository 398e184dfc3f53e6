//! Finds the store that a joining node without a layout belongs to, because stores cannot be
//! merged.

use mews_base::id::ClusterId;
use mews_store::{
    Snapshot, StoreError, Table,
    table::{
        self,
        origin::{ORIGIN_KEY, OriginRow},
    },
};

/// The cluster of a database, which the inviting node compares with its own. `None` if it brings
/// nothing along.
///
/// # Errors
/// Why it is unknown, although the database may have buckets or keys.
pub fn find_origin(rows: &dyn Snapshot) -> Result<Option<ClusterId>, String> {
    let describe = |error: StoreError| error.to_string();
    let origin = rows.get(Table::Meta, ORIGIN_KEY).map_err(describe)?;
    let origin = table::decode_optional::<OriginRow>(Table::Meta, origin).map_err(describe)?;
    if let Some(cluster) = origin.and_then(|origin| origin.cluster) {
        return Ok(Some(cluster));
    }
    for table in [Table::Bucket, Table::AccessKey, Table::AdminToken] {
        if rows.cursor(table, &[], None).and_then(|mut rows| rows.advance()).map_err(describe)? {
            return Err("it has buckets or keys, and does not name their cluster".to_owned());
        }
    }
    Ok(None)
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
        assert_eq!(find_origin(&rows), Ok(None));
        mews_store::Writer::put(&mut rows, Table::AccessKey, b"key", b"row").expect("a map");
        assert!(find_origin(&rows).is_err());
        let cluster = Some(ClusterId([3; 16]));
        let origin = table::encode(&OriginRow { cluster, foreign_since: None });
        mews_store::Writer::put(&mut rows, Table::Meta, ORIGIN_KEY, &origin).expect("a map");
        assert_eq!(find_origin(&rows), Ok(cluster));
    }
}
