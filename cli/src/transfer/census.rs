//! Lists the cluster's buckets for the facts on which the plan of an import depends. Each listing
//! stops as soon as its answer is known, and no object needs a request.

use super::{
    model::{
        census::{Census, Evidence, Overlap},
        cluster::ClusterInventory,
        exclusion::Exclusions,
        inventory::{Inventory, SourceBucket},
        options::TransferOptions,
        placement::Stance,
        setting::VERSIONING,
        version::{KeyVersions, ListedVersion},
    },
    plan::{
        cutover::{Censuses, list_orphaned_copies},
        decision::Verdicts,
        pairing::{Candidate, needs_overlap},
    },
    read::{
        comparison::{Comparison, ListingError},
        records::{RecordListing, find_origin},
    },
};
use crate::client::{S3Bucket, S3Connection, S3Store};

/// `admin` is the cluster's Admin API, which lists the records of objects.
pub fn take_censuses(
    admin: &S3Store,
    (source, cluster): (&Inventory, &ClusterInventory),
    candidates: &[Candidate],
    options: &TransferOptions,
) -> Censuses {
    let open_records = |position: usize| admin.bucket(&cluster.buckets[position].id);
    let mut connection = S3Connection::new(admin);
    let mut censuses = Censuses::new();
    for (bucket, candidate) in source.buckets.iter().zip(candidates) {
        let Some(position) = candidate.position() else { continue };
        let records = open_records(position);
        let mut census = take_census(&mut connection, &records);
        // The stance is not known yet. This one needs the overlap whenever any other does.
        if needs_overlap(candidate, &census, Verdicts::new(Stance::Following, options.flags)) {
            census.overlap = Some(find_overlap(bucket, &records, &options.exclude));
        }
        censuses.insert(position, census);
    }
    for position in list_orphaned_copies(source, cluster, candidates, options) {
        censuses.insert(position, take_census(&mut connection, &open_records(position)));
    }
    censuses
}

/// The census of the bucket with these `records`, without its overlap.
pub fn take_census(connection: &mut S3Connection, records: &S3Bucket) -> Census {
    let lists_versions = true;
    let mut listing = RecordListing::new(records, "", lists_versions);
    let mut census = Census::default();
    while !(census.has_copied_content && matches!(census.evidence, Some(Evidence::ClientWrite(_))))
    {
        match smol::block_on(listing.next_key(connection)) {
            Ok(Some((key, versions))) => count_versions(&mut census, &key, &versions),
            Ok(None) => break,
            Err(reason) => {
                census.evidence.get_or_insert(Evidence::Unlisted(reason));
                break;
            }
        }
    }
    census
}

fn count_versions(census: &mut Census, key: &str, versions: &[ListedVersion]) {
    for version in versions.iter().filter(|version| !version.is_marker) {
        match version.record.as_deref() {
            None => drop(census.evidence.get_or_insert(Evidence::DamagedRecord(key.to_owned()))),
            Some(record) if find_origin(record).is_some() => {
                census.has_copies = true;
                census.has_copied_content |= version.size > 0;
            }
            Some(_) if matches!(census.evidence, Some(Evidence::ClientWrite(_))) => {}
            Some(_) => census.evidence = Some(Evidence::ClientWrite(key.to_owned())),
        }
    }
}

/// Compares `bucket` with the cluster's bucket that has these `records`, until both have an object
/// in common.
pub fn find_overlap(bucket: &SourceBucket, records: &S3Bucket, exclude: &Exclusions) -> Overlap {
    let Some(source) = &bucket.object_source else {
        return Overlap::Unknown("no key may read its objects".to_owned());
    };
    let lists_versions = bucket.find_setting(VERSIONING).is_some();
    let mut comparison = match Comparison::new(source, Some(records), lists_versions, false) {
        Ok(comparison) => comparison,
        Err(reason) => return Overlap::Unknown(reason),
    };
    let names = bucket.list_pattern_names();
    let mut has_surplus = false;
    loop {
        let KeyVersions { key, source, target } =
            match smol::block_on(comparison.next_key_versions()) {
                Ok(Some(listed)) => listed,
                Ok(None) => return Overlap::Disjoint { has_surplus },
                Err(ListingError::Source(reason) | ListingError::Cluster(reason)) => {
                    return Overlap::Unknown(reason);
                }
            };
        if source.iter().any(|original| target.iter().any(|copy| has_content_of(copy, original))) {
            return Overlap::Common;
        }
        has_surplus = has_surplus
            || (source.iter().all(|version| version.is_marker)
                && target.iter().any(|version| !version.is_marker)
                && !exclude.excludes_key(&names, &key));
    }
}

/// Whether the listings show that `copy` has the bytes of `original`, which is not empty.
fn has_content_of(copy: &ListedVersion, original: &ListedVersion) -> bool {
    let origin = || copy.record.as_deref().and_then(find_origin);
    original.size > 0
        && copy.size == original.size
        && (copy.etag == original.etag || origin() == Some(original.etag.as_bytes()))
}
