//! Runs `mews backup` and `mews restore` as the owner types them, and checks each outcome.

use std::{collections::BTreeSet, process::Stdio};

use super::{
    checks::{self, Outcome, Survey, Violation},
    model::{BucketName, Files, Run, RunBucket, list_run_buckets},
    owner::PREFIXES,
    proxy::Proxy,
    story::{Action, Event, Scope, Story},
};

/// A small run makes about so many requests before its last transfer.
const EARLY_REQUESTS: usize = 12;

/// Actions that occur before the first of two requests.
struct Interruption<'a> {
    actions: &'a [Action],
    /// The transfer of the object whose key ends with this name.
    name: String,
    /// The request with this number.
    number: usize,
}

fn to_strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

impl Story {
    fn take_survey(&self) -> Survey {
        Survey { store: self.node.survey_store(), files: Files::read_folder(&self.locate_backup()) }
    }

    fn format_backup_path(&self) -> String {
        self.locate_backup().display().to_string()
    }

    /// The output goes to that of the test.
    fn run_mews(
        &mut self,
        mut args: Vec<String>,
        mut interruption: Option<Interruption<'_>>,
    ) -> Outcome {
        let before = self.take_survey();
        let was_in_doubt = self.is_clock_wrong || self.has_unconfirmed_loss;
        self.plant_fault(&mut args, &before);
        println!("$ mews {}", args.join(" "));
        let mut proxy = Proxy::bind();
        if interruption.is_some() {
            args.splice(0..0, ["--admin".to_owned(), proxy.format_url()]);
        }
        let log = tempfile::NamedTempFile::new().expect("a file");
        let open_log = || Stdio::from(log.as_file().try_clone().expect("a descriptor"));
        let mut command = self.node.build_command(&[]);
        command.args(args).stdout(open_log()).stderr(open_log());
        let mut child = command.spawn().expect("mews runs");
        let mut count = 0;
        while let Some(request) = proxy.take_request(&mut child) {
            count += 1;
            let is_due =
                |it: &mut Interruption<'_>| it.number == count || request.line.contains(&it.name);
            for action in interruption.take_if(is_due).map_or(&[][..], |it| it.actions) {
                println!("before {}: {action:?}", request.line);
                if self.perform_action(*action) {
                    self.events.insert(Event::During(*action));
                }
            }
            request.forward_to(self.node.site.daemon.admin());
        }
        let status = child.wait().expect("it ends");
        println!("{}{status}", std::fs::read_to_string(log.path()).expect("a text"));
        let code = status.code().filter(|code| (0..=2).contains(code));
        let code = code.expect("a documented exit code");
        Outcome { before, after: self.take_survey(), code, was_in_doubt }
    }

    fn check_expiry(&mut self, outcome: &Outcome) -> Result<(), Violation> {
        self.events.extend(outcome.list_expired(&self.model).map(|_| Event::Expiry));
        checks::check_last_copies(outcome, &self.model, self.hour)?;
        self.model.release_restored(&outcome.after.store);
        Ok(())
    }

    fn build_backup_args(&mut self, agreed: Option<&BucketName>) -> Vec<String> {
        let path = self.format_backup_path();
        let keep = format!("{}h", checks::KEEP_HOURS);
        let mut args = vec!["backup", &path];
        // The backup must remember these.
        if self.model.runs.is_empty() {
            args.extend(["--keys", "--keep", &keep]);
        }
        args.extend(std::mem::take(&mut self.needs_repair).then_some("--repair"));
        args.extend(std::mem::take(&mut self.needs_adoption).then_some("--adopt"));
        args.extend(agreed.into_iter().flat_map(|it| ["--confirm-deletion", it.main_alias()]));
        to_strings(&args)
    }

