//! Removes what lifecycle rules say: objects, noncurrent versions and delete markers.
//! [`abort_uploads`] aborts uploads.
//!
//! A pass begins after midnight UTC. It reads every index shard of the buckets with rules once, on
//! one of the shard's holders: the first that is up, in an order that changes each day. So a row
//! that one holder lacks is found on another day. If two holders read a shard, no harm is done: see
//! [`remove::Remover::remove_if_due`].

pub(super) mod abort_uploads;
mod remove;
mod walk;

use std::sync::Arc;
use std::time::Duration;

use mews_base::{
    id::{BucketId, Position, RequestId},
    time::Timestamp,
};
use mews_cluster::{
    effect::PeerError, flow::Window, node::pace::WorkKind, quorum, task::Cx, view::AgreedTime,
};
use mews_domain::{
    data::Target,
    lifecycle::{DAY_MILLIS, ItemKind, LifecycleItem, find_due_rule, next_key},
    meta::MetaRow,
    notification::EventContext,
    object::lock_time::LockTime,
    pager::{Pager, RowPage},
};
use mews_store::{
    Rows, StoreError, Stored, Table,
    table::{
        self, access::BucketRow, event::EventSource, key, lifecycle::LifecycleRule, names::MetaKey,
        object::ObjectRow,
    },
};
use serde::{Deserialize, Serialize};
use walk::VersionWalk;

use crate::{
    JobOutcome,
    outcome::{NO_AGREED_TIME, wait_or_fail},
    pacing::{TimeSlice, order_for_turn, yield_to_requests},
    report::fail,
    rows::is_database_failure,
};

const PROGRESS_ROW: MetaRow<LifecycleProgress> = MetaRow::new(MetaKey::Lifecycle);

/// Small, because some bucket rows have long settings.
const BUCKETS_PER_READ: usize = 16;

/// Each removal takes several round trips.
const CONCURRENT_REMOVALS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LifecycleProgress {
    /// The day on which the last pass has begun, since the epoch.
    #[serde(rename = "d")]
    day: u64,
    /// Where the pass continues; `None` once it is complete.
    #[serde(rename = "n")]
    next: Option<LifecycleCursor>,
}

mews_store::impl_decode!(LifecycleProgress);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LifecycleCursor {
    #[serde(rename = "b")]
    bucket: BucketId,
    /// With [`Position::VERSIONS_FLAG`] for the versions of the shard, which follow its objects.
    #[serde(rename = "s")]
    shard: u16,
    /// The first row key to read, without the shard's prefix.
    #[serde(rename = "k", with = "serde_bytes")]
    from: Vec<u8>,
}

impl LifecycleCursor {
    fn next_bucket(&self) -> Option<Self> {
        let bucket = u128::from_be_bytes(self.bucket.0).checked_add(1)?;
        Some(Self { bucket: BucketId(bucket.to_be_bytes()), ..Self::default() })
    }

    fn next_shard(&self) -> Self {
        let objects = self.shard & !Position::VERSIONS_FLAG;
        let shard =
            if objects == self.shard { objects | Position::VERSIONS_FLAG } else { objects + 1 };
        Self { shard, from: Vec::new(), ..*self }
    }
}

/// The progress of a pass that has read every bucket, but has not ended.
#[cfg(test)]
pub(super) fn encode_nearly_finished_pass(began: Timestamp) -> Vec<u8> {
    let next = Some(LifecycleCursor { bucket: BucketId([0xff; 16]), ..LifecycleCursor::default() });
    table::encode(&LifecycleProgress { day: began.0 / DAY_MILLIS, next })
}

