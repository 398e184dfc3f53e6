//! Decides which of the cluster's buckets receives which bucket of the source.
//!
//! **Invariant:** two buckets of a source, or two sources, never fill one bucket. So an import
//! pairs by the origin that a bucket has recorded, and only then by name. It cannot tell two stores
//! without IDs apart if they have the same address and access key.

use std::collections::BTreeMap;

use mews_admin_api::api::ImportOrigin;
use mews_base::shell::quote;
use mews_domain::bucket::mark;

use super::decision::{Reason, Step, Verdict, Verdicts};
use crate::transfer::model::{
    census::{Census, Overlap},
    cluster::{ClusterBucket, ClusterInventory},
    inventory::{Inventory, SourceBucket},
};

/// What the origins and the names say about a bucket of the source. Each number is a position in
/// the cluster's inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Candidate {
    /// This bucket has recorded it as its origin.
    Recorded(usize),
    /// This bucket has one of its names, and no origin that speaks against it.
    Named(usize),
    /// No bucket may receive it. Copies of other buckets have these of its names.
    New { taken_names: Vec<String> },
    /// For this reason, which includes the advice.
    Refused(String),
}

/// A candidate for each selected bucket of an import's source.
pub fn find_candidates(source: &Inventory, cluster: &ClusterInventory) -> Vec<Candidate> {
    let all: Vec<_> = source.buckets.iter().chain(&source.other_buckets).collect();
    let recorded: Vec<_> = all.iter().map(|it| find_recorded(it, source, cluster)).collect();
    let by_name = index_names(cluster);
    // For each bucket without a recorded copy, those that have one of its names and may be its
    // copy.
    let mut named = vec![Vec::new(); all.len()];
    let mut claimants: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (position, bucket) in all.iter().enumerate().filter(|(at, _)| recorded[*at].is_none()) {
        for namesake in list_names(bucket).filter_map(|name| by_name.get(&name).copied()) {
            // A common object, such as `robots.txt`, is no reason to doubt a recorded ID.
            let origin = cluster.buckets[namesake].origin.as_ref();
            let is_other_copy =
                recorded.contains(&Some(namesake)) || origin.is_some_and(|it| it.id.is_some());
            if !is_other_copy && !named[position].contains(&namesake) {
                named[position].push(namesake);
                claimants.entry(namesake).or_default().push(position);
            }
        }
    }
    let judge = |(position, bucket): (usize, &SourceBucket)| {
        if let Some(copy) = recorded[position] {
            return Candidate::Recorded(copy);
        }
        let Some(&namesake) = named[position].first() else {
            let is_taken = |alias: &&String| by_name.contains_key(&(*alias, None));
            let taken_names = bucket.aliases.iter().filter(is_taken).cloned().collect();
            return Candidate::New { taken_names };
        };
        match claimants[&namesake].iter().find(|other| **other != position) {
            None => Candidate::Named(namesake),
            Some(other) => Candidate::Refused(format!(
                "the cluster's bucket {} also has a name of the source's bucket {}. Remove the \
                 wrong name with `mews bucket unalias`",
                cluster.buckets[namesake].name(),
                all[*other].name()
            )),
        }
    };
    source.buckets.iter().enumerate().map(judge).collect()
}

/// The cluster's bucket whose recorded origin is this bucket of the `source`.
fn find_recorded(
    bucket: &SourceBucket,
    source: &Inventory,
    cluster: &ClusterInventory,
) -> Option<usize> {
    let names = bucket.list_names();
    let is_origin = |origin: &ImportOrigin| match (&origin.id, &bucket.origin_id) {
        (Some(recorded), Some(own)) => recorded == own,
        (None, _) | (_, None) => {
            // In Garage, each access key can have its own bucket under one name.
            let keys = origin.access_key_id.as_ref().zip(source.access_key_id.as_ref());
            origin.address == source.address
                && names.contains(&origin.bucket)
                && keys.is_none_or(|(recorded, own)| recorded == own)
        }
    };
    let copies = cluster.buckets.iter().enumerate();
    let origins = copies.filter_map(|(position, copy)| Some((position, copy.origin.as_ref()?)));
    // An equal ID is better evidence than an equal name.
    let found = origins.filter(|(_, it)| is_origin(it)).min_by_key(|(_, it)| it.id.is_none());
    found.map(|(position, _)| position)
}

/// An alias, with the ID of its access key if it is a local one.
type Name<'a> = (&'a String, Option<&'a String>);