    fn plan_interruption<'a>(&mut self, actions: &'a [Action]) -> Interruption<'a> {
        let bucket = self.pick_bucket();
        let key = self.upload_object(&bucket);
        let name = key.rsplit('/').next().expect("a name").to_owned();
        let is_early = self.varies_moments && self.dice.roll(2) == 0;
        let number = if is_early { 1 + self.dice.roll(EARLY_REQUESTS) } else { usize::MAX };
        Interruption { actions, name, number }
    }

    /// The owner agrees to what has vanished from the bucket `agreed`.
    pub fn run_backup(
        &mut self,
        actions: &[Action],
        agreed: Option<BucketName>,
    ) -> Result<(), Violation> {
        let interruption = (!actions.is_empty()).then(|| self.plan_interruption(actions));
        let args = self.build_backup_args(agreed.as_ref());
        let earlier_damages = self.damages.len();
        let outcome = self.run_mews(args, interruption);
        self.events.insert(Event::BackupExit(outcome.code));

        self.model.hold_vanished(&outcome.after.store);
        if let Some(agreed) = agreed {
            self.model.held.retain(|_, bucket| !bucket.matches_bucket(&agreed));
            self.events.insert(Event::Agreement);
        }
        self.check_expiry(&outcome)?;
        let mut run = Run {
            number: outcome.after.files.list_run_files(".json").last().map_or(0, |it| it.0),
            buckets: list_run_buckets(&outcome.before.store, &outcome.after.store),
            secrets: self.node.secrets.len(),
        };
        let victims = self.damages[earlier_damages..].iter().filter_map(|it| it.victim.clone());
        checks::check_backup(&outcome, &run, &victims.collect::<BTreeSet<_>>())?;
        for bucket in &mut run.buckets {
            bucket.items.retain(|item| item.is_readable || outcome.code == 0);
        }
        self.model.add_run(run, self.hour);
        Ok(())
    }

    pub fn run_verify(&mut self) -> Result<(), Violation> {
        let args = to_strings(&["backup", "verify", &self.format_backup_path()]);
        let outcome = self.run_mews(args, None);
        self.check_expiry(&outcome)?;
        let last = self.damages.last();
        let is_damaged = last.is_some_and(|damage| damage.is_in_files(&outcome.before.files));
        checks::check_verification(&outcome, is_damaged)
    }

    /// The run before the last one, if the backup has its file, and that is sound.
    fn find_earlier_run(&self) -> Option<&Run> {
        let run = self.model.runs.iter().nth_back(1)?;
        let files = Files::read_folder(&self.locate_backup());
        let (_, path) = files.list_run_files(".json").into_iter().find(|it| it.0 == run.number)?;
        self.damages.iter().all(|damage| damage.path != path).then_some(run)
    }

    /// The bucket in focus as a run has it, or else another one.
    fn pick_run_bucket(&mut self, run: &Run) -> Option<RunBucket> {
        let name = self.pick_bucket();
        let found = run.buckets.iter().find(|bucket| bucket.name.matches_bucket(&name));
        found.or(run.buckets.first()).cloned()
    }

    /// A backup must exist.
    pub fn run_restore(&mut self, scope: Scope) -> Result<(), Violation> {
        let earlier = self.find_earlier_run().filter(|_| scope == Scope::EarlierRun);
        let run = earlier.or(self.model.runs.last()).expect("a run").clone();
        let mut args = to_strings(&["restore", &self.format_backup_path(), "--yes"]);
        let mut wanted = run.buckets.clone();
        match scope {
            Scope::Buckets => {}
            Scope::BucketsAndKeys => args.push("--keys".to_owned()),
            Scope::EarlierRun => args.extend(["--at".to_owned(), run.number.to_string()]),
            Scope::Prefix => {
                let Some(mut bucket) = self.pick_run_bucket(&run) else { return Ok(()) };
                let prefix = PREFIXES[0];
                args.extend(to_strings(&[
                    "--bucket",
                    bucket.name.main_alias(),
                    "--prefix",
                    prefix,
                ]));
                bucket.items.retain(|item| item.keys.iter().all(|key| key.starts_with(prefix)));
                wanted = vec![bucket];
            }
            Scope::WrongPath => {
                args[1] = self.disk.path().display().to_string();
                args.extend(to_strings(&["--bucket", self.pick_bucket().main_alias()]));
                wanted.clear();
            }
        }
        let outcome = self.run_mews(args, None);
        self.events.insert(Event::RestoreExit(outcome.code));
        if outcome.code != 0 {
            self.node.keep_unfinished_buckets();
        }
        self.check_expiry(&outcome)?;
        checks::check_access(&outcome, &run, &self.node)?;
        checks::check_restore(&outcome, &wanted, &self.model)
    }
}
