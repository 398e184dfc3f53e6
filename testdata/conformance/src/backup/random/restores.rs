//! Runs `mews restore`, and checks each outcome.

use super::{
    access::{AccessCheck, Mandate},
    checks::{self, Outcome, Property, Violation},
    commands::{Cue, Interference, to_strings},
    model::{Promise, retain_missing},
    owner::PREFIXES,
    run::{Item, Run, RunBucket},
    story::{Event, Part, Scope, Story},
    survey::{Content, Store, locate_run_file, read_run_file},
};

/// A restore changes the store about so often: for one bucket, and for all of them.
const STORE_CHANGES: [usize; 2] = [14, 45];

/// A restore as the owner types it, and what the owner expects of it.
struct Request {
    path: String,
    options: Vec<String>,
    /// `None` if the test cannot tell which run the restore uses.
    run: Option<Run>,
    wanted: Vec<RunBucket>,
    /// With `--at TIME`: the number of uploads before that time.
    uploads: Option<usize>,
}

impl Request {
    fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option == name)
    }

    /// Lets the restore refuse the whole request: only after exit code 0 must it have brought any
    /// object.
    fn allow_refusal(&mut self) {
        for item in self.wanted.iter_mut().flat_map(|bucket| &mut bucket.items) {
            item.is_copied = false;
        }
    }
}

impl Story {
    fn is_run_file_damaged(&self, run: &Run) -> bool {
        self.damages.iter().any(|damage| damage.path == locate_run_file(run.number))
    }

    /// A run without the buckets that have expired from it. `None` if its file is gone or damaged.
    fn find_kept_part(&self, run: &Run) -> Option<Run> {
        let record = read_run_file(&self.disk.locate_backup(), run.number);
        let record = record.filter(|_| !self.is_run_file_damaged(run))?;
        let mut run = run.clone();
        for state in record["expiredBuckets"].as_array().into_iter().flatten() {
            run.buckets
                .retain(|it| !it.name.aliases.iter().any(|alias| state["folder"] == **alias));
        }
        Some(run)
    }

    fn request_run(&self, run: Option<Run>, options: &[&str]) -> Request {
        let wanted = run.iter().flat_map(|it| it.buckets.clone()).collect();
        let path = self.format_backup_path();
        let options = to_strings(options);
        Request { path, options, run, wanted, uploads: None }
    }

    fn request_by_number(&self, run: Run, options: &[&str]) -> Request {
        let number = run.number.to_string();
        self.request_run(Some(run), &[options, &["--at", &number]].concat())
    }

    /// The bucket in focus as a run has it, or else another one.
    fn request_prefix(&mut self, run: Run) -> Option<Request> {
        let name = self.pick_bucket();
        let found = run.buckets.iter().find(|bucket| bucket.name.matches_bucket(&name));
        let mut bucket = found.or(run.buckets.first())?.clone();
        let prefix = PREFIXES[0];
        bucket.items.retain(|item| item.keys.iter().all(|key| key.starts_with(prefix)));
        let options = ["--bucket", bucket.name.main_alias(), "--prefix", prefix];
        let request = self.request_run(Some(run), &options);
        Some(Request { wanted: vec![bucket], ..request })
    }

    /// A run during an unfinished restore has the contents that were yet to be replaced. So the
    /// command may be refused, and the owner then names the last earlier run.
    fn request_overwriting(&self, run: Run) -> Vec<Request> {
        let options = ["--overwrite", "--keys"];
        let mut first = self.request_run(Some(run.clone()), &options);
        if !run.has_marks {
            return vec![first];
        }
        let earlier = self.model.runs.iter().rfind(|it| !it.has_marks);
        let earlier = earlier.and_then(|it| self.find_kept_part(it));
        for bucket in first.wanted.iter_mut().filter(|bucket| bucket.is_marked) {
            let sound = earlier.as_ref().and_then(|it| it.find_namesake(&bucket.name));
            bucket.items = sound.map_or_default(|it| it.items.clone());
        }
        first.allow_refusal();
        let second = earlier.map(|run| self.request_by_number(run, &options));
        [first].into_iter().chain(second).collect()
    }

    fn request_noted_time(&self) -> Option<Request> {
        let (time, uploads) = self.noted_time.clone()?;
        let run = self.model.find_run_before(&time).and_then(|run| self.find_kept_part(run));
        let has_marks = run.as_ref().is_some_and(|run| run.has_marks);
        let mut request = self.request_run(run, &["--at", &time, "--overwrite", "--objects-only"]);
        if has_marks {
            request.allow_refusal();
        }
        Some(Request { uploads: Some(uploads), ..request })
    }

