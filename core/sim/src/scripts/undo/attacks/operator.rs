//! The operator after an attack, who opens objects and follows the lines of the plans.
//!
//! The operator knows ciphertext on sight, and knows which files are missing. Each `since` comes
//! from the menu or from a line, except for the `--since 0s` that the menu names.

use std::collections::{BTreeMap, BTreeSet};

use mews_core::{
    admin_api::{
        api::{
            EarlierDeletions, KeptOverwrites, ListHistoryResponse, OverwriteHour, UndoPage,
            UndoRequest, UndoTarget, UndoTargetState, read_answer,
        },
        call::Call,
    },
    date,
    time::Timestamp,
};
use serde_json::{Value, json};

use super::{
    AttackStory, FOLDER,
    changes::{Author, Change},
    verdict::{Contents, find_hour},
};
use crate::{
    client::{BUCKET, ClientRequest},
    planted::{UNDO_HAS_A_START, UNDO_HAS_NO_GAP, UNDO_RECOVERS_FROM_ATTACKS, UNDO_RETURNS},
    scripts::{
        SECOND,
        undo::{
            gaps::GapCause,
            meanwhile::Meanwhile,
            operator::{Report, parse_time},
            requests::{describe_response, with_headers},
            story::BucketState,
        },
    },
    sim::access_key,
};

/// Two attacks need two commands each, and each file that is younger than their times needs one.
const COMMANDS_MAX: usize = 12;

/// The output of a dry run.
struct Plan {
    /// Without the bucket and `dry_run`.
    command: UndoRequest,
    pages: Vec<UndoPage>,
    target: UndoTarget,
    kept: KeptOverwrites,
    has_gap: bool,
}

impl Plan {
    /// The command that this line prints.
    fn build_command(&self, line: &OverwriteHour) -> UndoRequest {
        let shown = UndoRequest { bucket: Some(BUCKET.to_owned()), ..self.command.clone() };
        UndoRequest { bucket: None, dry_run: false, ..line.build_undo(&shown, &self.target) }
    }
}

/// An object that the operator has opened.
struct OpenedObject {
    bytes: Vec<u8>,
    /// The undo whose target has the object.
    command: UndoRequest,
}

/// A printed command, and the damaged object for which the operator has chosen it.
struct Remedy {
    command: UndoRequest,
    since: Timestamp,
    key: usize,
}

struct Operator<'s, 'a> {
    attacks: &'s mut AttackStory<'a>,
    /// By the index of the key. Of the copies in several buckets, the operator keeps a sound one.
    objects: BTreeMap<usize, OpenedObject>,
    /// Of all commands that the operator has run.
    earliest_since: Timestamp,
    has_seen_gap: bool,
}

impl AttackStory<'_> {
    pub(super) fn recover_objects(&mut self) -> Result<(), String> {
        self.story.wait_awake(10 * SECOND)?;
        let attacked_at = self.attacked_at.take().ok_or("there was no attack")?;
        let began_at = self.read_clock();
        let mut operator = Operator {
            attacks: self,
            objects: BTreeMap::new(),
            earliest_since: began_at,
            has_seen_gap: false,
        };
        let plan = operator.make_first_plan()?;
        operator.follow_lines(plan)?;
        let Operator { objects, earliest_since, has_seen_gap, .. } = operator;
        if has_seen_gap {
            return Ok(());
        }
        let contents = objects.into_iter().map(|(key, object)| (key, object.bytes)).collect();
        self.judge_recovery(&contents, attacked_at.min(earliest_since)..began_at)
            .map_err(|error| format!("{UNDO_RECOVERS_FROM_ATTACKS}: {error}"))
    }

    /// The names of the missing files that the owner has not deleted.
    fn list_missed_files(&self) -> BTreeSet<String> {
        let is_missed = |last: &Change| last.bytes.is_none() && last.author == Author::Attacker;
        let keys = self.story.ledger.iter().zip(&self.changes);
        let missed = keys.filter(|(_, changes)| changes.last().is_some_and(is_missed));
        missed.map(|(record, _)| record.name.clone()).collect()
    }
}

