//! Runs `mews backup` and `mewsd export`, checks each outcome, and tells the model of each run.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    checks::{self, Outcome, Property, Violation},
    commands::{Cue, Interference, to_strings},
    disk::{Disk, DiskFault},
    model::Model,
    routine::SECRETS,
    run::Run,
    story::{Action, Event, Story, Twist},
    survey::{Content, read_run_file},
};

/// A small run makes about so many requests before its last transfer.
const EARLY_REQUESTS: usize = 12;

/// A run changes its disk about so often: with a few new objects, and with all objects.
const DISK_CHANGES: [usize; 2] = [35, 110];

/// A run sets so many bytes aside before it copies any object.
const RESERVE_LEN: usize = 4 << 20;

/// The room for a run's own files, and for two or three objects.
const SMALL_ROOM: usize = 25_000;

/// What the story knew when a run began.
struct Circumstances {
    /// Whether a kill or a full disk may have ended the run.
    may_end_early: bool,
    /// Whether the run has a reason to keep objects that the store lacks.
    may_distrust_store: bool,
    /// The number of earlier damages.
    damages: usize,
    /// The value of `--bucket`.
    selection: Option<String>,
}

impl Story {
    /// As the manual advises, the owner repeats the options until a run has ended with them.
    fn build_backup_args(&mut self) -> Vec<String> {
        let path = self.format_backup_path();
        let keep = format!("{}h", self.keep_hours);
        let mut args = vec!["backup", &path];
        // The backup must remember these.
        if self.needs_options {
            args.extend(["--new", "--keys", "--keep", &keep]);
        }
        if !self.secrets.is_empty() {
            args.extend(["--exclude", SECRETS]);
        }
        args.extend(self.needs_repair.then_some("--repair"));
        if self.needs_adoption {
            self.node.keep_unfinished_buckets();
            self.model.forget_acknowledgement();
            args.push("--adopt");
        }
        to_strings(&args)
    }

    /// Gives the run a new object to copy, and returns the requests at which something may happen.
    fn plan_cues(&mut self) -> Vec<Cue> {
        let bucket = self.pick_bucket();
        let key = self.upload_object(&bucket);
        let mut cues = vec![Cue::Transfer(key.rsplit('/').next().expect("a name").to_owned())];
        if self.varies_moments && self.dice.roll(2) == 0 {
            cues.push(Cue::Request(1 + self.dice.roll(EARLY_REQUESTS)));
        }
        cues
    }

    fn draw_last_change(&mut self) -> DiskFault {
        let changes = DISK_CHANGES[usize::from(self.dice.roll(4) == 0)];
        DiskFault::LastChange(1 + self.dice.roll(changes))
    }

