//! Runs the imports of a story, and collects what the checks need.

use std::process::{Command, Stdio};

use serde_json::Value;

use super::{
    checks::{ImportRun, Outcome, Property, Violation},
    store::{BucketView, Store, StoreView},
    story::{Reading, Side, Story},
};
use crate::{
    backup::random::proxy::Proxy,
    daemon::{ACCESS_KEY, BUCKET, SECRET_KEY},
};

/// A killed import has sent fewer requests that change something. A first import sends about as
/// many in all.
const WRITES_BEFORE_KILL_MAX: usize = 20;

/// Makes the command act as a faulty product would, behind the back of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It acts as if it had these further arguments.
    Assumes(&'static [&'static str]),
    /// A write in a bucket that is not selected stops it.
    IgnoresSelection,
    /// After a kill, it takes the objects for copied.
    TrustsKilledRun,
}

impl Story {
    /// `url` replaces both addresses of the `cluster`.
    fn build_import(&self, cluster: &Store, url: Option<&str>, flags: &[&str]) -> Command {
        let old = &self.old_stores[self.focus.0].store;
        let old_s3 = format!("http://{}", old.daemon.s3());
        let mut command = cluster.build_command();
        command.args(url.iter().flat_map(|url| ["--admin", url, "--token", &cluster.token]));
        match self.reading {
            Reading::WithIds => {
                let admin = format!("http://{}", old.daemon.admin());
                command.args(["import", "garage", &admin, "--token", &old.token, "--s3", &old_s3])
            }
            Reading::Plain => command.args(["import", "s3", &old_s3]).args([
                "--access-key",
                ACCESS_KEY,
                "--secret-key",
                SECRET_KEY,
            ]),
        };
        let endpoint = url.map_or(format!("http://{}", cluster.daemon.s3()), str::to_owned);
        command.args(["--endpoint", &endpoint, "--connections", "2", "--yes", "--json"]);
        command.args(flags.iter().filter(|flag| **flag != "--bucket"));
        if flags.contains(&"--bucket") && self.fault != Some(Fault::IgnoresSelection) {
            let (_, bucket) = self.find_bucket(Side::Old).expect("the bucket in focus");
            command.args(["--bucket", &bucket.names[0]]);
        } else {
            command.args(["--exclude", BUCKET]);
        }
        if let Some(Fault::Assumes(args)) = self.fault {
            command.args(args);
        }
        command
    }

    fn run_import(&self, cluster: &Store, flags: &[&str]) -> Outcome {
        let output = self.build_import(cluster, None, flags).output().expect("mews runs");
        let json: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{error}: {output:?}\n{}", self.log.join("\n")));
        Outcome { code: output.status.code().expect("an exit code"), json }
    }

    /// `manual_codes` are the exit codes that the manual announces for this step, if it has it.
    pub fn check_import(&mut self, flags: &[&str], manual_codes: Option<&[i32]>) -> Vec<Violation> {
        let old = &self.old_stores[self.focus.0];
        let mut buckets = old.store.observe();
        let is_selected = |id: &String| !flags.contains(&"--bucket") || *id == self.find_focus().0;
        let selected = old.buckets.iter().filter(|(id, _)| is_selected(id));
        let selected =
            selected.map(|(id, origin)| (*origin, buckets.remove(id).expect("a bucket")));
        let selected = selected.collect();
        let before = self.cluster.observe();
        let only_compares = flags.contains(&"--diff") || flags.contains(&"--verify");
        let preview = (!only_compares)
            .then(|| self.run_import(&self.cluster, &[flags, &["--diff"]].concat()));
        let outcome = self.run_import(&self.cluster, flags);
        let after = self.cluster.observe();
        self.log.push(format!("  exit code {}: {}", outcome.code, outcome.json["notes"]));
        let run = ImportRun { flags, manual_codes, selected, before, preview, outcome, after };
        self.note_merges(&run);
        let violations = self.check_properties(&run);
        self.note_copies(&run);
        violations
    }

    /// Imports into the cluster as usual, and with a kill and a second run into a twin.
    pub fn check_killed_import(&mut self, flags: &[&str]) -> Vec<Violation> {
        let twin = self.cluster.start_twin();
        let mut violations = self.check_import(flags, None);
        let writes = self.dice.roll(WRITES_BEFORE_KILL_MAX);
        self.kill_import(&twin, flags, writes);
        let skipped: &[&str] =
            if self.fault == Some(Fault::TrustsKilledRun) { &["--exclude", "*/?*"] } else { &[] };
        let repeated = self.run_import(&twin, &[flags, skipped].concat());
        self.log
            .push(format!("  killed after {writes} writes, and then: {}", repeated.json["notes"]));
        let [whole, resumed] = [&self.cluster, &twin].map(|it| sort_buckets(it.observe()));
        if whole != resumed {
            let text = format!("a whole run gives {whole:?}, and a killed one {resumed:?}");
            violations.push((Property::KilledRunEndsAlike, text));
        }
        violations
    }

    /// Kills the import once it has sent this many requests that change something, unless it ends
    /// earlier.
    fn kill_import(&self, cluster: &Store, flags: &[&str], mut writes: usize) {
        let mut proxy = Proxy::bind();
        let mut command = self.build_import(cluster, Some(&proxy.format_url()), flags);
        let mut child =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs");
        while let Some(request) = proxy.take_request(&mut child) {
            if !request.line.starts_with("GET") && !request.line.starts_with("HEAD") {
                if writes == 0 {
                    child.kill().expect("it is a child");
                    break;
                }
                writes -= 1;
            }
            let has_token = String::from_utf8_lossy(&request.bytes).contains(&cluster.token);
            request.forward_to(if has_token {
                cluster.daemon.admin()
            } else {
                cluster.daemon.s3()
            });
        }
        child.wait().expect("it ends");
    }

    /// The user may let `--overwrite` continue a bucket whose origin an import cannot know.
    fn note_merges(&mut self, run: &ImportRun<'_>) {
        for (id, bucket) in run.after.iter().filter(|_| run.has_flag("--overwrite")) {
            let Some(earlier) = run.before.get(id) else { continue };
            let origins = &self.list_origins(bucket) | &self.list_origins(earlier);
            let is_proven = self.reading == Reading::WithIds && self.copies.contains_key(id);
            if origins.len() > 1 && !is_proven {
                self.merged.extend(origins);
            }
        }
    }

    fn note_copies(&mut self, run: &ImportRun<'_>) {
        for (id, bucket) in &run.after {
            let earlier = run.before.get(id).cloned().unwrap_or_default();
            let new = bucket.list_etags().filter(|etag| !earlier.has_etag(etag));
            if let Some(origin) = new.filter_map(|etag| self.origins.get(etag)).next() {
                self.copies.insert(id.clone(), *origin);
            }
            if self.copies.contains_key(id) {
                let admitted = bucket.admitted.difference(&earlier.admitted);
                self.given.extend(admitted.map(|reader| (id.clone(), *reader)));
            }
        }
    }
}

/// Leaves out the IDs, which are random.
fn sort_buckets(view: StoreView) -> Vec<BucketView> {
    let mut buckets = Vec::from_iter(view.into_values());
    buckets.sort();
    buckets
}