/// Continues the last pass, or begins that of this day.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let Some(now) = cx.view().agreed_time(cx.now()) else {
        return Ok(JobOutcome::Stalled(NO_AGREED_TIME));
    };
    let before = load_progress(cx).await?;
    let today = now.date().0 / DAY_MILLIS;
    let progress = before.clone();
    let walk = VersionWalk::default();
    let mut pass = LifecyclePass { cx, now, progress, walk, removed: 0, skipped: 0 };
    if before.next.is_none() && before.day != today {
        pass.progress = LifecycleProgress { day: today, next: Some(LifecycleCursor::default()) };
    }
    let mut verdict = pass.run().await;
    if pass.removed > 0 {
        log::info!("lifecycle: removed {} objects, versions and delete markers", pass.removed);
    }
    if pass.skipped > 0 {
        let text = "lifecycle: skipped some index shards until tomorrow: too few nodes answer";
        let outcome = wait_or_fail(cx).await;
        if outcome == JobOutcome::Waiting {
            log::info!("{text}");
        } else {
            fail!(cx, measure_rest_of_day(now.date()), "{text}");
        }
        verdict = verdict.map(|verdict| verdict.and(outcome));
    }
    if pass.progress.day != today {
        // The pass of an earlier day has skipped the shards of other nodes, and those that it had
        // read before.
        verdict = verdict.map(|verdict| verdict.and(JobOutcome::Paused));
    }
    if pass.progress != before {
        PROGRESS_ROW.save(cx, &pass.progress).await?;
    }
    verdict
}

/// The time until the next pass, which tries again what this one leaves.
fn measure_rest_of_day(now: Timestamp) -> Duration {
    Duration::from_millis(DAY_MILLIS - now.0 % DAY_MILLIS)
}

async fn load_progress(cx: &Cx) -> Result<LifecycleProgress, PeerError> {
    let row = PROGRESS_ROW.read_encoded(cx).await?;
    // A damaged row costs one more pass.
    let row = row.and_then(Stored::sound);
    Ok(row.map(|row| PROGRESS_ROW.decode(&row)).transpose()?.unwrap_or_default())
}

/// The rules of a bucket as a majority has them. This node may have missed that one was withdrawn.
pub(super) async fn confirm_rules(
    cx: &Cx,
    bucket: BucketId,
) -> Result<Vec<LifecycleRule>, PeerError> {
    let row = quorum::get_confirmed_row::<BucketRow>(cx, &bucket.0).await?;
    Ok(row.map_or_default(|row| row.lifecycle.value))
}

struct LifecyclePass<'a> {
    cx: &'a Cx,
    /// The time at the start of the run decides what is due.
    now: AgreedTime,
    progress: LifecycleProgress,
    /// The versions read last.
    walk: VersionWalk,
    removed: u64,
    /// The number of shards that were not read to their end.
    skipped: u64,
}

