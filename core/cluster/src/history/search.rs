//! Finds the newest matching entries, in bounded memory. The host feeds the lines.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mews_base::{id::BucketId, time::Timestamp};

use super::{
    ActorKind, CONFIG_ACTOR, CONFIG_ACTOR_NAMES, EntryKind, GAP_OPERATION, Section, push_escaped,
};

/// The lines of one result. Also as JSON with escapes, they fit into a message between nodes.
const RESULT_BYTES_MAX: usize = 512 << 10;

/// How entries are joined, so that one stands for many: see [`is_groupable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// For a person who reads the history. A full result drops its oldest groups.
    Overview,
    /// For the menu of an undo. A full result drops its smallest groups, so that days of routine
    /// deletions hide no accident.
    Bursts,
}

impl Grouping {
    /// The longest pause within a group.
    pub fn pause_max(self) -> Duration {
        match self {
            Self::Overview => Duration::from_mins(5),
            Self::Bursts => Duration::from_mins(1),
        }
    }
}

/// The Admin call whose pages form groups, as deletions do.
const UNDO_OPERATION: &str = "UndoDeletions";

/// Its name in both the S3 API and the Admin API.
const BUCKET_DELETION: &str = "DeleteBucket";

/// Whether an entry joins the others of its kind, bucket and actor in a group.
pub fn is_groupable(kind: &str, operation: &str, has_failed: bool) -> bool {
    let is_repeated = kind == EntryKind::Deletion.name() || operation == UNDO_OPERATION;
    is_repeated && !has_failed && operation != GAP_OPERATION
}

/// An entry must meet all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub kind: Option<EntryKind>,
    /// The name at the time of the entry.
    pub bucket: Option<String>,
    /// An alternative to `bucket`, which finds entries under other aliases.
    pub bucket_id: Option<BucketId>,
    pub key: Option<String>,
    pub prefix: Option<String>,
    /// An ID or a name.
    pub actor: Option<String>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// At the time `until`, only entries with a lesser [`Entry::number`] match.
    pub before_number: Option<u64>,
    pub limit: usize,
    pub grouping: Option<Grouping>,
}

/// A decoded entry. Unknown texts are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<T = String> {
    pub section: Section,
    pub at: Timestamp,
    /// Orders the entries of one time. It only falls when files rotate, so a page may repeat
    /// entries, but skips none.
    pub number: u64,
    pub request: T,
    pub bucket_id: Option<BucketId>,
    pub operation: T,
    pub actor_id: T,
    pub actor_name: T,
    pub client: T,
    pub bucket: T,
    pub key: T,
    pub failure: T,
    pub detail: T,
    /// The number of entries in its group, of which it is the last.
    pub count: u64,
    /// The time of the first of them.
    pub first_at: Timestamp,
}

impl Entry<&str> {
    /// `actor` is an ID or a name.
    fn is_by(&self, actor: &str) -> bool {
        actor == self.actor_id
            || actor == self.actor_name
            || (self.actor_id == CONFIG_ACTOR && CONFIG_ACTOR_NAMES.contains(&actor))
    }
}

fn parse_line<'a, T>(
    section: Section,
    number: u64,
    line: &'a str,
    decode: fn(&'a str) -> T,
) -> Option<Entry<T>> {
    let mut fields = line.split('\t');
    let at = Timestamp(fields.next()?.parse().ok()?);
    let entry = Entry {
        section,
        at,
        count: 1,
        first_at: at,
        number,
        request: decode(fields.next()?),
        bucket_id: BucketId::from_hex(fields.next()?),
        operation: decode(fields.next()?),
        actor_id: decode(fields.next()?),
        actor_name: decode(fields.next()?),
        client: decode(fields.next()?),
        bucket: decode(fields.next()?),
        key: decode(fields.next()?),
        failure: decode(fields.next()?),
        detail: decode(fields.next()?),
    };
    fields.next().map(|_| entry)
}