/// Only a bucket without a global alias is sought by its local aliases.
fn list_names(bucket: &SourceBucket) -> impl Iterator<Item = Name<'_>> {
    let grants = if bucket.aliases.is_empty() { &bucket.grants[..] } else { &[] };
    let local = grants.iter().flat_map(|it| it.aliases.iter().map(|alias| (alias, Some(&it.key))));
    bucket.aliases.iter().map(|alias| (alias, None)).chain(local)
}

fn index_names(cluster: &ClusterInventory) -> BTreeMap<Name<'_>, usize> {
    let mut names = BTreeMap::new();
    for (position, bucket) in cluster.buckets.iter().enumerate() {
        names.extend(bucket.aliases.iter().map(|alias| ((alias, None), position)));
        for grant in &bucket.grants {
            names.extend(grant.aliases.iter().map(|alias| ((alias, Some(&grant.key)), position)));
        }
    }
    names
}

/// Whether [`find_obstacle`] needs the overlap of a candidate with this census.
pub fn needs_overlap(candidate: &Candidate, census: &Census, verdicts: Verdicts) -> bool {
    (matches!(candidate, Candidate::Named(_)) && census.has_copied_content)
        || (census.has_copies && verdicts.allows(Step::Delete))
}

/// Whether the objects of a candidate show that it is the copy of its bucket, or that it is no copy
/// at all.
pub fn is_confirmed(candidate: &Candidate, census: &Census) -> bool {
    matches!(candidate, Candidate::Recorded(_))
        || !census.has_copied_content
        || census.overlap == Some(Overlap::Common)
}

/// Why the import must leave an existing candidate alone, with the advice.
pub fn find_obstacle(
    candidate: &Candidate,
    copy: &ClusterBucket,
    census: &Census,
    verdicts: Verdicts,
) -> Option<String> {
    let overlap = census.overlap.as_ref()?;
    if let Overlap::Unknown(reason) = overlap {
        return Some(format!("not imported, because {reason}"));
    }
    if !is_confirmed(candidate, census)
        && let Verdict::Needs(_, reason) | Verdict::Never(reason) =
            verdicts.decide(Step::AdoptBucket)
    {
        return Some(format!(
            "not imported, because {}. If that is a copy of another bucket, give it another name \
             with `mews bucket alias {} NAME` and `mews bucket unalias`. If all objects were \
             replaced at the source, import this bucket with --overwrite, and without --delete",
            reason.describe(),
            quote(copy.name())
        ));
    }
    // The bucket gets no copies either. After a copy from a wrong source, both would have objects
    // in common, and a repeated command would delete all other objects.
    if verdicts.allows(Step::Delete) && *overlap == (Overlap::Disjoint { has_surplus: true }) {
        return Some(format!(
            "not imported with --delete, because {}. Check the source, and import this bucket \
             without --delete",
            Reason::NoCommonObject.describe()
        ));
    }
    None
}

/// The position of the cluster's bucket that a bucket of a restore goes into. `None` if it is new.
///
/// It is first sought by its ID, because it may have been renamed since the backup. Next, it is
/// sought by its global aliases, and by the temporary aliases (*marks*) that an interrupted restore
/// gives its new buckets.
pub fn find_restored_bucket(bucket: &SourceBucket, cluster: &ClusterInventory) -> Option<usize> {
    if let Some(position) = cluster.buckets.iter().position(|other| other.id == bucket.id) {
        return Some(position);
    }
    let marks =
        [mark::build_creation_mark(&bucket.name()), mark::build_access_mark(&bucket.name())];
    let (global, local): (Vec<_>, Vec<_>) = list_names(bucket).partition(|(_, key)| key.is_none());
    let mut names = global.into_iter().chain(marks.iter().map(|mark| (mark, None))).chain(local);
    names.find_map(|(alias, key)| cluster.buckets.iter().position(|it| it.has_alias(alias, key)))
}

#[cfg(test)]
mod tests {
    use super::{Candidate::*, *};
    use crate::transfer::model::{options::Flags, placement::Stance};

    fn to_id(id: &str) -> Option<String> {
        Some(id.to_owned()).filter(|id| !id.is_empty())
    }

    fn to_names(names: &str) -> Vec<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    fn build_source(id: &str, names: &str) -> SourceBucket {
        SourceBucket { origin_id: to_id(id), aliases: to_names(names), ..SourceBucket::default() }
    }