impl LifecyclePass<'_> {
    async fn run(&mut self) -> Result<JobOutcome, PeerError> {
        let slice = TimeSlice::begin(self.cx);
        let start = self.progress.next.clone();
        while let Some(place) = self.progress.next.clone() {
            if place.from.is_empty() {
                self.walk = VersionWalk::default();
            }
            if slice.is_over(self.cx) {
                // The next run reads the last object's versions again from the newest on. If this
                // run began there, it finishes the object: no later run would get further.
                let from = self.walk.resume_key(place.from.clone());
                let resumed = Some(LifecycleCursor { from, ..place });
                if resumed != start {
                    self.progress.next = resumed;
                    return Ok(JobOutcome::Paused);
                }
            }
            let began = self.cx.now().mono;
            if let Err(error) = self.process_page(place.clone()).await {
                if is_database_failure(&error) || self.progress.next == Some(place) {
                    return Err(error);
                }
                self.skipped += 1;
                log::debug!("lifecycle: skipping an index shard: {error}");
            }
            yield_to_requests(self.cx, WorkKind::Maintenance, began, 1).await;
        }
        Ok(JobOutcome::Done)
    }

    /// Also sets the place of the next page. Reads the bucket again for each page, so that a
    /// changed rule applies from then on.
    async fn process_page(&mut self, place: LifecycleCursor) -> Result<(), PeerError> {
        let cx = self.cx;
        let read_buckets = |limit| {
            let range = (place.bucket.0.to_vec(), None);
            Pager::local(cx, Table::Bucket, range).limit(limit).first_page()
        };
        // Most pages continue in the same bucket, and need no other.
        let mut buckets = read_buckets(1).await?;
        if buckets.next.is_some() && LifecycleBucket::find_first(&buckets).is_none() {
            buckets = read_buckets(BUCKETS_PER_READ).await?;
        }
        let Some(bucket) = LifecycleBucket::find_first(&buckets) else {
            let last = buckets.rows.last().and_then(|(key, _)| BucketId::from_slice(key));
            let last = last.filter(|_| buckets.next.is_some());
            self.progress.next =
                last.and_then(|bucket| LifecycleCursor { bucket, ..place }.next_bucket());
            return Ok(());
        };
        let LifecycleBucket { id, row, .. } = &bucket;
        let id = *id;
        let place = if id == place.bucket {
            place
        } else {
            LifecycleCursor { bucket: id, ..LifecycleCursor::default() }
        };
        let number = place.shard & !Position::VERSIONS_FLAG;
        let Some(shard) = row.all_shards().into_iter().find(|shard| *shard >= number) else {
            self.progress.next = place.next_bucket();
            return Ok(());
        };
        let place = if shard == number {
            place
        } else {
            LifecycleCursor { shard, from: Vec::new(), ..place }
        };
        if place.from.is_empty() {
            self.walk = VersionWalk::default();
        }
        // If too few replicas answer, the rest of the shard waits for the next pass.
        self.progress.next = Some(place.next_shard());
        let next = next_key(&row.lifecycle.value, &place.from);
        let is_ours = self.is_responsible(Position::of_shard(id, place.shard));
        let page = match next.filter(|_| is_ours) {
            Some(from) => {
                let prefix = key::shard_prefix(id, place.shard);
                let range = ([&prefix[..], &from].concat(), key::after_prefix(&prefix));
                Pager::local(self.cx, Table::Object, range).first_page().await?
            }
            None => RowPage { rows: Vec::new(), next: None },
        };
        let mut bucket = bucket.with_event_cause(self.cx);
        let is_last = page.next.is_none();
        let candidates = self.collect_due(&bucket, page.rows, is_last)?;
        if !candidates.is_empty() {
            bucket.row.lifecycle.value = confirm_rules(self.cx, id).await?;
            self.remove_all(&bucket, &candidates).await?;
        }
        if let Some(from) = page.next.as_deref().and_then(key::strip_shard_prefix) {
            self.progress.next = Some(LifecycleCursor { from: from.to_vec(), ..place });
        }
        Ok(())
    }

    /// Whether this node reads the shard at this position.
    fn is_responsible(&self, position: Position) -> bool {
        let holders = self.cx.view().ring.replicas(position).nodes.to_vec();
        let holders = order_for_turn(holders, self.progress.day.into());
        holders.iter().find(|node| self.cx.view().is_up(**node)) == Some(&self.cx.view().node)
    }

    /// The versions among these rows that are due, according to this node's rules.
    fn collect_due(
        &mut self,
        bucket: &LifecycleBucket,
        rows: Rows,
        is_last: bool,
    ) -> Result<Vec<Candidate>, PeerError> {
        let mut candidates = Vec::new();
        for (row_key, value) in rows {
            // The repair of tables replaces damaged rows.
            if value.is_damaged() {
                continue;
            }
            let row: ObjectRow = table::decode(Table::Object, &value)?;
            if key::is_version(&row_key) {
                self.walk.add(row_key, row, &mut candidates);
            } else if row.content.meta().is_some() {
                let since = row.last_modified();
                candidates.push(Candidate { row_key, row, kind: ItemKind::Current, since });
            }
        }
        if is_last {
            self.walk.finish(&mut candidates);
        }
        let is_home = |(shard, key): (u16, Vec<u8>)| bucket.row.is_active_shard(shard, &key);
        candidates.retain(|candidates| {
            bucket.is_due(candidates, self.now)
                && key::parse_shard_and_key(Table::Object, &candidates.row_key).is_some_and(is_home)
        });
        Ok(candidates)
    }

    async fn remove_all(
        &mut self,
        bucket: &LifecycleBucket,
        found: &[Candidate],
    ) -> Result<(), PeerError> {
        let remover = remove::Remover { cx: self.cx, bucket, now: self.now };
        for chunk in found.chunks(CONCURRENT_REMOVALS) {
            let mut window = Window::new(CONCURRENT_REMOVALS);
            chunk.iter().for_each(|found| window.push(remover.remove_if_due(found)));
            while let Some(ended) = window.next().await {
                match ended {
                    Ok(removed) => self.removed += u64::from(removed),
                    // A damaged row does not block the others.
                    Err(PeerError::Store(error @ StoreError::Damaged { .. })) => {
                        fail!(self.cx, measure_rest_of_day(self.now.date()), "lifecycle: {error}");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

/// A bucket with lifecycle rules.
struct LifecycleBucket {
    id: BucketId,
    row: BucketRow,
    /// The cause for the events of removals, if the bucket has notification rules.
    occasion: Option<Arc<EventContext>>,
}

impl LifecycleBucket {
    /// The first bucket of a page that has an enabled rule.
    fn find_first(page: &RowPage) -> Option<Self> {
        page.rows.iter().find_map(|(key, value)| {
            // The repair of tables replaces damaged rows.
            let row: BucketRow = table::decode(Table::Bucket, value).ok()?;
            let has_rules = !row.deleted && row.lifecycle.value.iter().any(|rule| rule.enabled);
            Some(Self { id: BucketId::from_slice(key).filter(|_| has_rules)?, row, occasion: None })
        })
    }

    fn with_event_cause(self, cx: &Cx) -> Self {
        let rules = &self.row.notifications.value;
        let occasion = (!rules.is_empty()).then(|| {
            let name =
                self.row.global_aliases().next().map_or_else(|| self.id.to_string(), str::to_owned);
            // Only the event gets a request ID. If the task had one, it would count as a client's
            // request.
            let request = RequestId(cx.random()).to_text();
            let cause = EventSource { request, node: cx.view().node, sender: None, address: None };
            let rules = rules.clone();
            let created_event = "";
            let removed_prefix = "s3:LifecycleExpiration";
            Arc::new(EventContext { rules, bucket: name, created_event, removed_prefix, cause })
        });
        Self { occasion, ..self }
    }

    fn target(&self, key: &[u8]) -> Target {
        Target::with_bucket_rules(self.id, &self.row, key).with_events(self.occasion.as_ref())
    }

    fn is_due(&self, found: &Candidate, now: AgreedTime) -> bool {
        let Candidate { row_key, row, kind, since } = found;
        // A current version only gets a delete marker, which its lock allows.
        if *kind != ItemKind::Current
            && row.lock.is_some_and(|lock| LockTime::from(now).forbids_deletion(lock, false))
        {
            return false;
        }
        let current = key::current_of_version(row_key).filter(|_| key::is_version(row_key));
        let meta = row.content.meta();
        let item = LifecycleItem {
            kind: *kind,
            key: key::parse_object_key(current.as_ref().unwrap_or(row_key)),
            size: meta.map(|meta| meta.size),
            tags: meta.map(|_| &row.attrs.tags.value),
            since: *since,
        };
        find_due_rule(&self.row.lifecycle.value, &item).is_some_and(|due| now.has_reached(due.at))
    }
}

/// A version that a rule may remove.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Candidate {
    row_key: Vec<u8>,
    row: ObjectRow,
    kind: ItemKind,
    /// See [`LifecycleItem::since`].
    since: Timestamp,
}
