//! Adds the present versions of a key to its sightings. In a bucket with versioning, they have what
//! no snapshot has seen.

use std::collections::VecDeque;

use mews_base::id::BucketId;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_store::{
    Table,
    table::{
        self, key,
        object::{Content, ObjectRow},
    },
};

use super::rule::{KeyRecord, Origin, Rule, Sighting};
use crate::{
    data::{Target, Version},
    pager::Pager,
};

/// Most keys need only their first two versions.
const ROWS_PER_READ: usize = 32;

/// With [`Rule::keeps_restored`], this many versions on each side of the time are compared.
const COMPARED_MAX: usize = 32;

/// Whether the versions of a key can change its verdict.
pub fn needs_versions(rule: &Rule<'_>, record: &KeyRecord) -> bool {
    rule.bucket.new_version_slot().is_some()
        && rule.find_present(record).is_none_or(|present| !rule.is_before(record, &present))
}

/// Reads from the newest version down to the one that was current at [`Rule::since`]. With
/// [`Rule::keeps_restored`], it reads on, to find the older contents to which a key has returned.
pub async fn add_versions(
    cx: &Cx,
    rule: &Rule<'_>,
    bucket: BucketId,
    record: &mut KeyRecord,
) -> Result<(), PeerError> {
    let target = Target::of(bucket, rule.bucket, &record.key);
    let range = key::prefix_range(key::versions_prefix(&target.row_key));
    let mut pager = Pager::quorum(cx, target.position, Table::Object, range).limit(ROWS_PER_READ);
    let mut later_contents = Vec::new();
    let sight = |row| Sighting { origin: Origin::VersionRow, shard: target.shard, row };
    // The last skipped row has replaced the next older version, and so dates the end of that
    // version.
    let mut skipped: Option<Sighting> = None;
    let mut has_removed_version = false;
    let mut earlier_left = if rule.keeps_restored { COMPARED_MAX } else { 1 };
    // A restoration follows the time closely, so the oldest of the later versions count.
    let mut compared = VecDeque::new();
    while let Some((row_key, value)) = pager.next_row().await? {
        let row: ObjectRow = table::decode(Table::Object, &value)?;
        let id = key::split_version(&row_key).and_then(|(_, id)| id);
        let is_earlier = rule.is_before(record, &row);
        if row.content == Content::Deleted {
            let version = id.map_or(Version::Null, Version::Id);
            // A key may have millions of these tombstones.
            let is_sighted = record.sightings.iter().any(|it| Version::of(&it.row) == version);
            if is_earlier && is_sighted {
                record.purges.push((version, row));
            }
            continue;
        }
        // The null version comes first, whatever its age.
        let is_in_order = id.is_some();
        if is_in_order && !is_earlier {
            // A key may have millions of versions. Only the last two contents matter, and those
            // below the last delete marker.
            let is_removed = skipped.as_ref().is_some_and(|next| {
                !next.has_contents() && !rule.is_after_accident(record, &next.row)
            });
            match row.content.meta() {
                Some(_) if is_removed && !has_removed_version => has_removed_version = true,
                Some(meta)
                    if later_contents.len() < 2
                        && !later_contents.contains(meta)
                        && !rule.is_after_accident(record, &row) =>
                {
                    later_contents.push(meta.clone());
                }
                Some(_) | None if rule.until.is_some() || rule.as_deleted => {
                    skipped = Some(sight(row));
                    continue;
                }
                Some(_) if rule.keeps_restored => {
                    compared.push_front(sight(row));
                    compared.truncate(COMPARED_MAX);
                    continue;
                }
                Some(_) | None => continue,
            }
        }
        record.sightings.extend(skipped.take());
        record.sightings.push(sight(row));
        earlier_left -= usize::from(is_in_order && is_earlier);
        if earlier_left == 0 {
            break;
        }
    }
    record.sightings.extend(skipped.into_iter().chain(compared));
    Ok(())
}
