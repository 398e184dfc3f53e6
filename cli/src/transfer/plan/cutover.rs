//! Places the buckets of an import, and finds out whether its cutover has happened.
//!
//! A *witness* is a version that no import has written. One witness in a bucket that an import has
//! filled decides the whole run, because an archive or a website may never see a write. The finding
//! is not stored, so it ends when a test upload is deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    decision::{Step, Verdicts},
    pairing::{self, Candidate},
};
use crate::transfer::model::{
    census::{Census, Evidence},
    cluster::ClusterInventory,
    exclusion::BucketName,
    inventory::Inventory,
    notes::Notes,
    options::{Flags, TransferOptions},
    placement::{Destination, Placement, Stance, Witness},
};

/// The censuses of the cluster's buckets, by their positions in its inventory.
pub type Censuses = BTreeMap<usize, Census>;

/// The placements of all buckets of an import.
#[derive(Default)]
pub struct Placements {
    /// One for each bucket of the source.
    pub buckets: Vec<Placement>,
    /// The stance towards the access keys.
    pub stance: Stance,
    pub notes: Notes,
}

impl Candidate {
    pub fn position(&self) -> Option<usize> {
        match self {
            Self::Recorded(position) | Self::Named(position) => Some(*position),
            Self::New { .. } | Self::Refused(_) => None,
        }
    }
}

/// The copies of buckets that the source has lost. They can have a witness, too: otherwise,
/// deleting `uploads` from the old store would end the protection of `archive`.
pub fn list_orphaned_copies(
    source: &Inventory,
    cluster: &ClusterInventory,
    candidates: &[Candidate],
    options: &TransferOptions,
) -> Vec<usize> {
    if !options.bucket.is_empty() {
        return Vec::new();
    }
    // The store may have had another address at an earlier import.
    let mut addresses = BTreeSet::from([&source.address]);
    for candidate in candidates {
        if let Candidate::Recorded(position) = candidate {
            addresses.extend(cluster.buckets[*position].origin.as_ref().map(|it| &it.address));
        }
    }
    let paired: BTreeSet<_> = candidates.iter().filter_map(Candidate::position).collect();
    let is_orphaned = |position: &usize| {
        let Some(origin) = &cluster.buckets[*position].origin else { return false };
        let is_excluded = || {
            let others = source.other_buckets.iter();
            let same = others.filter(|it| origin.id.is_some() && it.origin_id == origin.id);
            let mut names: Vec<_> = same.flat_map(|it| it.list_pattern_names()).collect();
            names.push(BucketName::from_alias(&origin.bucket));
            options.exclude.excludes_bucket(&origin.bucket, &names)
        };
        addresses.contains(&origin.address) && !paired.contains(position) && !is_excluded()
    };
    (0..cluster.buckets.len()).filter(is_orphaned).collect()
}

/// `censuses` has those of the existing candidates and of the orphaned copies.
pub fn place_buckets(
    source: &Inventory,
    cluster: &ClusterInventory,
    (candidates, censuses): (&[Candidate], &Censuses),
    flags: Flags,
) -> Placements {
    let witness = find_witness_of_run(cluster, candidates, censuses);
    let stance = if witness.is_some() { Stance::AfterCutover } else { Stance::Following };
    let mut placements = Placements { stance, ..Placements::default() };
    if let Some(witness) = &witness {
        placements.notes.hint(format!("the cutover seems to be over: {}", witness.describe()));
    }
    for (bucket, candidate) in source.buckets.iter().zip(candidates) {
        let own_witness = || find_witness(cluster, candidate.position()?, censuses);
        let witness = witness.clone().or_else(own_witness);
        let stance = match (&witness, candidate) {
            (Some(_), _) => Stance::AfterCutover,
            (None, Candidate::New { .. }) => Stance::Fresh,
            (None, _) => Stance::Following,
        };
        let verdicts = Verdicts::new(stance, flags);
        let placed = match candidate {
            Candidate::Refused(reason) => Err(format!("not imported, because {reason}")),
            Candidate::New { taken_names }
                if !taken_names.is_empty() && taken_names.len() == bucket.aliases.len() =>
            {
                Err(describe_taken_name(cluster, &taken_names[0]))
            }
            Candidate::New { .. } => Ok(Destination::New),
            Candidate::Recorded(position) | Candidate::Named(position) => {
                let copy = &cluster.buckets[*position];
                pairing::find_obstacle(candidate, copy, &censuses[position], verdicts)
                    .map_or(Ok(Destination::Existing(*position)), Err)
            }
        };
        let destination = placed.unwrap_or_else(|reason| {
            placements.notes.report_omission(format!("bucket {}: {reason}", bucket.name()));
            Destination::Nowhere
        });
        placements.buckets.push(Placement { destination, stance, witness, ..Placement::default() });
    }
    placements
}

fn describe_taken_name(cluster: &ClusterInventory, name: &String) -> String {
    let holder = cluster.buckets.iter().find(|bucket| bucket.has_alias(name, None));
    let origin = holder.and_then(|bucket| bucket.origin.as_ref());
    let origin = origin.map_or_default(|it| format!(" ({} at {})", it.bucket, it.address));
    format!(
        "not imported, because the copy of another bucket{origin} has its name. Rename one of \
         them, here with `mews bucket alias` and `mews bucket unalias`"
    )
}