    fn plan_kill(&mut self) -> Interference<'static> {
        let cues = self.plan_cues();
        if self.varies_moments && self.dice.roll(4) > 0 {
            Interference { disk_fault: Some(self.draw_last_change()), ..Interference::default() }
        } else {
            Interference { cues, kills: true, ..Interference::default() }
        }
    }

    fn plan_full_disk(&mut self) -> Interference<'static> {
        let room = match self.varies_moments.then(|| self.dice.roll(3)) {
            None => RESERVE_LEN + SMALL_ROOM,
            Some(0) => self.dice.roll(SMALL_ROOM / 4),
            Some(_) => RESERVE_LEN + self.dice.roll(2 * SMALL_ROOM),
        };
        Interference { disk_fault: Some(DiskFault::Room(room)), ..Interference::default() }
    }

    /// The actions occur between two requests of the run.
    pub fn run_backup_during(&mut self, actions: &[Action]) -> Result<(), Violation> {
        let cues = self.plan_cues();
        let is_killed = self.varies_moments && self.dice.roll(4) == 0;
        let disk_fault = is_killed.then(|| self.draw_last_change());
        self.run_backup(&[], &Interference { cues, actions, kills: false, disk_fault })
    }

    pub fn run_backup_with(&mut self, twist: Twist) -> Result<(), Violation> {
        match twist {
            Twist::Kill => {
                let interference = self.plan_kill();
                self.run_backup(&[], &interference)
            }
            Twist::FullDisk => {
                let interference = self.plan_full_disk();
                self.run_backup(&[], &interference)
            }
            Twist::Agreement => {
                let Some(bucket) = self.model.questions.first().cloned() else {
                    return self.run_backup(&[], &Interference::default());
                };
                self.model.agree(&bucket, &self.node.survey_store());
                self.events.insert(Event::Agreement);
                self.run_backup(&["--confirm-deletion", &bucket], &Interference::default())
            }
            Twist::Turnover => {
                let bucket = self.pick_bucket();
                let store = self.node.survey_store();
                self.model.agree(bucket.main_alias(), &store);
                self.model.turning.push((bucket.clone(), store.cluster_id));
                self.run_backup(&["--turns-over", bucket.main_alias()], &Interference::default())
            }
            Twist::Selection | Twist::Erasure => self.run_selective_backup(twist == Twist::Erasure),
        }
    }

    fn run_selective_backup(&mut self, erases: bool) -> Result<(), Violation> {
        // The options that are to be remembered, and a repair, need a run of all buckets.
        if self.needs_options || self.needs_repair || self.needs_adoption {
            return self.run_backup(&[], &Interference::default());
        }
        let bucket = self.pick_bucket();
        let mut options = vec!["--bucket", bucket.main_alias()];
        if erases {
            options.extend(["--keep", "0s"]);
            let earlier = self.model.runs.iter().filter_map(|run| run.find_namesake(&bucket));
            self.model.erasable = earlier.flat_map(|it| it.list_contents().cloned()).collect();
        }
        let result = self.run_backup(&options, &Interference::default());
        self.model.erasable.clear();
        result
    }

    /// Tells the models whether the store has recorded the number of this run.
    fn note_acknowledgement(&mut self, outcome: &Outcome, known: &Circumstances) {
        self.acknowledgements += 1;
        self.model.perhaps_acknowledged = Some(self.acknowledgements);
        if self.has_twin_disks() && self.shelf.may_be_rolled_back {
            self.shelf.model.forget_acknowledgement();
        }
        let is_sure = !known.may_end_early
            && (outcome.is_success() || !self.may_be_rolled_back)
            && outcome.after.files.find_last_run() > outcome.before.files.find_last_run();
        if is_sure {
            self.model.acknowledged = Some(self.acknowledgements);
        }
        if outcome.is_success() {
            self.may_be_rolled_back = false;
            self.model.recovery = None;
        }
    }

    pub fn run_backup(
        &mut self,
        options: &[&str],
        interference: &Interference<'_>,
    ) -> Result<(), Violation> {
        let args = [self.build_backup_args(), to_strings(options)].concat();
        let circumstances = Circumstances {
            may_end_early: interference.kills || interference.disk_fault.is_some(),
            may_distrust_store: self.has_unconfirmed_loss || self.may_be_rolled_back,
            damages: self.damages.len(),
            selection: options
                .iter()
                .skip_while(|it| **it != "--bucket")
                .nth(1)
                .map(|it| (*it).to_owned()),
        };
        let outcome = self.run_mews(args, interference);
        self.events.insert(Event::BackupExit(outcome.code));
        if outcome.code == Some(1) && matches!(interference.disk_fault, Some(DiskFault::Room(_))) {
            self.events.insert(Event::FullDisk);
        }
        if !circumstances.may_end_early {
            // A damage during this run still needs its repair.
            self.needs_repair = self.damages.len() > circumstances.damages;
            self.needs_options = false;
            self.needs_adoption = false;
        }
        self.check_run(&outcome, &circumstances)?;
        self.read_promises(&outcome);
        self.check_exclusion(&outcome)?;
        self.note_acknowledgement(&outcome, &circumstances);
        let has_trouble = circumstances.may_end_early
            || circumstances.may_distrust_store
            || outcome.was_in_doubt
            || outcome.before.store.has_marks
            || self.has_lost_object
            || !self.damages.is_empty()
            || !interference.actions.is_empty();
        if has_trouble { Ok(()) } else { checks::check_success(&outcome) }
    }

    /// The owner exports into the folder of the backup, which would save a full copy. If that is
    /// refused, a new folder gets the export, and is the backup from then on.
    pub fn run_export(&mut self) -> Result<(), Violation> {
        self.delete_secrets();
        let mut outcome = self.run_mewsd_export();
        if outcome.after.files.find_last_run() == outcome.before.files.find_last_run() {
            self.check_expiry(&outcome)?;
            self.events.insert(Event::RefusedExport);
            self.disk = Disk::create();
            self.model = Model::default();
            self.damages.clear();
            self.may_be_rolled_back = false;
            (self.needs_options, self.needs_repair, self.needs_adoption) = (true, false, false);
            outcome = self.run_mewsd_export();
        }
        let before = &outcome.before.store;
        let after = &outcome.after.store;
        let mut run = Run::from_surveys(outcome.after.files.find_last_run(), before, after);
        let record = read_run_file(&self.disk.locate_backup(), run.number).unwrap_or_default();
        self.date_run(&mut run, &record);
        // An export takes no missing object for deleted, so it still has those of the last run.
        if !self.model.runs.is_empty() {
            self.inherit_from_last_run(&mut run, &outcome, &record);
        }
        self.check_expiry(&outcome)?;
        checks::check_backup(&outcome, &run, &self.model.spoiled)?;
        self.add_run(run, &outcome);
        Ok(())
    }

    fn date_run(&self, run: &mut Run, record: &Value) {
        record["started"].as_str().unwrap_or_default().clone_into(&mut run.began);
        let end = self.node.format_time().max(run.began.clone());
        run.ended = record["finished"].is_string().then_some(end);
    }

    fn check_run(&mut self, outcome: &Outcome, known: &Circumstances) -> Result<(), Violation> {
        let before = &outcome.before.store;
        let after = &outcome.after.store;
        let mut run = Run::from_surveys(outcome.after.files.find_last_run(), before, after);
        let is_recorded = run.number > outcome.before.files.find_last_run();
        let has_ended_early = known.may_end_early && !outcome.is_success();
        if has_ended_early && !is_recorded {
            return self.check_expiry(outcome);
        }
        let record = read_run_file(&self.disk.locate_backup(), run.number).unwrap_or_default();
        self.date_run(&mut run, &record);
        if record["afterLoss"] == true && !known.may_distrust_store {
            let text = "the run reports a loss or a rollback that has not happened".to_owned();
            return Err(Violation { property: Property::AsksOnlyAboutAccidents, text });
        }
        if let Some(selected) = &known.selection {
            run.buckets.retain(|bucket| bucket.name.aliases.contains(selected));
        }
        let is_interrupted = has_ended_early && run.ended.is_none();
        let previous = self.model.runs.last();
        if let Some(previous) = previous.filter(|_| has_ended_early) {
            // The run may have ended before it stored the access keys, and then still has the
            // earlier secrets.
            run.signers.extend(&previous.signers);
        }
        if is_interrupted {
            run.doubt_new_items(previous);
            run.is_conclusive = false;
            previous.inspect(|it| run.inherit_vanished_buckets(it));
        }
        if run.has_marks || (known.may_distrust_store && record["afterLoss"] == true) {
            self.inherit_from_last_run(&mut run, outcome, &record);
        }
        if run.is_conclusive {
            self.model.hold_vanished(after, known.selection.as_ref());
            self.model.end_turnovers(before);
        }
        self.check_expiry(outcome)?;
        if !is_interrupted {
            let victims = self.damages[known.damages..].iter().filter_map(|it| it.victim.clone());
            checks::check_backup(outcome, &run, &victims.collect::<BTreeSet<Content>>())?;
        }
        if is_recorded {
            self.add_run(run, outcome);
            if known.selection.is_some() {
                self.model.inherit_unselected_buckets();
            }
        }
        Ok(())
    }

    /// Changes a run into one that does not trust the listings of the store. Such a run keeps what
    /// has vanished, and so may leave out a bucket whose public access has changed.
    fn inherit_from_last_run(&self, run: &mut Run, outcome: &Outcome, record: &Value) {
        run.is_conclusive = false;
        let Some(previous) = self.model.runs.last() else { return };
        let states = record["buckets"].as_array().map_or(&[][..], Vec::as_slice);
        for bucket in &mut run.buckets {
            let Some(earlier) = previous.find_namesake(&bucket.name) else { continue };
            let is_left_out = states.iter().any(|state| {
                bucket.name.aliases.iter().any(|alias| state["folder"] == **alias)
                    && state["copiedInRun"] != run.number
            });
            let has_other_access = bucket.name.id != earlier.name.id
                || (&bucket.publicities | &earlier.publicities).len() > 1;
            if is_left_out && has_other_access && !outcome.is_success() {
                *bucket = earlier.clone();
                continue;
            }
            bucket.keep_newer_items(earlier, &outcome.after.files);
            let mut kept = earlier.items.clone();
            kept.retain(|item| {
                self.model.rolled_back.contains(&item.content)
                    && !bucket.items.iter().any(|it| it.keys == item.keys)
            });
            bucket.items.extend(kept);
        }
        run.inherit_vanished_buckets(previous);
    }

    fn add_run(&mut self, mut run: Run, outcome: &Outcome) {
        for bucket in &mut run.buckets {
            bucket.items.retain(|item| item.is_readable || outcome.is_success());
            bucket.older.retain(|content| outcome.after.files.has_content(content));
        }
        self.model.add_run(run, self.hour);
    }

    /// Finds the commands `mews restore DIR --bucket NAME --at RUN` that a run has printed, and the
    /// one after a rollback.
    fn read_promises(&mut self, outcome: &Outcome) {
        let start = format!("mews restore {} ", self.format_backup_path());
        self.model.questions.clear();
        for (_, rest) in outcome.output.lines().filter_map(|line| line.split_once(&start)) {
            if let Some((options, _)) = rest.split_once('`') {
                if outcome.output.contains("rolled back to") {
                    let options = options.split_whitespace().map(str::to_owned);
                    self.model.recovery.get_or_insert_with(|| options.collect());
                }
                continue;
            }
            let options: Vec<_> = rest.split_whitespace().collect();
            let find_value = |name| options.iter().skip_while(|it| **it != name).nth(1);
            if let Some((folder, run)) = find_value("--bucket").zip(find_value("--at")) {
                let run = run.parse().expect("the number of a run");
                self.model.add_promise(folder, run, to_strings(&options), &outcome.after.store);
            }
        }
    }
}
