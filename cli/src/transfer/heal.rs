//! Finds the objects whose data the cluster has lost, and lets a restore heal them.
//!
//! A *lost* object is still listed with the right size and ETag, so the usual comparison takes it
//! for equal. Only the cluster can tell that its data is gone, by checking the files of the
//! selected objects.
//!
//! Healing has two steps. *Refill* uploads the data again, which heals most versions in place. Then
//! the cluster is asked once more, and *Rewrite* replaces the versions that are still lost.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use mews_admin_api::{api, call};
use mews_domain::bucket::mark;

use super::{
    copy::{
        pair::{HealStep, SyncMode},
        progress::Progress,
        tally::{KeySample, Tally},
        walk::BucketWalk,
    },
    model::{
        cluster::ClusterBucket,
        inventory::Purpose,
        notes::Notes,
        source::ObjectSource,
        version::{KeyVersions, ListedVersion},
    },
    plan::settings::find_features,
    read::folder::list_contents,
    report::Summary,
    session::Session,
    survey::BucketSurvey,
};
use crate::{
    admin::lost::PAGE_TIMEOUT,
    failure::Failure,
    terminal::{self, StatusLine},
};

/// The most lost versions that one restore handles. Each takes about 1 kB of memory.
const LOST_MAX: usize = 100_000;

const ALL_NODES: &[(&str, &str)] = &[("node", "*")];

/// For each key of a bucket, the IDs of its lost versions. `None` stands for the current version.
type LostKeys = BTreeMap<String, Vec<Option<String>>>;

/// The lost versions among the objects that the restore has selected.
#[derive(Default)]
pub struct LostObjects {
    /// By the position of the bucket in the inventory of the source.
    buckets: BTreeMap<usize, LostKeys>,
    /// The number of these versions whose content is in the backup or ordinary folder that is
    /// restored.
    found: u64,
    /// The lost objects in buckets that the restore does not cover, if it has searched those.
    elsewhere: KeySample,
    /// Why the cluster may have missed some lost objects, for example because a node is down.
    doubts: BTreeSet<String>,
    /// Whether more versions are lost than [`LOST_MAX`].
    is_cut_off: bool,
}

impl LostObjects {
    /// Tells the user how to reach the lost objects beyond [`LOST_MAX`], if there are any. The
    /// cluster always lists in the same order, so repeating the command helps only if the present
    /// command heals some objects, which then leave the list.
    fn advise_rest(&self) -> Option<String> {
        if !self.is_cut_off {
            return None;
        }
        let repeat = match self.found {
            0 => "This folder has none of the first ones",
            _ => "Repeat the command while it heals some",
        };
        Some(format!(
            "too many objects are lost for one restore. {repeat}. To reach the others, select them \
             with --bucket, --prefix or --exclude"
        ))
    }

    /// Notes what may stay lost. With `--lost`, the user has asked for exactly these objects, so
    /// such a note makes the command fail. In an ordinary restore, the note is only a hint.
    /// `restores_missing` tells that the vanished objects are restored next.
    fn note_limits(&self, purpose: Purpose, restores_missing: bool, notes: &mut Notes) {
        for doubt in &self.doubts {
            if purpose.only_heals() { notes.report_omission(doubt) } else { notes.hint(doubt) }
        }
        if purpose.only_heals() && !self.doubts.is_empty() && !restores_missing {
            notes.hint(
                "objects that have vanished from the listings come back only with `mews restore` \
                 without --lost, like the deleted ones",
            );
        }
        if self.elsewhere.count > 0 {
            let text = format!("lost in other buckets: {}. See `mews lost`", self.elsewhere);
            let must_heal_all = purpose == Purpose::HealLost { is_selection: false };
            if must_heal_all { notes.report_omission(text) } else { notes.hint(text) }
        }
    }
}

/// Finds the lost objects that the folder can heal, and adds them to the `surveys` of the preview.
///
/// The cluster's check is slow. So an ordinary restore asks for it only if the cluster has any of
/// the folder's objects already, and an import never does.
pub fn survey_losses(
    session: &mut Session<'_>,
    surveys: &mut [Option<BucketSurvey>],
) -> LostObjects {
    let purpose = session.source.purpose;
    let mut diffs = surveys.iter().flatten().map(|survey| &survey.objects);
    let is_needed = match purpose {
        Purpose::Import => false,
        // `mews fix` has just healed the lost objects.
        Purpose::Restore if session.options.only_missing => false,
        Purpose::Restore => diffs.any(|diff| diff.tally.has_found_copies),
        Purpose::HealLost { .. } => true,
    };
    if !is_needed {
        return LostObjects::default();
    }
    let mut lost = list_lost(session).unwrap_or_else(|failure| {
        session
            .plan
            .notes
            .report_omission(format!("cannot check whether objects are lost: {failure}"));
        LostObjects::default()
    });
    lost.note_limits(purpose, session.options.only_missing, &mut session.plan.notes);
    for (position, keys) in &lost.buckets {
        let tally = walk_lost(session, *position, keys, HealStep::Find);
        let mut notes = tally.to_notes();
        if !purpose.only_heals() {
            // A lost object that the folder lacks is not among those that the user wants restored.
            notes.hints.append(&mut notes.omissions);
        }
        notes.omissions.extend(tally.failures);
        let name = session.name_bucket(*position);
        session.plan.notes.append(format_args!("bucket {name}"), &notes);
        lost.found += tally.healed.count;
        if let Some(survey) = &mut surveys[*position] {
            survey.objects.tally.healed = tally.healed;
        }
    }
    session.plan.notes.omissions.extend(lost.advise_rest());
    lost
}

