//! The trace of a node: its recent requests, and the traffic of each access key. It is only in
//! memory, and no decision depends on it.
//!
//! **Invariant:** successes, failures and traffic each have their own part of 1 MiB. Failures are
//! grouped by access key and cause, and only the largest group loses entries. So a flood displaces
//! no rarer failure.

#[cfg(test)]
mod tests;
mod traffic;

use core::net::IpAddr;
use std::{cmp::Reverse, collections::LinkedList, time::Duration};

use mews_base::{
    api::Api,
    id::{BucketId, RequestId},
    sort,
    time::Now,
};
use mews_http::reject::Reject;

pub use self::traffic::{KeyCounts, KeyTraffic};
use crate::{
    history::{RequestFacts, RequestFailure, RequestSource},
    task::TransferredBytes,
};

/// About 800 requests with short names.
const SUCCESS_BYTES_MAX: usize = 352 << 10;
/// About 400 refusals with their advice.
const FAILURE_BYTES_MAX: usize = 384 << 10;
/// About 1,000 access keys.
const TRAFFIC_BYTES_MAX: usize = 240 << 10;
/// The list of the groups, if each failure is a group of its own.
const GROUP_BYTES_MAX: usize = 48 << 10;

const _: () = {
    let groups = (FAILURE_BYTES_MAX / size_of::<TraceEntry>()).next_power_of_two();
    assert!(groups * size_of::<Queue>() <= GROUP_BYTES_MAX);
    assert!(SUCCESS_BYTES_MAX + FAILURE_BYTES_MAX + TRAFFIC_BYTES_MAX + GROUP_BYTES_MAX <= 1 << 20);
};

/// Every valid name of a bucket or an object fits. A refused request may have a longer one.
const NAME_BYTES_MAX: usize = 1024;

/// A shorter beginning of an unknown ID would match the IDs of many keys.
const ID_PREFIX_MIN: usize = 5;

/// The operation in metrics, logs and the trace if a request is refused unread.
pub const REFUSED_LABEL: &str = "Refused";

/// The memory of an allocation, with the allocator's header and padding.
fn measure_allocation(capacity: usize) -> usize {
    if capacity == 0 { 0 } else { (capacity + 8).next_multiple_of(16).max(32) }
}

fn cut_long_names(bucket: &mut String, key: &mut Vec<u8>) {
    if bucket.len() > NAME_BYTES_MAX {
        *bucket = [&bucket[..bucket.floor_char_boundary(NAME_BYTES_MAX)], "…"].concat();
    }
    if key.len() > NAME_BYTES_MAX {
        *key = [&key[..NAME_BYTES_MAX], "…".as_bytes()].concat();
    }
}

/// How a request was answered.
#[derive(Clone, Copy, Debug)]
pub struct RequestOutcome {
    pub api: Api,
    pub operation: &'static str,
    pub status: u16,
}

/// A request that has ended. Its texts are moved from the task, so a success copies and formats
/// nothing.
#[derive(Clone, Debug)]
pub struct TraceEntry {
    pub ended: Now,
    pub duration: Duration,
    pub request: Option<RequestId>,
    pub outcome: RequestOutcome,
    pub transferred: TransferredBytes,
    pub facts: RequestFacts,
}

impl TraceEntry {
    /// The entry of a request or a connection that got no task.
    pub(crate) fn from_reject(now: Now, api: Api, peer: IpAddr, reject: Reject) -> Self {
        let failure = RequestFailure::with_reason(reject.code(), reject.reason);
        let client = peer.to_canonical().to_string();
        Self {
            ended: now,
            duration: Duration::ZERO,
            request: None,
            outcome: RequestOutcome { api, operation: REFUSED_LABEL, status: reject.status },
            transferred: TransferredBytes::default(),
            facts: RequestFacts { client, failure: Some(failure), ..RequestFacts::default() },
        }
    }

