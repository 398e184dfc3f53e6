//! The sentences of an undo's plan and result. They only state facts. Each client formats their
//! times and keys, and adds the advice that names one of its flags or buttons.

use mews_base::{plural::format_count, size::BinarySize};
use serde::{Deserialize, Serialize};

use self::UndoFactKind as Kind;
use super::{ObjectCount, UndoGap, UndoGapKind, UndoRequest, UndoSums, UndoTargetState};

/// One statement about an undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoFact {
    pub kind: UndoFactKind,
    /// Joined without separators, they form one or more sentences.
    pub parts: Vec<UndoFactPart>,
    /// A list below the sentences, such as example keys.
    pub items: Vec<Vec<UndoFactPart>>,
    /// The number of further items that the list leaves out.
    pub unlisted: u64,
}

/// Selects the advice of a client. `remark` needs none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum UndoFactKind {
    Remark,
    Bucket,
    Deleted,
    ShortLived,
    OverwrittenKept,
    ChangedNewest,
    ChangedEarlier,
    TooNew,
    DeletedEarlier,
    AfterPeriod,
    AlreadyRestored,
    PublicAcls,
    Exposed,
    Skipped,
    OverQuota,
    UnmatchedPrefix,
    EarlierGap,
    RecordsPurged,
    MissingNode,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UndoFactPart {
    pub kind: UndoPartKind,
    pub value: String,
}

/// `time` is best shown with its age, `exactTime` to the second, and `node`, an ID, as a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum UndoPartKind {
    Text,
    Key,
    Time,
    ExactTime,
    Node,
}

fn build_part(kind: UndoPartKind, value: impl Into<String>) -> UndoFactPart {
    UndoFactPart { kind, value: value.into() }
}

impl UndoFact {
    fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self { kind, parts: Vec::new(), items: Vec::new(), unlisted: 0 }.add_text(text)
    }

    /// Such as "Deleted later (not restored): 3 objects." `None` for zero.
    fn count(kind: Kind, label: &str, objects: u64) -> Option<Self> {
        (objects > 0).then(|| Self::new(kind, format!("{label}: {}.", count_objects(objects))))
    }

    fn add_part(mut self, kind: UndoPartKind, value: impl Into<String>) -> Self {
        self.parts.push(build_part(kind, value));
        self
    }

    fn add_text(self, text: impl Into<String>) -> Self {
        self.add_part(UndoPartKind::Text, text)
    }

    fn add_time(self, time: &str) -> Self {
        self.add_part(UndoPartKind::Time, time)
    }

    /// Names the time, and never says "the original contents", because an attack may have begun
    /// before the period.
    fn add_return_to_start(self, request: &UndoRequest) -> Self {
        self.add_text(" The contents as of ")
            .add_part(UndoPartKind::ExactTime, &request.since)
            .add_text(" will be restored.")
    }

    /// Lists the first of `total` items.
    fn list_items(self, items: Vec<Vec<UndoFactPart>>, total: u64) -> Self {
        Self { unlisted: total.saturating_sub(items.len() as u64), items, ..self }
    }

    /// A node whose snapshots or trash could not be read.
    pub fn describe_missing_node(id: &str, reason: &str) -> Self {
        Self::new(Kind::MissingNode, "The snapshots or trash of ")
            .add_part(UndoPartKind::Node, id)
            .add_text(format!(
                " are unavailable ({reason}). They may contain additional or newer objects."
            ))
    }

    /// One fact for each kind of gap, with the latest end of that kind.
    pub fn describe_gaps<'a>(gaps: impl IntoIterator<Item = &'a UndoGap>) -> Vec<Self> {
        let mut kinds: Vec<Vec<&UndoGap>> = Vec::new();
        for gap in gaps {
            match kinds.iter_mut().find(|alike| alike[0].kind == gap.kind) {
                Some(alike) => alike.push(gap),
                None => kinds.push(vec![gap]),
            }
        }
        kinds.iter().filter_map(|alike| describe_gap(alike)).collect()
    }
}

fn count_objects(number: u64) -> String {
    format_count(number, "object", "objects")
}

fn format_amount(count: ObjectCount) -> String {
    format!("{} ({})", count_objects(count.objects), BinarySize(count.bytes))
}