/// The first request of each search for lost versions: one for each selected bucket, or a single
/// one for the whole cluster.
fn plan_searches(session: &Session<'_>) -> Vec<api::LostListRequest> {
    let mut prefixes = BTreeMap::new();
    for (position, bucket) in session.source.buckets.iter().enumerate() {
        if let Some(existing) = session.find_target_bucket(position) {
            let prefix = bucket.object_source.as_ref().map_or("", ObjectSource::prefix);
            prefixes.insert(existing.id.as_str(), prefix);
        }
    }
    let mut others = session.target.buckets.iter().filter(|it| !prefixes.contains_key(&*it.id));
    // The search of the whole cluster reads many small buckets with far fewer round trips.
    let selects_all = prefixes.len() > 1 && !others.any(ClusterBucket::may_have_objects);
    // `--lost` without a selection must fail if any bucket has lost objects, even one that the
    // backup lacks. So it searches the whole cluster, too.
    let must_heal_all = session.source.purpose == Purpose::HealLost { is_selection: false };
    if (selects_all || must_heal_all) && prefixes.values().all(|prefix| prefix.is_empty()) {
        return vec![api::LostListRequest::default()];
    }
    let to_request = |(id, prefix): (&str, &str)| api::LostListRequest {
        bucket_id: Some(id.to_owned()),
        prefix: Some(prefix.to_owned()),
        after: None,
    };
    prefixes.into_iter().map(to_request).collect()
}

/// Asks the cluster for its lost versions, and keeps those that the restore has selected. Follows
/// each search to its last page, or until [`LOST_MAX`] selected versions are found.
fn list_lost(session: &Session<'_>) -> Result<LostObjects, Failure> {
    let mut searches = plan_searches(session);
    // The cluster calls a bucket by one of its aliases, or by its ID.
    let mut positions = BTreeMap::new();
    for position in 0..session.source.buckets.len() {
        if let Some(existing) = session.find_target_bucket(position) {
            let names = existing.aliases.iter().chain([&existing.id]).cloned();
            // A bucket without a global alias is called by the mark that this restore has left.
            let scope = session.source.scope.as_ref();
            let mark = scope.map(|scope| mark::build_copy_mark(&existing.id, &scope.to_string()));
            positions.extend(names.chain(mark).map(|name| (name, position)));
        }
    }
    let client = session.client.clone().with_timeout(PAGE_TIMEOUT);
    let status = StatusLine::new();
    let mut lost = LostObjects::default();
    let mut count = 0;
    let total = searches.len();
    while let Some(request) = searches.pop() {
        let page = client.post(call::ListLostObjects, &request)?.parse()?;
        for api::LostObject { bucket, key, version_id, .. } in page.objects {
            match positions.get(&bucket) {
                None => lost.elsewhere.add(&format!("{bucket}/{key}")),
                Some(&position) if is_selected(session, position, &key) => {
                    lost.buckets
                        .entry(position)
                        .or_default()
                        .entry(key)
                        .or_default()
                        .push(version_id);
                    count += 1;
                }
                Some(_) => {}
            }
        }
        lost.doubts.extend(page.doubts);
        let thousandths = (total - searches.len() - 1) * 1000 + usize::from(page.thousandths);
        if page.next.is_some() {
            searches.push(api::LostListRequest { after: page.next, ..request });
        }
        if count >= LOST_MAX {
            lost.is_cut_off = !searches.is_empty();
            break;
        }
        status.update(|| format!("looking for lost objects: {} %", thousandths / total / 10));
    }
    terminal::clear_status_line();
    Ok(lost)
}

/// Whether `--prefix` and `--exclude` select a key of the source's bucket at `position`.
fn is_selected(session: &Session<'_>, position: usize, key: &str) -> bool {
    let bucket = &session.source.buckets[position];
    let prefix = bucket.object_source.as_ref().map_or("", ObjectSource::prefix);
    key.starts_with(prefix)
        && !session.options.exclude.excludes_key(&bucket.list_pattern_names(), key)
}

/// Performs one step for the lost versions of one bucket. The tally has the result, and any
/// failure.
fn walk_lost(session: &Session<'_>, position: usize, lost: &LostKeys, step: HealStep) -> Tally {
    try_walk_lost(session, position, lost, step).unwrap_or_else(|reason| {
        let mut tally = Tally::default();
        tally.record_failure(format!("cannot heal its lost objects: {reason}"));
        tally
    })
}