    /// Names the reason for which the host has cut the request. Its task takes every cut for a
    /// fault of the client.
    pub fn record_cut(&mut self, cut: Reject) {
        self.facts.failure = Some(RequestFailure::with_reason(cut.code(), cut.reason));
    }

    fn cut_long_names(&mut self) {
        let RequestFacts { bucket, key, source, .. } = &mut self.facts;
        cut_long_names(bucket, key);
        if let Some(source) = source {
            cut_long_names(&mut source.bucket, &mut source.key);
        }
    }

    /// The memory of the entry in a [`Queue`].
    fn measure_memory(&self) -> usize {
        let measure_text = |text: &String| measure_allocation(text.capacity());
        let RequestFacts { actor_id, actor_name, client, bucket, key, failure, .. } = &self.facts;
        let mut bytes = measure_allocation(size_of::<(u64, Self, [usize; 2])>());
        bytes += measure_allocation(key.capacity());
        bytes += [actor_id, actor_name, client, bucket].map(measure_text).iter().sum::<usize>();
        if let Some(RequestSource { bucket, key, .. }) = self.facts.source.as_deref() {
            bytes += measure_allocation(size_of::<RequestSource>());
            bytes += measure_text(bucket) + measure_allocation(key.capacity());
        }
        if let Some(RequestFailure { reason, advice, unknown_key, .. }) = failure.as_deref() {
            bytes += measure_allocation(size_of::<RequestFailure>());
            bytes += [reason, advice, unknown_key].map(measure_text).iter().sum::<usize>();
        }
        bytes
    }

    /// Unknown keys have no ID here, so inventing keys makes no new groups.
    fn identify_group(&self) -> (bool, &str, Option<&str>) {
        let RequestFacts { is_verified, actor_id, failure, .. } = &self.facts;
        (*is_verified, actor_id, failure.as_ref().map(|failure| failure.cause))
    }
}

impl RequestFailure {
    /// A failure without advice.
    pub fn with_reason(code: &'static str, reason: &str) -> Box<Self> {
        Box::new(Self { code, cause: code, reason: reason.to_owned(), ..Self::default() })
    }
}

/// Entries with their numbers, oldest first. A `VecDeque` would keep the memory of a past flood.
type Queue = LinkedList<(u64, TraceEntry)>;

/// A place in the trace of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TracePosition {
    /// Differs after each start of the node.
    pub run: u64,
    /// The number of requests that have ended in this run.
    pub number: u64,
}

#[derive(Clone, Debug, Default)]
pub struct TraceFilter {
    /// A name or an ID.
    pub access_key: Option<String>,
    pub bucket: Option<String>,
    /// Finds the requests to the other names of `bucket`, too.
    pub bucket_id: Option<BucketId>,
    pub is_failed: bool,
    pub after: Option<TracePosition>,
}

impl TraceFilter {
    fn matches(&self, facts: &RequestFacts) -> bool {
        // Of a deleted or mistyped ID, only the beginning is known.
        let unknown = facts.failure.as_ref().map_or("", |it| it.unknown_key.trim_end_matches('.'));
        let is_key = |key: &String| {
            *key == facts.actor_id
                || *key == facts.actor_name
                || (unknown.len() >= ID_PREFIX_MIN && key.starts_with(unknown))
        };
        let source = facts.source.as_deref();
        (facts.failure.is_some() || !self.is_failed)
            && self.access_key.as_ref().is_none_or(is_key)
            && (self.matches_bucket(facts.bucket_id, &facts.bucket)
                || source.is_some_and(|it| self.matches_bucket(it.bucket_id, &it.bucket)))
    }

    fn matches_bucket(&self, id: Option<BucketId>, name: &str) -> bool {
        let has_id = id.is_some() && id == self.bucket_id;
        self.bucket.as_ref().is_none_or(|wanted| has_id || wanted == name)
    }
}

/// Why requests after [`TraceFilter::after`] may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceGap {
    Restarted,
    Displaced,
}