fn describe_gap(alike: &[&UndoGap]) -> Option<UndoFact> {
    let longest = alike.iter().max_by_key(|gap| gap.rank_end())?;
    let (kind, opening, event, effect) = match &longest.kind {
        UndoGapKind::NotKept | UndoGapKind::Other(_) => (
            Kind::Remark,
            "The trash of ",
            " does not cover deletions and overwrites before ",
            ". Objects that were deleted or overwritten before then may be missing or be restored \
             with earlier contents, unless another trash or a daily snapshot has them.",
        ),
        UndoGapKind::RowsEvicted => (
            Kind::RecordsPurged,
            "To save space, or after damage or a disk change, ",
            " purged the records of deletions and overwrites in this bucket up to ",
            ". Objects may be missing or be restored with earlier contents without being reported.",
        ),
        UndoGapKind::BlocksEvicted => (
            Kind::Remark,
            "Because of low space, ",
            " purged some of the data deleted up to ",
            ". The plan cannot tell which objects are affected, but the undo will list them.",
        ),
    };
    let mut fact = UndoFact::new(kind, opening);
    for (at, gap) in alike.iter().enumerate() {
        fact = if at > 0 { fact.add_text(", ") } else { fact };
        fact = fact.add_part(UndoPartKind::Node, &gap.node);
    }
    let fact = match &longest.until {
        Some(until) => fact.add_text(event).add_time(until),
        None => fact.add_text(event).add_text("now"),
    };
    Some(fact.add_text(effect))
}

impl UndoSums {
    /// The facts of a plan, without the gaps, the missing nodes, the kept overwrites and the
    /// publication. `mews` prints those at other places, or only once for the plan and the work.
    pub fn describe_plan(&self, request: &UndoRequest) -> Vec<UndoFact> {
        let mut facts = vec![self.name_bucket(request), self.describe_deleted(request)];
        facts.extend(self.describe_short_lived());
        facts.extend(self.describe_overwritten(request));
        facts.extend(self.describe_target(request));
        facts.extend(self.describe_changed(request));
        facts.extend(self.describe_exceptions(request));
        facts.extend(self.describe_quota());
        facts.extend(self.describe_limits(request));
        facts.extend(self.describe_unmatched_prefix(request));
        facts.extend(self.describe_earlier_gap());
        facts
    }

    fn name_bucket(&self, request: &UndoRequest) -> UndoFact {
        // Without `to`, the target has the name of the source.
        let of_target = request.to.is_none().then_some(&self.target.name);
        let name = self.bucket_name.as_ref().or(of_target).unwrap_or(&self.bucket_id);
        UndoFact::new(Kind::Bucket, format!("Bucket: {name}"))
    }

    fn describe_deleted(&self, request: &UndoRequest) -> UndoFact {
        let opening = match self.deleted.objects {
            0 => "Deleted".to_owned(),
            1 => format!("{} was deleted", format_amount(self.deleted)),
            _ => format!("{} were deleted", format_amount(self.deleted)),
        };
        let fact = UndoFact::new(Kind::Deleted, opening);
        let fact = match &request.until {
            Some(until) => fact
                .add_text(" between ")
                .add_time(&request.since)
                .add_text(" and ")
                .add_time(until),
            None => fact.add_text(" since ").add_time(&request.since),
        };
        match (self.deleted.objects, &request.prefix, &self.details.deleted_key) {
            (0, Some(prefix), _) => fact
                .add_text(" with the prefix ")
                .add_part(UndoPartKind::Key, prefix)
                .add_text(": nothing to restore."),
            (0, None, _) => fact.add_text(": nothing to restore."),
            (1, _, Some(key)) => fact
                .add_text(" and will be restored: ")
                .add_part(UndoPartKind::Key, key)
                .add_text("."),
            _ => fact.add_text(" and will be restored."),
        }
    }

    /// Objects that were created in the period are often temporary files, locks or withdrawn
    /// uploads.
    fn describe_short_lived(&self) -> Option<UndoFact> {
        let examples = &self.details.short_lived;
        let is_named = self.deleted.objects == 1 && !examples.iter().any(|it| it.is_public);
        if self.short_lived.objects == 0 || is_named {
            return None;
        }
        let objects = format_count(self.short_lived.objects, "object was", "objects were");
        let text =
            format!("{objects} also created in this period and may have been deleted on purpose:");
        let items = examples.iter().map(|object| {
            let mut item = vec![build_part(UndoPartKind::Key, &object.key)];
            if object.is_public {
                item.push(build_part(UndoPartKind::Text, " (becomes public again)"));
            }
            item
        });
        let fact = UndoFact::new(Kind::ShortLived, text);
        Some(fact.list_items(items.collect(), self.short_lived.objects))
    }