impl Operator<'_, '_> {
    /// Undoes a deletion from the menu, or only asks for overwrites. Returns a plan without work.
    fn make_first_plan(&mut self) -> Result<Plan, String> {
        let missed = self.attacks.list_missed_files();
        let now = self.attacks.read_clock();
        let story = &mut self.attacks.story;
        // After a flood, the prefix leaves out its keys, whose overwrites the ledger could not
        // explain.
        let has_prefix = story.gap_causes.contains(&GapCause::Flood) || story.stress.rng.one_in(3);
        let prefix = if has_prefix { Some(FOLDER.to_owned()) } else { None };
        let request = json!({ "bucket": BUCKET, "bursts": true });
        let answer = story.call_admin(Call::ListHistory, "", &request)?;
        let ListHistoryResponse { mut bursts, .. } =
            read_answer(&answer).map_err(|error| error.to_string())?;
        if bursts.is_empty() && !missed.is_empty() {
            return Err(format!("{UNDO_HAS_A_START}: it lacks the deletions: {answer}"));
        }
        if missed.is_empty() && (bursts.is_empty() || story.stress.rng.one_in(3)) {
            let since = date::to_iso8601(now);
            return self.inspect_outcome(&UndoRequest { since, prefix, ..UndoRequest::default() });
        }
        let burst = bursts.swap_remove(story.stress.rng.index(bursts.len()));
        let command = UndoRequest {
            since: burst.since,
            until: Some(burst.until),
            prefix,
            as_deleted: true,
            ..UndoRequest::default()
        };
        let Plan { mut command, pages, .. } = self.widen_period(command, &missed)?;
        if pages.iter().any(|page| page.changed > 0) && self.attacks.story.stress.rng.one_in(2) {
            // The answer `original`.
            command.as_deleted = false;
        }
        self.run_undo(&command)
    }

    /// Answers `later` and `earlier` until the plan has all missed files.
    fn widen_period(
        &mut self,
        mut command: UndoRequest,
        missed: &BTreeSet<String>,
    ) -> Result<Plan, String> {
        loop {
            let plan = self.read_plan(&command)?;
            let returning = plan.pages.iter().flat_map(|page| &page.returning);
            if returning.filter(|object| missed.contains(&object.key)).count() == missed.len() {
                return Ok(plan);
            }
            if command.until.take().is_some() {
                continue;
            }
            let mut earlier = EarlierDeletions::default();
            plan.pages.iter().for_each(|page| earlier.add_spans(&page.earlier_spans));
            match earlier.find_earlier_start(&command.since, false) {
                Some(since) if since < command.since => command.since = since,
                Some(_) | None => return Ok(plan),
            }
        }
    }

    /// Runs printed commands until no object is damaged, or until no line helps.
    fn follow_lines(&mut self, mut plan: Plan) -> Result<(), String> {
        let story = &mut self.attacks.story;
        // A later time may bring the ciphertext of objects back that were deleted. Some operators
        // use one once, and the next plan must lead them out of it.
        let mut is_careless = story.bucket != BucketState::Deleted && story.stress.rng.one_in(2);
        let mut last_since = None;
        let mut used_hours = BTreeSet::new();
        for _ in 0..COMMANDS_MAX {
            let remedy = match self.choose_line(&plan, &used_hours)? {
                Some(remedy) => Some(remedy),
                None => self.find_earliest_damage()?,
            };
            let Some(Remedy { command, since, key }) = remedy else { break };
            used_hours.insert(find_hour(since));
            let is_earlier = last_since.is_none_or(|last| since < last);
            if is_earlier || is_careless {
                is_careless &= is_earlier;
                last_since = Some(since);
                plan = self.run_undo(&UndoRequest { prefix: plan.command.prefix, ..command })?;
                continue;
            }
            self.recover_object(key)?;
            if self.is_damaged(key) {
                break;
            }
            plan = self.inspect_outcome(&plan.command)?;
        }
        Ok(())
    }

