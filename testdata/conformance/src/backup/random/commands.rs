//! Runs the programs as the owner does, between two surveys.

use std::{
    fs,
    os::unix::process::ExitStatusExt,
    process::{Child, Command, Stdio},
};

use rustix::process::Signal;

use super::{
    checks::{self, Outcome, Violation},
    disk::DiskFault,
    proxy::Proxy,
    story::{Action, Event, Story},
    survey::{Files, Store, Survey},
};
use crate::programs;

/// A request of `mews`. Numbers begin with 1.
pub enum Cue {
    /// The transfer of the object whose key ends with this name.
    Transfer(String),
    Request(usize),
    /// Counts only the requests that may change the store.
    Change(usize),
    /// Counts only the uploads of photos.
    Upload(usize),
}

impl Cue {
    /// `lines` has the first line of each request so far.
    fn is_reached(&self, lines: &[String]) -> bool {
        let is_read = |line: &&String| line.starts_with("GET") || line.starts_with("HEAD");
        let changes = lines.iter().filter(|line| !is_read(line));
        match self {
            Self::Transfer(name) => lines.iter().any(|line| line.contains(name)),
            Self::Request(number) => lines.len() >= *number,
            Self::Change(number) => changes.count() >= *number,
            Self::Upload(number) => changes.filter(|it| it.contains("photo")).count() >= *number,
        }
    }
}

/// What happens to a command. The default leaves it alone.
#[derive(Default)]
pub struct Interference<'a> {
    /// The actions and the kill precede the first request that one of these describes.
    pub cues: Vec<Cue>,
    pub actions: &'a [Action],
    pub kills: bool,
    pub disk_fault: Option<DiskFault>,
}

pub fn to_strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

impl Story {
    fn add_files(&self, store: Store) -> Survey {
        Survey { store, files: Files::read_backup(&self.disk.locate_backup()) }
    }

    pub fn format_backup_path(&self) -> String {
        self.disk.locate_backup().display().to_string()
    }

    /// `work` runs a program, and returns its exit code and its output. Only if it
    /// `may_change_store`, the store is surveyed again.
    fn observe(
        &mut self,
        may_change_store: bool,
        work: impl FnOnce(&mut Self, &Survey) -> (Option<i32>, String),
    ) -> Outcome {
        let before = self.add_files(self.node.survey_store());
        self.history.add_readers(&before.store);
        self.model.release_restored(&before.store);
        let was_in_doubt = self.is_clock_wrong || self.has_unconfirmed_loss;
        let (code, output) = work(self, &before);
        let store = if may_change_store { self.node.survey_store() } else { before.store.clone() };
        Outcome { before, after: self.add_files(store), code, output, was_in_doubt }
    }

    /// Calls `accompany` while the program runs.
    fn run_program(
        &mut self,
        mut command: Command,
        accompany: impl FnOnce(&mut Self, &mut Child),
    ) -> (Option<i32>, String) {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let open_log = || Stdio::from(log.as_file().try_clone().expect("a descriptor"));
        let mut child = command.stdout(open_log()).stderr(open_log()).spawn().expect("it runs");
        accompany(self, &mut child);
        let status = child.wait().expect("it ends");
        let output = fs::read_to_string(log.path()).expect("a text");
        self.log.add(format!("{output}{status}"));
        let is_killed = status.signal() == Some(Signal::KILL.as_raw());
        let is_documented = status.code().is_some_and(|code| (0..=2).contains(&code));
        assert!(is_killed || is_documented, "{status}");
        (status.code(), output)
    }

    pub fn run_mews(&mut self, mut args: Vec<String>, interference: &Interference<'_>) -> Outcome {
        let may_change_store = args[0] == "restore" || !interference.actions.is_empty();
        self.observe(may_change_store, |story, before| {
            story.plant_fault(&mut args, before);
            story.log.add(format!("$ mews {}", args.join(" ")));
            let mut command = story.node.build_command(&[]);
            if let Some(fault) = interference.disk_fault {
                story.log.add(format!("with {fault:?}"));
                story.disk.add_fault(&mut command, fault);
            }
            let proxy = (!interference.cues.is_empty()).then(Proxy::bind);
            command.args(proxy.iter().flat_map(|it| ["--admin".to_owned(), it.format_url()]));
            command.args(args);
            story.run_program(command, |story, child| {
                if let Some(proxy) = proxy {
                    story.pass_requests(proxy, child, interference);
                }
            })
        })
    }

    fn pass_requests(
        &mut self,
        mut proxy: Proxy,
        child: &mut Child,
        interference: &Interference<'_>,
    ) {
        let mut lines = Vec::new();
        let mut has_interfered = false;
        while let Some(request) = proxy.take_request(child) {
            lines.push(request.line.clone());
            if !has_interfered && interference.cues.iter().any(|cue| cue.is_reached(&lines)) {
                has_interfered = true;
                self.log.add(format!("before {}: {:?}", request.line, interference.actions));
                for action in interference.actions {
                    if self.perform_action(*action) {
                        self.events.insert(Event::During(*action));
                    }
                }
                if interference.kills {
                    return child.kill().expect("it is a child");
                }
            }
            request.forward_to(self.node.site.daemon.admin());
        }
    }

    /// Exports the node into the folder of the backup after a crash, and starts it again.
    pub fn run_mewsd_export(&mut self) -> Outcome {
        self.observe(false, |story, _| {
            let target = story.format_backup_path();
            story.log.add(format!("$ mewsd export {target} --keys"));
            story.node.site.daemon.kill();
            let mut command = Command::new(programs::mewsd());
            command.args(["export", &target, "--keys", "--dir"]).arg(story.node.site.daemon.dir());
            command.envs(story.node.clock.list_env_vars()).stdin(Stdio::null());
            let ending = story.run_program(command, |_, _| {});
            story.node.start_again();
            ending
        })
    }

    pub fn check_expiry(&mut self, outcome: &Outcome) -> Result<(), Violation> {
        self.events.extend(outcome.list_expired(&self.model).map(|_| Event::Expiry));
        checks::check_last_copies(outcome, &self.model, self.hour.checked_sub(self.keep_hours))?;
        self.model.release_restored(&outcome.after.store);
        self.history.add_readers(&outcome.after.store);
        Ok(())
    }

    pub fn run_verify(&mut self) -> Result<(), Violation> {
        let args = to_strings(&["backup", "verify", &self.format_backup_path()]);
        let outcome = self.run_mews(args, &Interference::default());
        self.check_expiry(&outcome)?;
        let last = self.damages.last();
        let is_damaged = last.is_some_and(|damage| damage.is_in_files(&outcome.before.files));
        checks::check_verification(&outcome, is_damaged)
    }
}