#[derive(Debug)]
pub struct TraceMatches {
    /// Oldest first.
    pub entries: Vec<TraceEntry>,
    pub end: TracePosition,
    pub gap: Option<TraceGap>,
}

/// Groups of entries that share a bound.
#[derive(Clone, Debug, Default)]
struct Pool {
    /// None is empty.
    groups: Vec<Queue>,
    bytes: usize,
    /// The highest number of a displaced entry.
    last_displaced: u64,
}

impl Pool {
    fn find_group(&self, entry: &TraceEntry) -> Option<usize> {
        let is_alike =
            |(_, first): &(u64, TraceEntry)| first.identify_group() == entry.identify_group();
        self.groups.iter().position(|group| group.front().is_some_and(is_alike))
    }

    /// Begins a new group if `group` names none.
    fn push_entry(&mut self, group: Option<usize>, number: u64, entry: TraceEntry) {
        self.bytes += entry.measure_memory();
        match group.and_then(|at| self.groups.get_mut(at)) {
            Some(group) => group.push_back((number, entry)),
            None => self.groups.push(Queue::from([(number, entry)])),
        }
    }

    fn shrink_to(&mut self, bytes_max: usize) {
        let rank = |group: &Queue| (group.len(), group.front().map(|(number, _)| Reverse(*number)));
        while self.bytes > bytes_max
            && let Some(largest) = (0..self.groups.len()).max_by_key(|at| rank(&self.groups[*at]))
            && let Some((number, entry)) = self.groups[largest].pop_front()
        {
            self.bytes -= entry.measure_memory();
            self.last_displaced = self.last_displaced.max(number);
            if self.groups[largest].is_empty() {
                self.groups.swap_remove(largest);
            }
        }
    }
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Trace {
    end: TracePosition,
    /// Has a single group.
    successes: Pool,
    failures: Pool,
    pub traffic: KeyTraffic,
}

impl Trace {
    pub fn new(boot: u64, now: Now) -> Self {
        // A restored node repeats the number of a start, and a machine without a clock repeats its
        // time.
        Self {
            end: TracePosition { run: boot.rotate_right(16) ^ now.wall.0, number: 0 },
            successes: Pool::default(),
            failures: Pool::default(),
            traffic: KeyTraffic::new(now.mono),
        }
    }

    pub fn record_request(&mut self, mut entry: TraceEntry) {
        if entry.facts.is_verified {
            self.traffic.count_request(&entry);
        }
        entry.cut_long_names();
        self.end.number += 1;
        if entry.facts.failure.is_some() {
            let group = self.failures.find_group(&entry);
            self.failures.push_entry(group, self.end.number, entry);
            self.failures.shrink_to(FAILURE_BYTES_MAX);
        } else {
            self.successes.push_entry(Some(0), self.end.number, entry);
            self.successes.shrink_to(SUCCESS_BYTES_MAX);
        }
    }

    pub fn find_requests(&self, filter: &TraceFilter) -> TraceMatches {
        let mut last_displaced = self.failures.last_displaced;
        if !filter.is_failed {
            last_displaced = last_displaced.max(self.successes.last_displaced);
        }
        let (seen, gap) = match filter.after {
            None => (0, None),
            Some(after) if after.run != self.end.run => (0, Some(TraceGap::Restarted)),
            Some(after) if after.number < last_displaced => {
                (after.number, Some(TraceGap::Displaced))
            }
            Some(after) => (after.number, None),
        };
        let all = self.successes.groups.iter().chain(&self.failures.groups).flatten();
        let mut found: Vec<_> =
            all.filter(|(number, entry)| *number > seen && filter.matches(&entry.facts)).collect();
        sort::by_key(&mut found, |(number, _)| *number);
        let entries = found.into_iter().map(|(_, entry)| entry.clone()).collect();
        TraceMatches { entries, end: self.end, gap }
    }
}