    /// The earliest line whose object is damaged. The operator uses each hour once, because a log
    /// gives its hour a slightly earlier time after each undo.
    fn choose_line(
        &self,
        plan: &Plan,
        used_hours: &BTreeSet<u64>,
    ) -> Result<Option<Remedy>, String> {
        for line in plan.kept.list_hours() {
            let since = parse_time(&line.first)?;
            let mut records = self.attacks.story.ledger.iter();
            if let Some(key) = records.position(|record| record.name == line.key)
                && self.is_damaged(key)
                && !used_hours.contains(&find_hour(since))
            {
                return Ok(Some(Remedy { command: plan.build_command(line), since, key }));
            }
        }
        Ok(None)
    }

    /// Asks for the line of each damaged object, and returns the earliest. The plan alone does not
    /// suffice: its line names one object, which may be sound although others of its hour are not.
    fn find_earliest_damage(&mut self) -> Result<Option<Remedy>, String> {
        let mut remedies = Vec::new();
        for key in self.attacks.list_keys(FOLDER) {
            remedies.extend(self.ask_for_remedy(key)?);
        }
        Ok(remedies.into_iter().min_by_key(|remedy| remedy.since))
    }

    /// The line of a dry run with the key as its prefix. `None` for a sound object.
    fn ask_for_remedy(&mut self, key: usize) -> Result<Option<Remedy>, String> {
        if !self.is_damaged(key) {
            return Ok(None);
        }
        let prefix = Some(self.attacks.story.ledger[key].name.clone());
        let command = UndoRequest { prefix, ..self.objects[&key].command.clone() };
        let plan = self.inspect_outcome(&command)?;
        let Some(line) = plan.kept.list_hours().pop() else { return Ok(None) };
        Ok(Some(Remedy { command: plan.build_command(line), since: parse_time(&line.first)?, key }))
    }

    /// Undoes the overwrites of one key, from the last to the first.
    fn recover_object(&mut self, key: usize) -> Result<(), String> {
        let mut last_since = Timestamp(u64::MAX);
        while let Some(remedy) = self.ask_for_remedy(key)?
            && remedy.since < last_since
        {
            last_since = remedy.since;
            self.run_undo(&remedy.command)?;
        }
        Ok(())
    }

    fn is_damaged(&self, key: usize) -> bool {
        self.objects.get(&key).is_some_and(|it| self.attacks.is_ciphertext(key, &it.bytes))
    }

    /// Judges the counts of the plan and of the work by the objects that the work leaves. Returns
    /// the plan of a repetition.
    fn run_undo(&mut self, command: &UndoRequest) -> Result<Plan, String> {
        let plan = self.read_plan(command)?;
        self.earliest_since = self.earliest_since.min(parse_time(&command.since)?);
        let sent = self.attacks.read_clock();
        let story = &mut self.attacks.story;
        let mut meanwhile = if story.stress.rng.one_in(6) {
            Meanwhile::with_interruption(story)
        } else {
            Meanwhile::calm(story)
        };
        let report = story.repeat_command(&mut meanwhile, command)?;
        meanwhile.finish(story)?;
        if !report.omitted.is_empty() && !report.admits_lost_rows() {
            return Err(format!("{UNDO_RETURNS}: nothing excuses {:?}", report.omitted));
        }
        story.wait_awake(5 * SECOND)?;
        let kept_by_work = std::mem::take(&mut story.kept_by_work);
        if plan.target.state != UndoTargetState::Same {
            self.grant_bucket(&plan.target.name)?;
        }
        let contents = self.open_objects(&plan)?;
        self.judge_count(&plan, &plan.kept, &contents)?;
        if plan.target.state == UndoTargetState::Same {
            self.record_restored(&contents, sent);
        }
        self.judge_count(&plan, &kept_by_work, &contents)
            .map_err(|error| format!("{error}, after the work"))?;
        let repeated = self.read_plan(command)?;
        self.judge_count(&repeated, &repeated.kept, &contents)
            .map_err(|error| format!("{error}, in a repetition"))?;
        Ok(repeated)
    }