    /// The commands that the owner tries, one after the other.
    fn plan_requests(&mut self, scope: Scope) -> Vec<Request> {
        let Some(last) = self.model.runs.last().cloned() else { return Vec::new() };
        vec![match scope {
            Scope::Buckets => self.request_run(Some(last), &[]),
            Scope::BucketsAndKeys => self.request_run(Some(last), &["--keys"]),
            Scope::Access => self.request_run(Some(last), &["--keys", "--allow-access"]),
            Scope::EarlierRun => {
                let earlier = self.model.runs.iter().nth_back(1);
                let run = earlier.and_then(|run| self.find_kept_part(run)).unwrap_or(last);
                self.request_by_number(run, &[])
            }
            Scope::WrongPath => {
                let bucket = self.pick_bucket();
                let request = self.request_run(Some(last), &["--bucket", bucket.main_alias()]);
                let path = self.disk.locate_top().display().to_string();
                Request { path, wanted: Vec::new(), ..request }
            }
            Scope::Prefix => return Vec::from_iter(self.request_prefix(last)),
            Scope::Overwrite => return self.request_overwriting(last),
            Scope::NotedTime => return Vec::from_iter(self.request_noted_time()),
        }]
    }

    /// The owner gives up what a restore that has failed leaves unfinished.
    pub fn run_restore(&mut self, scope: Scope) -> Result<(), Violation> {
        let mut has_failed = false;
        for request in self.plan_requests(scope) {
            has_failed = !self.try_restore(&request, &Interference::default())?.is_success();
        }
        if has_failed {
            self.node.keep_unfinished_buckets();
        }
        Ok(())
    }

    pub fn run_killed_restore(&mut self, scope: Scope) -> Result<(), Violation> {
        let Some(request) = self.plan_requests(scope).pop() else { return Ok(()) };
        let cue = if self.varies_moments {
            let changes = STORE_CHANGES[self.dice.roll(2)];
            Cue::Change(1 + self.dice.roll(changes))
        } else {
            Cue::Upload(3)
        };
        let interference = Interference { cues: vec![cue], kills: true, ..Interference::default() };
        self.try_restore(&request, &interference).map(drop)
    }

    /// A restore that continues an unfinished one may give the access that the first one could.
    fn judge_mandate(&self, request: &Request, store: &Store) -> Mandate {
        if request.has_option("--allow-access") {
            return Mandate::Consent;
        }
        let last = self.model.runs.last().map(|run| run.number);
        let is_rebuild = request.run.as_ref().is_some_and(|run| {
            Some(run.number) == last
                && run.cluster_id != store.cluster_id
                && store.list_objects().next().is_none()
        });
        if request.has_option("--objects-only") || request.has_option("--to") {
            Mandate::None
        } else if is_rebuild || (store.has_marks && self.unfinished_mandate != Mandate::None) {
            Mandate::NewStore
        } else {
            Mandate::None
        }
    }

    fn check_access(&mut self, request: &Request, outcome: &Outcome) -> Result<(), Violation> {
        let store = &outcome.before.store;
        let mandate = self.judge_mandate(request, store);
        let knows_buckets = request.run.as_ref().is_some_and(|run| {
            run.cluster_id == store.cluster_id && !self.is_run_file_damaged(run)
        });
        let runs = if request.run.is_some() { request.run.as_slice() } else { &self.model.runs };
        let history = &self.history;
        let node = &self.node;
        let check = AccessCheck { outcome, mandate, runs, knows_buckets, history, node };
        check.check_readers()?;
        if check.has_given_access() {
            self.events.insert(Event::Access(mandate));
        }
        let earlier = if store.has_marks { self.unfinished_mandate } else { Mandate::None };
        self.unfinished_mandate = mandate.max(earlier);
        Ok(())
    }

    fn try_restore(
        &mut self,
        request: &Request,
        interference: &Interference<'_>,
    ) -> Result<Outcome, Violation> {
        let Request { path, options, wanted, .. } = request;
        let args = [to_strings(&["restore", path, "--yes"]), options.clone()].concat();
        let outcome = self.run_mews(args, interference);
        self.events.insert(Event::RestoreExit(outcome.code));
        self.check_access(request, &outcome)?;
        self.check_expiry(&outcome)?;
        if let Some(uploads) = request.uploads {
            checks::check_time(&outcome, wanted, uploads, &self.history)?;
        }
        if outcome.code.is_some() {
            checks::check_restore(
                &outcome,
                wanted,
                request.has_option("--overwrite"),
                &self.model,
            )?;
            // A damaged catalog excuses an older version that becomes current, because without its
            // line the restore cannot know of the newer one.
            if self.damages.iter().all(|damage| damage.part != Part::Catalog) {
                checks::check_current_versions(&outcome, wanted)?;
            }
        }
        Ok(outcome)
    }

    /// A request that only needs to give no access. Its caller checks the objects.
    fn request_without_objects(&self, number: u64, options: &[String]) -> Request {
        let run = self.model.runs.iter().find(|run| run.number == number).cloned();
        Request { options: options.to_vec(), wanted: Vec::new(), ..self.request_run(run, &[]) }
    }