    fn describe_overwritten(&self, request: &UndoRequest) -> Option<UndoFact> {
        if self.overwritten.objects == 0 {
            return None;
        }
        let also = if request.as_deleted { " or recreated after a deletion" } else { "" };
        let amount = format_amount(self.overwritten);
        let kind = if request.overwrite { Kind::Remark } else { Kind::OverwrittenKept };
        let fact = UndoFact::new(kind, format!("Overwritten in this period{also}: {amount}."));
        Some(match (request.overwrite, request.as_deleted) {
            (false, _) => fact,
            // With `as_deleted`, each object returns to a different time, so none is named.
            (true, true) => fact.add_text(" The earlier contents will be restored."),
            (true, false) => fact.add_return_to_start(request),
        })
    }

    fn describe_target(&self, request: &UndoRequest) -> Option<UndoFact> {
        let name = &self.target.name;
        let has_objects = self.count_planned(request) > 0;
        let text = if has_objects && self.target.state == UndoTargetState::Existing {
            format!(
                "The objects will be restored into the bucket {name}. No existing objects will be \
                 replaced."
            )
        } else if (has_objects && self.target.id.is_none()) || self.revives_bucket(request) {
            format!("The bucket {name} will be created as a private bucket with no permissions.")
        } else {
            return None;
        };
        Some(UndoFact::new(Kind::Remark, text))
    }

    /// The objects that have two contents to choose from.
    pub fn describe_changed(&self, request: &UndoRequest) -> Option<UndoFact> {
        let label = "Modified in this period and then deleted";
        let total = self.changed.saturating_add(self.outdated);
        let fact = if self.changed > 0 {
            UndoFact::count(Kind::ChangedNewest, label, total)?
                .add_text(" The newest contents will be restored.")
        } else {
            UndoFact::count(Kind::ChangedEarlier, label, total)?.add_return_to_start(request)
        };
        let keys = self.details.changed_keys.iter();
        let items = keys.map(|key| vec![build_part(UndoPartKind::Key, key)]);
        Some(fact.list_items(items.collect(), total))
    }

    /// The objects that do not come back.
    fn describe_exceptions(&self, request: &UndoRequest) -> impl Iterator<Item = UndoFact> {
        let count = UndoFact::count;
        // New objects and later edits are normal. They matter only if they may hide an overwrite.
        let is_trash_complete = self.has_trash && self.gaps.is_empty();
        let written = if is_trash_complete && !request.overwrite { 0 } else { self.written };
        let overwritten_later = if request.overwrite { self.overwritten_later } else { 0 };
        let fate_of_written = if self.has_trash {
            " New objects are left unchanged."
        } else {
            " New objects are left unchanged. If they replaced objects that were less than a day \
             old, those cannot be restored."
        };
        let restored_label = "Returned to older contents since then (left unchanged)";
        let add_last_deletion = |fact: UndoFact| match &self.last_earlier_deletion {
            Some(time) => {
                fact.add_text(" The last such deletion was at ").add_time(time).add_text(".")
            }
            None => fact,
        };
        let reasons = self.public_settings.iter().map(|setting| format!("Reason: {setting}."));
        let reasons = reasons.map(|text| vec![build_part(UndoPartKind::Text, text)]).collect();
        [
            count(Kind::TooNew, "Not found in the trash or any snapshot", self.too_new),
            count(Kind::Remark, "Created since then", written)
                .map(|fact| fact.add_text(fate_of_written)),
            count(Kind::DeletedEarlier, "Deleted earlier (not restored)", self.deleted_earlier)
                .map(add_last_deletion),
            count(Kind::AfterPeriod, "Deleted later (not restored)", self.deleted_later),
            count(Kind::AfterPeriod, "Overwritten later (not restored)", overwritten_later),
            count(Kind::AlreadyRestored, restored_label, self.already_restored),
            count(Kind::Remark, "Expired by a lifecycle rule (not restored)", self.expired)
                .map(|fact| fact.add_text(" If the rule is a mistake, remove it first.")),
            count(Kind::PublicAcls, "To be restored without the public ACL", self.public_acls),
            count(Kind::Exposed, "Would be exposed to new readers", self.exposed)
                .map(|fact| UndoFact { items: reasons, ..fact }),
        ]
        .into_iter()
        .flatten()
    }