fn unescape_field(field: &str) -> String {
    let parts = field.split(r"\\").map(|part| part.replace(r"\t", "\t").replace(r"\n", "\n"));
    parts.collect::<Vec<_>>().join(r"\")
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchResult {
    /// Oldest first.
    pub entries: Vec<Entry>,
    /// Whether older entries match, too.
    pub has_more: bool,
    /// The time of the oldest entry of each section that may have dropped matching entries.
    pub beginnings: BTreeMap<Section, Timestamp>,
    pub damaged_lines: u64,
    /// With [`Grouping::Bursts`]: all expiries of current versions, as one group. They are not
    /// among the entries.
    pub expiries: Option<Box<Entry>>,
}

/// The time and the number of an entry.
type Place = (Timestamp, u64);

/// The section, the bucket and the ID of the actor.
type GroupKey = (Section, Option<BucketId>, String);

/// A matching line, or the last one of a group.
struct Match {
    section: Section,
    line: String,
    count: u64,
    first_at: Timestamp,
    group: Option<GroupKey>,
}

pub struct Search {
    /// Its texts are escaped, so that lines need no decoding.
    filter: Filter,
    found: BTreeMap<Place, Match>,
    /// The latest group of each key, while it is in `found`.
    groups: BTreeMap<GroupKey, Place>,
    /// The counts and places of the bursts in `found` that can grow no more.
    ended_bursts: BTreeSet<(u64, Place)>,
    found_bytes: usize,
    /// The newest match that found no room.
    omitted: Option<Place>,
    /// The latest number in each section. Each has its own range, so that new entries renumber no
    /// others.
    numbers: BTreeMap<Section, u64>,
    result: SearchResult,
}

impl Search {
    pub fn new(mut filter: Filter) -> Self {
        let Filter { bucket, key, prefix, actor, .. } = &mut filter;
        for text in [bucket, key, prefix, actor].into_iter().flatten() {
            let plain = std::mem::take(text);
            push_escaped(text, &plain);
        }
        Self {
            filter,
            found: BTreeMap::new(),
            groups: BTreeMap::new(),
            ended_bursts: BTreeSet::new(),
            found_bytes: 0,
            omitted: None,
            numbers: BTreeMap::new(),
            result: SearchResult::default(),
        }
    }

    pub fn needs_section(&self, section: Section) -> bool {
        if self.filter.grouping == Some(Grouping::Bursts) {
            return section.kind == EntryKind::Deletion;
        }
        self.filter.kind.is_none_or(|kind| {
            kind == section.kind || (kind, section.kind) == (EntryKind::Deletion, EntryKind::Change)
        })
    }

    /// A search for deletions also finds those of buckets, which are recorded as changes.
    fn matches_kind(&self, entry: &Entry<&str>) -> bool {
        self.filter.grouping == Some(Grouping::Bursts)
            || self.filter.kind.is_none_or(|kind| kind == entry.section.kind)
            || entry.operation == BUCKET_DELETION
    }

    /// Takes the lines of each needed section, oldest first. `is_rotated`: the section has filled a
    /// file.
    pub fn add_line(&mut self, section: Section, is_rotated: bool, line: &[u8]) {
        let line = std::str::from_utf8(line).unwrap_or_default();
        let find_range =
            || (Section::list_all().take_while(|it| *it != section).count() as u64) << 24;
        let number = self.numbers.entry(section).or_insert_with(find_range);
        *number += 1;
        let Some(entry) = parse_line(section, *number, line, |field| field) else {
            self.result.damaged_lines += 1;
            return;
        };
        if is_rotated {
            self.result.beginnings.entry(section).or_insert(entry.at);
        }
        let place = (entry.at, entry.number);
        if Some(place) < self.omitted || !self.matches_entry(&entry) {
            return;
        }
        if self.filter.grouping == Some(Grouping::Bursts) && section.actor == ActorKind::Lifecycle {
            return self.count_expiry(&entry, line);
        }
        let mut found =
            Match { section, line: line.to_owned(), count: 1, first_at: entry.at, group: None };
        let has_failed = !entry.failure.is_empty();
        if self.filter.grouping.is_some()
            && is_groupable(section.kind.name(), entry.operation, has_failed)
        {
            found.group = Some((section, entry.bucket_id, entry.actor_id.to_owned()));
        }
        let (place, found) = self.join_group(place, found);
        let ended = match &found.group {
            Some(group) => self.groups.insert(group.clone(), place).filter(|last| *last != place),
            None => Some(place),
        };
        self.found_bytes += found.line.len();
        self.found.insert(place, found);
        if self.filter.grouping == Some(Grouping::Bursts)
            && let Some(place) = ended
            && let Some(burst) = self.found.get(&place)
        {
            self.ended_bursts.insert((burst.count, place));
        }
        while (self.found.len() > self.filter.limit || self.found_bytes > RESULT_BYTES_MAX)
            && let Some(evicted) = self.evict_match()
        {
            self.found_bytes -= evicted.line.len();
        }
    }

    /// The work of a lifecycle rule is seldom an accident, so it must displace no burst.
    fn count_expiry(&mut self, entry: &Entry<&str>, line: &str) {
        // Only the removal of an older version or a marker has a detail, and no undo brings those
        // back.
        if !entry.detail.is_empty() {
            return;
        }
        match &mut self.result.expiries {
            Some(group) => {
                group.count += 1;
                group.first_at = group.first_at.min(entry.at);
                group.at = group.at.max(entry.at);
            }
            None => {
                let first = parse_line(entry.section, entry.number, line, unescape_field);
                self.result.expiries = first.map(Box::new);
            }
        }
    }

    /// Removes the smallest burst that has ended, or else the oldest match.
    fn evict_match(&mut self) -> Option<Match> {
        if let Some((_, place)) = self.ended_bursts.pop_first() {
            return self.found.remove(&place);
        }
        let (place, evicted) = self.found.pop_first()?;
        self.omitted = Some(place);
        if let Some(group) = &evicted.group
            && self.groups.get(group) == Some(&place)
        {
            self.groups.remove(group);
        }
        Some(evicted)
    }

    /// Takes the group that a new match continues out of `found`, and returns both as one.
    fn join_group(&mut self, place: Place, new: Match) -> (Place, Match) {
        let last = new.group.as_ref().and_then(|group| self.groups.get(group));
        let Some(&last_place) = last else { return (place, new) };
        // Concurrent requests write their entries slightly out of order.
        let pause = Duration::from_millis(place.0.0.abs_diff(last_place.0.0));
        if self.filter.grouping.is_none_or(|grouping| pause > grouping.pause_max()) {
            return (place, new);
        }
        let Some(last) = self.found.remove(&last_place) else { return (place, new) };
        self.found_bytes -= last.line.len();
        let count = last.count + 1;
        let first_at = last.first_at.min(new.first_at);
        let newest = if place > last_place { new } else { last };
        (place.max(last_place), Match { count, first_at, ..newest })
    }

    fn matches_entry(&self, entry: &Entry<&str>) -> bool {
        let Filter { bucket, bucket_id, key, prefix, actor, since, until, .. } = &self.filter;
        let has_id = bucket_id.is_some() && *bucket_id == entry.bucket_id;
        let before = self.filter.before_number.unwrap_or(u64::MAX);
        let is_wanted = until.is_none_or(|until| (entry.at, entry.number) < (until, before))
            && bucket.as_ref().is_none_or(|name| has_id || name == entry.bucket)
            && self.matches_kind(entry)
            && key.as_ref().is_none_or(|key| key == entry.key)
            && prefix.as_ref().is_none_or(|prefix| entry.key.starts_with(prefix))
            && actor.as_deref().is_none_or(|it| entry.is_by(it));
        // A gap may hide any earlier entry.
        Some(entry.at) >= *since && (is_wanted || entry.operation == GAP_OPERATION)
    }

    pub fn finish(mut self) -> SearchResult {
        // A burst may continue one that was dropped just before `since`.
        let reach = match self.filter.grouping {
            Some(Grouping::Bursts) => Grouping::Bursts.pause_max(),
            Some(Grouping::Overview) | None => Duration::ZERO,
        };
        self.result.beginnings.retain(|_, at| Some(at.after(reach)) >= self.filter.since);
        let decode = |((_, number), found): (Place, Match)| {
            let entry = parse_line(found.section, number, &found.line, unescape_field)?;
            Some(Entry { count: found.count, first_at: found.first_at, ..entry })
        };
        let entries = self.found.into_iter().filter_map(decode).collect();
        SearchResult { entries, has_more: self.omitted.is_some(), ..self.result }
    }
}