/// Like [`walk_lost`], but fails if the bucket or the folder cannot be read at all.
fn try_walk_lost(
    session: &Session<'_>,
    position: usize,
    lost: &LostKeys,
    step: HealStep,
) -> Result<Tally, String> {
    let existing = session.find_target_bucket(position).ok_or("the cluster lacks the bucket")?;
    let target = session.cluster.bucket(&existing.id);
    // The restore may have changed the bucket's settings since the preview. Only a rewrite depends
    // on them, so only that step reads them again.
    let features = match step {
        HealStep::Find | HealStep::Refill => find_features(&existing.settings),
        HealStep::Rewrite => find_features(&session.read_settings(&existing.id)?),
    };
    let pair = session.pair_buckets(position, Some(&existing.id), Some(target), features);
    let pair = &pair.ok_or("it has no folder")?;
    let ObjectSource::Files(files) = &pair.source else {
        return Err("it has no folder".into());
    };
    let mut contents = list_contents(files, |key| lost.contains_key(key))?;
    // Each key is paired with all its contents in the folder, and with the IDs of its lost
    // versions.
    let to_listed = |id: &Option<String>| ListedVersion { id: id.clone(), ..Default::default() };
    let keys = lost.iter().map(|(key, ids)| KeyVersions {
        key: key.clone(),
        source: contents.remove(key).unwrap_or_default(),
        target: ids.iter().map(to_listed).collect(),
    });
    let walk = BucketWalk {
        pair,
        options: &session.options,
        mode: SyncMode::Heal(step),
        progress: &Progress::new("lost: ", None),
        // Only a preview remembers the keys that differ.
        cache_space: &Cell::new(0),
    };
    Ok(walk.walk_keys(Some(keys.collect())).tally)
}

/// Heals the `lost` objects, and adds the outcome to the summary. An object counts as healed only
/// if the cluster no longer lists it as lost, or if it was rewritten.
pub fn heal_objects(session: &Session<'_>, lost: &LostObjects, summary: &mut Summary) {
    if lost.found == 0 {
        return;
    }
    // A node keeps a block only while it knows of an object that uses it. A node that has also lost
    // its references to the blocks would delete the refilled blocks again. The repair `BlockRefs`
    // rebuilds those references from the objects. It must free nothing in the middle of a recovery.
    let request = api::RepairRequest::start(api::RepairType::BlockRefs);
    launch_repair(session, api::RepairRequest { free_unclaimed: Some(false), ..request }, summary);
    for (position, keys) in &lost.buckets {
        // A failure here is only a hint, because the next step may still heal the object.
        summary.notes.hints.extend(walk_lost(session, *position, keys, HealStep::Refill).failures);
    }
    let still_lost = match list_lost(session) {
        Ok(still_lost) => still_lost,
        Err(failure) => {
            return summary.record_failure(format!("cannot check the lost objects: {failure}"));
        }
    };
    for doubt in still_lost.doubts.difference(&lost.doubts) {
        summary.record_failure(format!("cannot confirm that all objects are healed: {doubt}"));
    }
    summary.healed = lost.found;
    let mut has_rewritten = false;
    for (position, mut keys) in still_lost.buckets {
        // The user has confirmed only the objects that the preview has shown. An object that was
        // lost since then is not rewritten.
        keys.retain(|key, _| {
            lost.buckets.get(&position).is_some_and(|first| first.contains_key(key))
        });
        let tally = walk_lost(session, position, &keys, HealStep::Rewrite);
        let omitted: u64 = tally.omitted.values().map(|keys| keys.count).sum();
        summary.healed = summary.healed.saturating_sub(omitted + tally.failed);
        has_rewritten |= tally.healed.count > 0;
        summary.add_tally(&session.name_bucket(position), tally);
    }
    // The nodes are asked to look again at once. By themselves, they would go on reporting the
    // healed objects in `mews status` until their next retry, or even until the monthly repair.
    if has_rewritten {
        launch_repair(session, api::RepairRequest::start(api::RepairType::Objects), summary);
    }
    let retry = api::RetryRequest { all: true, block_hashes: Vec::new() };
    if let Err(failure) = session.client.post_with_query(call::RetryBlockResync, ALL_NODES, &retry)
    {
        summary.notes.hint(format!("the nodes notice the healed objects later: {failure}"));
    }
}

/// Starts a repair on all nodes. It is no failure if the repair is running already.
fn launch_repair(session: &Session<'_>, request: api::RepairRequest, summary: &mut Summary) {
    let launched = session.client.post_with_query(call::LaunchRepairOperation, ALL_NODES, &request);
    if let Err(failure) = launched
        && !failure.is_refusal(api::Refusal::RepairRunning)
    {
        summary.record_failure(format!("cannot let the nodes check the objects: {failure}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetition_is_advised_only_if_it_makes_progress() {
        assert_eq!(LostObjects::default().advise_rest(), None);
        for found in [0, 1] {
            let lost = LostObjects { found, is_cut_off: true, ..LostObjects::default() };
            let advice = lost.advise_rest().unwrap();
            assert!(advice.contains("--prefix"));
            assert_eq!(advice.contains("Repeat"), found > 0);
        }
    }
}