    /// `origin` has the address, the name and the ID.
    fn build_copy(names: &str, origin: Option<[&str; 3]>) -> ClusterBucket {
        let origin = origin.map(|[address, bucket, id]| ImportOrigin {
            address: address.to_owned(),
            bucket: bucket.to_owned(),
            id: to_id(id),
            ..ImportOrigin::default()
        });
        ClusterBucket { aliases: to_names(names), origin, ..ClusterBucket::default() }
    }

    fn pair(selected: SourceBucket, others: &[SourceBucket], copy: ClusterBucket) -> Candidate {
        let source = Inventory {
            buckets: vec![selected],
            other_buckets: others.to_vec(),
            address: "old".to_owned(),
            ..Inventory::default()
        };
        let cluster = ClusterInventory { buckets: vec![copy], ..ClusterInventory::default() };
        find_candidates(&source, &cluster).remove(0)
    }

    #[test]
    fn origin_counts_before_the_name() {
        let new = |names| New { taken_names: to_names(names) };
        for (row, (id, names, origin, expected)) in (1..).zip([
            ("1", "photos", None, Named(0)),
            ("1", "other", None, new("")),
            ("1", "renamed", Some(["moved", "former", "1"]), Recorded(0)),
            ("1", "photos", Some(["old", "photos", "2"]), new("photos")),
            ("1", "renamed", Some(["old", "photos", ""]), Recorded(0)),
            ("", "renamed", Some(["old", "photos", "1"]), Recorded(0)),
            ("", "renamed", Some(["moved", "photos", ""]), new("")),
            ("", "photos", Some(["moved", "photos", ""]), Named(0)),
            ("", "photos", Some(["moved", "photos", "1"]), new("photos")),
        ]) {
            let found = pair(build_source(id, "photos"), &[], build_copy(names, origin));
            assert_eq!(found, expected, "row {row}");
        }
    }

    #[test]
    fn another_key_of_a_plain_store_may_have_another_bucket_under_the_name() {
        for (key, expected) in [("first", Recorded(0)), ("second", Named(0))] {
            let mut copy = build_copy("backups", Some(["old", "backups", ""]));
            copy.origin.as_mut().expect("it is set").access_key_id = Some("first".to_owned());
            let source = Inventory {
                buckets: vec![build_source("", "backups")],
                address: "old".to_owned(),
                access_key_id: Some(key.to_owned()),
                ..Inventory::default()
            };
            let cluster = ClusterInventory { buckets: vec![copy], ..ClusterInventory::default() };
            assert_eq!(find_candidates(&source, &cluster), [expected]);
        }
    }

    #[test]
    fn alias_that_has_moved_pairs_no_second_bucket_even_if_the_first_is_not_selected() {
        let second = || build_source("b", "shared team-b");
        let first = [build_source("a", "team-a")];
        let recorded = build_copy("team-a shared", Some(["old", "team-a", "a"]));
        assert_eq!(pair(second(), &first, recorded), New { taken_names: to_names("shared") });
        let found = pair(second(), &first, build_copy("team-a shared", None));
        assert!(matches!(&found, Refused(text) if text.contains("bucket team-a")), "{found:?}");
    }

    #[test]
    fn bucket_without_a_common_object_needs_its_origin_or_overwrite_and_is_never_emptied() {
        let disjoint = Overlap::Disjoint { has_surplus: true };
        for (candidate, overlap, [overwrite, delete], is_refused) in [
            (Named(0), Overlap::Common, [false, true], false),
            (Named(0), disjoint.clone(), [false, false], true),
            (Named(0), disjoint.clone(), [true, false], false),
            (Named(0), disjoint.clone(), [true, true], true),
            (Named(0), Overlap::Unknown(String::new()), [true, false], true),
            (Recorded(0), disjoint.clone(), [false, false], false),
            (Recorded(0), disjoint.clone(), [false, true], true),
            (Recorded(0), Overlap::Disjoint { has_surplus: false }, [false, true], false),
        ] {
            let overlap = Some(overlap);
            let census =
                Census { has_copies: true, has_copied_content: true, overlap, evidence: None };
            let flags = Flags { overwrite, delete, ..Flags::default() };
            let verdicts = Verdicts::new(Stance::Following, flags);
            let obstacle = find_obstacle(&candidate, &ClusterBucket::default(), &census, verdicts);
            assert_eq!(obstacle.is_some(), is_refused, "{candidate:?} {census:?} {flags:?}");
        }
    }
}