/// The first client's write in a bucket that an import of this source has filled. A bucket that
/// cannot be listed, or has a damaged record, proves no cutover.
fn find_witness_of_run(
    cluster: &ClusterInventory,
    candidates: &[Candidate],
    censuses: &Censuses,
) -> Option<Witness> {
    let is_foreign = |candidate: &&Candidate| {
        candidate.position().is_some_and(|at| !pairing::is_confirmed(candidate, &censuses[&at]))
    };
    let foreign: BTreeSet<_> =
        candidates.iter().filter(is_foreign).filter_map(Candidate::position).collect();
    let own = censuses.keys().filter(|position| !foreign.contains(position));
    own.filter_map(|position| find_witness(cluster, *position, censuses))
        .find(|it| it.is_imported && matches!(it.evidence, Evidence::ClientWrite(_)))
}

fn find_witness(
    cluster: &ClusterInventory,
    position: usize,
    censuses: &Censuses,
) -> Option<Witness> {
    let bucket = &cluster.buckets[position];
    let census = &censuses[&position];
    Some(Witness {
        bucket: bucket.name().to_owned(),
        evidence: census.evidence.clone()?,
        is_imported: census.has_copies || bucket.origin.is_some(),
    })
}

/// Whether an import records the origin of a bucket with this placement. It leaves the origin out
/// where it changes nothing among foreign objects, because these would then count as witnesses for
/// all other buckets.
pub fn records_origin(placement: &Placement, verdicts: Verdicts) -> bool {
    let steps = [Step::CopyObject, Step::GiveAccess, Step::ReplaceSetting];
    placement.witness.as_ref().is_none_or(|witness| witness.is_imported)
        || steps.into_iter().any(|step| verdicts.allows(step))
}

impl Witness {
    /// Says why copies are withheld.
    pub fn describe(&self) -> String {
        let bucket = &self.bucket;
        match &self.evidence {
            Evidence::ClientWrite(key) => {
                format!("a client has written {bucket}/{key} in the cluster")
            }
            Evidence::DamagedRecord(key) => {
                format!("{bucket}/{key} has a damaged record in the cluster, and may be a client's")
            }
            Evidence::Unlisted(reason) => format!("bucket {bucket}: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::ImportOrigin;

    use super::*;
    use crate::transfer::model::{
        census::Overlap, cluster::ClusterBucket, exclusion::Exclusions, inventory::SourceBucket,
    };

    fn build_copy(name: &str, address: Option<&str>) -> ClusterBucket {
        let origin = address.map(|address| ImportOrigin {
            address: address.to_owned(),
            bucket: name.to_owned(),
            ..ImportOrigin::default()
        });
        ClusterBucket { aliases: vec![name.to_owned()], origin, ..ClusterBucket::default() }
    }

    fn build_source(names: &[&str]) -> Inventory {
        let build =
            |name: &&str| SourceBucket { aliases: vec![(*name).into()], ..Default::default() };
        let buckets = names.iter().map(build).collect();
        Inventory { buckets, address: "old".to_owned(), ..Inventory::default() }
    }

    #[test]
    fn only_a_write_in_an_imported_bucket_decides_the_whole_run() {
        use Stance::{AfterCutover, Following, Fresh};
        let written = Some(Evidence::ClientWrite("new".to_owned()));
        let all = [AfterCutover; 3];
        let alone = [AfterCutover, Following, Fresh];
        for (row, (address, evidence, overlap, expected)) in (1..).zip([
            (Some("old"), None, None, [Following, Following, Fresh]),
            (Some("old"), written.clone(), None, all),
            (None, written.clone(), Some(Overlap::Common), all),
            // Another tool, or an import of another store, has filled the bucket.
            (None, written.clone(), None, alone),
            (None, written, Some(Overlap::Disjoint { has_surplus: true }), alone),
            (Some("old"), Some(Evidence::DamagedRecord(String::new())), None, alone),
            (Some("old"), Some(Evidence::Unlisted(String::new())), None, alone),
        ]) {
            let source = build_source(&["uploads", "archive", "late"]);
            let buckets = vec![build_copy("uploads", address), build_copy("archive", Some("old"))];
            let cluster = ClusterInventory { buckets, ..ClusterInventory::default() };
            let has_copies = overlap.is_some();
            let census = Census { evidence, has_copies, has_copied_content: has_copies, overlap };
            let censuses = [(0, census), (1, Census::default())].into();
            let candidates = pairing::find_candidates(&source, &cluster);
            let placed =
                place_buckets(&source, &cluster, (&candidates, &censuses), Flags::default());
            let stances: Vec<_> = placed.buckets.iter().map(|placement| placement.stance).collect();
            assert_eq!(stances, expected, "row {row}");
        }
    }

    #[test]
    fn copy_of_a_lost_bucket_is_searched_unless_the_selection_leaves_it_out() {
        let source = build_source(&["archive"]);
        let buckets = [("archive", "old"), ("uploads", "old"), ("music", "another store")];
        let buckets = buckets.map(|(name, address)| build_copy(name, Some(address))).to_vec();
        let cluster = ClusterInventory { buckets, ..ClusterInventory::default() };
        let candidates = pairing::find_candidates(&source, &cluster);
        let list = |options| list_orphaned_copies(&source, &cluster, &candidates, &options);
        assert_eq!(list(TransferOptions::default()), [1]);
        let bucket = vec!["archive".to_owned()];
        assert!(list(TransferOptions { bucket, ..TransferOptions::default() }).is_empty());
        let exclude = Exclusions::new(&["uploads".to_owned()]).into();
        assert!(list(TransferOptions { exclude, ..TransferOptions::default() }).is_empty());
    }
}