    /// F. The owner pastes a command that this run or an earlier one has printed. If the bucket is
    /// not fit for the objects, the owner restores them into a new one.
    pub fn run_printed_restore(&mut self) -> Result<(), Violation> {
        self.model.release_restored(&self.node.survey_store());
        let chosen = self.dice.roll(self.model.promises.len().max(1));
        let Some(promise) = self.model.promises.get(chosen).cloned() else { return Ok(()) };
        let Promise { folder, run, options, mut missing } = promise;
        // A key with a damaged file may be left out with all its versions.
        if missing.list_contents().next().is_some() && !self.model.spoiled.is_empty() {
            missing.items.retain(|item| !self.model.spoiled.contains(&item.content));
            missing.older.clear();
        }
        let request = self.request_without_objects(run, &options);
        let outcome = self.try_restore(&request, &Interference::default())?;
        retain_missing(&mut missing, &outcome.after.store);

        let store = &outcome.before.store;
        let is_unfit = match options.iter().skip_while(|it| *it != "--to").nth(1) {
            Some(target) => store.buckets.iter().any(|it| it.name.aliases.contains(target)),
            None => {
                missing.items.iter().all(|it| checks::may_refuse_item(store, &missing, it, false))
            }
        };
        if missing.list_contents().next().is_some() && is_unfit && !outcome.is_success() {
            let target = self.invent_name("rescue");
            let options = ["--bucket", &folder, "--at", &run.to_string(), "--to", &target];
            let request = self.request_without_objects(run, &to_strings(&options));
            let outcome = self.try_restore(&request, &Interference::default())?;
            retain_missing(&mut missing, &outcome.after.store);
        }
        self.node.keep_unfinished_buckets();
        let count = missing.list_contents().count();
        if count > 0 {
            let text = format!("`{}` leaves {count} versions missing", options.join(" "));
            return Err(Violation { property: Property::PrintedCommandWorks, text });
        }
        self.events.insert(Event::PrintedRestore);
        Ok(())
    }

    /// F. The command must name a run with all that the rollback has taken, and restore that run.
    pub fn run_printed_recovery(&mut self) -> Result<(), Violation> {
        self.model.release_restored(&self.node.survey_store());
        let Some(options) = self.model.recovery.clone() else { return Ok(()) };
        let number = options.iter().skip_while(|it| *it != "--at").nth(1);
        let run = self.model.runs.iter().find(|run| Some(&run.number.to_string()) == number);
        let is_in_run = |content: &&Content| {
            run.iter()
                .flat_map(|run| &run.buckets)
                .any(|it| it.list_contents().any(|it| it == *content))
        };
        let lacking = self.model.rolled_back.iter().filter(|it| !is_in_run(it)).count();
        if lacking > 0 {
            let text =
                format!("`{}` names a run without {lacking} lost objects", options.join(" "));
            return Err(Violation { property: Property::PrintedCommandWorks, text });
        }
        let Some(run) = run.and_then(|run| self.find_kept_part(run)) else { return Ok(()) };
        let request = Request { options, ..self.request_run(Some(run), &[]) };
        self.try_restore(&request, &Interference::default())?;
        self.node.keep_unfinished_buckets();
        self.events.insert(Event::PrintedRecovery);
        Ok(())
    }

    /// The buckets of the last complete run, with the objects that the store has had ever since.
    fn list_lasting_objects(&self) -> Vec<RunBucket> {
        let runs = &self.model.runs;
        let Some(last) = runs.iter().rposition(|run| run.ended.is_some()) else {
            return Vec::new();
        };
        let mut buckets = runs[last].buckets.clone();
        buckets.retain(|bucket| !self.model.turns_over(&bucket.name));
        for bucket in &mut buckets {
            let has_lasted = |item: &Item| {
                runs[last..]
                    .iter()
                    .all(|run| run.buckets.iter().any(|it| it.find_same_item(item).is_some()))
            };
            bucket
                .items
                .retain(|item| has_lasted(item) && !self.model.spoiled.contains(&item.content));
            bucket.older.clear();
        }
        buckets
    }

    /// A. Interrupted runs must not cost the backup an object that nobody has deleted. The owner
    /// tries each run, the latest first, until all are back.
    pub fn run_restore_of_each_run(&mut self) -> Result<(), Violation> {
        let mut buckets = self.list_lasting_objects();
        let kept = self
            .model
            .runs
            .iter()
            .rev()
            .map(|run| run.number)
            .filter(|number| self.disk.locate_backup().join(locate_run_file(*number)).exists());
        for number in kept.collect::<Vec<_>>() {
            let options = to_strings(&["--at", &number.to_string()]);
            let request = self.request_without_objects(number, &options);
            let store = self.try_restore(&request, &Interference::default())?.after.store;
            for bucket in &mut buckets {
                retain_missing(bucket, &store);
                let items = std::mem::take(&mut bucket.items).into_iter();
                let due = items.filter(|it| !checks::may_refuse_item(&store, bucket, it, false));
                bucket.items = due.collect();
            }
            buckets.retain(|bucket| !bucket.items.is_empty());
            if buckets.is_empty() {
                break;
            }
        }
        self.node.keep_unfinished_buckets();
        let Some(RunBucket { name, items, .. }) = buckets.first() else { return Ok(()) };
        let text = format!("no run restores {} objects of {}", items.len(), name.main_alias());
        Err(Violation { property: Property::KeepsLastCopies, text })
    }
}