    /// Makes the plan of a command that has no work to do, and judges its count.
    fn inspect_outcome(&mut self, command: &UndoRequest) -> Result<Plan, String> {
        let plan = self.read_plan(command)?;
        let contents = self.open_objects(&plan)?;
        self.judge_count(&plan, &plan.kept, &contents)?;
        Ok(plan)
    }

    fn judge_count(
        &self,
        plan: &Plan,
        kept: &KeptOverwrites,
        contents: &Contents,
    ) -> Result<(), String> {
        if plan.has_gap {
            return Ok(());
        }
        let verdict = self.attacks.judge_lines(kept, contents);
        verdict.map_err(|error| format!("{error}; the command is {:?}", plan.command))
    }

    fn read_plan(&mut self, command: &UndoRequest) -> Result<Plan, String> {
        let story = &mut self.attacks.story;
        let pages = story.read_plan(command)?;
        let mut kept = KeptOverwrites::default();
        let mut report = Report::default();
        for page in &pages {
            kept.add_page(page);
            report.add_page(page);
        }
        let lines = kept.list_hours();
        story.stress.add_trace_line(&format!("the plan of {command:?} has the lines {lines:?}"));
        report.check_gaps(&story.gap_causes, story.stress.cluster.world.true_time())?;
        let earlier_gap = pages.iter().find_map(|page| page.earlier_gap_until.as_ref());
        if let Some(until) = earlier_gap
            && !story.gap_causes.contains(&GapCause::Flood)
        {
            return Err(format!("{UNDO_HAS_NO_GAP}: it ends at {until}, before the period"));
        }
        let has_gap = report.admits_lost_rows() || earlier_gap.is_some();
        self.has_seen_gap |= has_gap;
        let target = pages.last().ok_or("a plan has no page")?.target.clone();
        Ok(Plan { command: command.clone(), pages, target, kept, has_gap })
    }

    /// Lets the operator read a bucket that an undo has created, which has no permissions.
    fn grant_bucket(&mut self, name: &str) -> Result<(), String> {
        let story = &mut self.attacks.story;
        let query = format!("globalAlias={name}");
        let grant = json!({
            "bucketId": story.call_admin(Call::GetBucketInfo, &query, &Value::Null)?["id"],
            "accessKeyId": access_key().id,
            "permissions": { "read": true },
        });
        story.call_admin(Call::AllowBucketKey, "", &grant)?;
        story.wait_awake(SECOND)
    }

    /// Reads the objects under the prefix of a plan from its target.
    fn open_objects(&mut self, plan: &Plan) -> Result<Contents, String> {
        let is_source = plan.target.state == UndoTargetState::Same;
        let mut contents = Contents::new();
        for key in self.attacks.list_keys(plan.command.prefix.as_deref().unwrap_or_default()) {
            let Some(bytes) = self.read_bytes(&plan.target.name, key)? else { continue };
            contents.insert(key, bytes.clone());
            if is_source || !self.objects.contains_key(&key) || self.is_damaged(key) {
                self.objects.insert(key, OpenedObject { bytes, command: plan.command.clone() });
            }
        }
        Ok(contents)
    }

    fn read_bytes(&mut self, bucket: &str, key: usize) -> Result<Option<Vec<u8>>, String> {
        let story = &mut self.attacks.story;
        let record = &story.ledger[key];
        let get = ClientRequest::Get(record.name.clone());
        let get = with_headers(record.encryption.list_key_headers(), get);
        let get = ClientRequest::InBucket(bucket.to_owned(), Box::new(get));
        let response = story.send(&get)?;
        match response.head.status {
            200 => Ok(Some(response.body)),
            404 => Ok(None),
            _ => Err(describe_response(&response, &get)),
        }
    }

    fn record_restored(&mut self, contents: &Contents, sent: Timestamp) {
        let attacks = &mut *self.attacks;
        let change = Change::new(Author::Undo, sent, attacks.read_clock());
        for (key, bytes) in contents {
            if attacks.find_present_bytes(*key) != Some(bytes) {
                attacks.changes[*key].push(Change { bytes: Some(bytes.clone()), ..change.clone() });
            }
        }
    }
}