    /// The objects that a quota leaves out or will reject.
    pub fn describe_quota(&self) -> Vec<UndoFact> {
        let mut facts = Vec::new();
        if self.skipped.objects > 0 {
            let amount = format_amount(self.skipped);
            let text = format!(
                "A quota is too small to restore everything, so the undo skips {amount} created in \
                 this period."
            );
            facts.push(UndoFact::new(Kind::Skipped, text));
        }
        let room = self.quota_room.unwrap_or_default();
        let find_excess = |growth: u64, room: Option<u64>| {
            room.filter(|room| *room < growth).map(|room| growth - room)
        };
        let objects = find_excess(self.growth.objects, room.objects).map(count_objects);
        let bytes = find_excess(self.growth.bytes, room.bytes).map(|it| BinarySize(it).to_string());
        let lacking = objects.into_iter().chain(bytes).collect::<Vec<_>>().join(" and ");
        if !lacking.is_empty() {
            let text =
                format!("A quota is too small by {lacking}, so some objects will be rejected.");
            facts.push(UndoFact::new(Kind::OverQuota, text));
        }
        facts
    }

    fn describe_limits(&self, request: &UndoRequest) -> Vec<UndoFact> {
        let remark = |text: &str| UndoFact::new(Kind::Remark, text);
        let mut facts = Vec::new();
        if !self.has_trash && self.count_planned(request) > 0 {
            facts.push(remark(
                "Objects modified after their last daily snapshot may be restored with their \
                 earlier contents.",
            ));
        }
        if self.is_shortened {
            facts.push(remark(
                "A nearly full disk has shortened the undo period, so the data of some objects may \
                 have been purged.",
            ));
        }
        // The times have one format, so their texts sort like them.
        if let Some(oldest) = self.oldest_snapshot.as_ref().filter(|it| **it > request.since)
            && !self.is_in_trash_before(oldest)
        {
            let fact = remark("The oldest snapshot is from ").add_time(oldest);
            facts.push(fact.add_text(". Earlier deletions cannot be undone."));
        }
        if self.has_versions {
            facts.push(remark("Only the current version of each object will be restored."));
        }
        facts
    }

    /// Whether the trash reaches further back than this time.
    fn is_in_trash_before(&self, time: &str) -> bool {
        let mut beginnings = self.gaps.iter().filter(|gap| gap.kind == UndoGapKind::NotKept);
        self.has_trash && beginnings.all(|gap| gap.until.as_deref().is_some_and(|end| end < time))
    }

    fn describe_unmatched_prefix(&self, request: &UndoRequest) -> Option<UndoFact> {
        let changed = [self.deleted.objects, self.overwritten.objects, self.written];
        let left_out = [self.omitted_objects, self.skipped.objects, self.expired];
        let at_other_times = [self.deleted_earlier, self.deleted_later, self.overwritten_later];
        let has_match = [changed, left_out, at_other_times].as_flattened().iter().any(|it| *it > 0)
            || self.already_restored > 0
            || self.kept_overwrites.count_objects() > 0;
        let text = "No deleted or overwritten object has this prefix.";
        (request.prefix.is_some() && !has_match).then(|| UndoFact::new(Kind::UnmatchedPrefix, text))
    }

    /// A gap before the period costs the undo nothing, but it can hide overwrites.
    fn describe_earlier_gap(&self) -> Option<UndoFact> {
        let fact = UndoFact::new(Kind::EarlierGap, "The trash has a gap up to ");
        let fact = fact.add_time(self.earlier_gap_until.as_deref()?);
        Some(fact.add_text(", so this plan may miss earlier overwrites."))
    }

    pub(super) fn describe_uncovered_gap(&self) -> Option<UndoFact> {
        let text = "No running node has a complete trash for this period. Objects may be missing or \
                    be restored with earlier contents without being reported.";
        self.has_uncovered_gap.then(|| UndoFact::new(Kind::RecordsPurged, text))
    }

    /// By this time, operators can tell their own new website from the work of a thief.
    pub fn describe_publication(&self) -> Option<UndoFact> {
        let time = self.public_since.as_deref().filter(|_| self.exposed > 0)?;
        let opening = "The bucket became public with its current settings at ";
        Some(UndoFact::new(Kind::Remark, opening).add_time(time).add_text("."))
    }

    /// The total of the overwrites that a plan, or else the work, leaves in place. It has no full
    /// stop.
    pub fn describe_kept_overwrites(&self, is_plan: bool) -> String {
        let objects = match (self.kept_overwrites.count_objects(), is_plan) {
            (0, true) => "No object will keep".to_owned(),
            (total, true) => format_count(total, "object will keep", "objects will keep"),
            (total, false) => format_count(total, "object still has", "objects still have"),
        };
        format!("{objects} contents that replaced earlier ones")
    }
}
