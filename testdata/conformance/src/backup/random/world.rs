//! What happens to the owner: time passes, clocks jump, disks lose data, and others use the store.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use serde_json::Value;

use super::{
    disk::copy_folder,
    owner::HISTORY_KEY,
    story::{Part, Story},
    survey::{Content, Files, identify_content, list_files},
};

/// Lets objects expire after one day. Rules round up to midnight, so each is due after two days.
pub const ONE_DAY_RULE: &str = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
     <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

/// The byte with the flipped bit. In a catalog, it belongs to the first line.
const DAMAGE_OFFSET: usize = 30;

/// A file of the backup with a flipped bit.
#[derive(Clone)]
pub struct Damage {
    pub part: Part,
    /// Relative to the backup.
    pub path: PathBuf,
    /// The damaged bytes.
    bytes: Content,
    /// The object that depends on them.
    pub victim: Option<Content>,
}

impl Damage {
    pub fn is_in_files(&self, files: &Files) -> bool {
        files.by_path.get(&self.path) == Some(&self.bytes)
    }
}

impl Story {
    /// The node has not run meanwhile, so the owner confirms its clock.
    pub fn pass_hours(&mut self, hours: u64) {
        self.hour += hours;
        self.correct_clock();
    }

    /// A little more than the usual `--keep`.
    pub fn pass_day(&mut self) {
        self.pass_hours(25);
    }

    /// The node applies its rules by an hourly timer, which the test's clock does not move. So the
    /// story deletes the objects that are due. A backup cannot tell the difference.
    pub fn add_lifecycle_rule(&mut self) {
        let bucket = self.pick_bucket();
        self.node.send_ok("PUT", bucket.main_alias(), "?lifecycle=", ONE_DAY_RULE.as_bytes());
    }

    pub fn remove_lifecycle_rule(&mut self) {
        let bucket = self.pick_bucket();
        self.node.send_ok("DELETE", bucket.main_alias(), "?lifecycle=", b"");
    }

    pub fn reuse_name(&mut self) {
        let bucket = self.pick_bucket();
        self.delete_bucket();
        self.node.create_strangers_bucket(bucket.main_alias());
    }

    /// The clock of the machine, which runs both the node and the backup.
    pub fn jump_clock(&mut self, hours: u64) {
        self.node.clock.set_lead(self.hour + hours);
        self.node.wait_for_doubt("clock-jump");
        self.is_clock_wrong = true;
    }

    pub fn lose_object(&mut self) {
        let bucket = self.pick_bucket();
        let key = self.pick_object(&bucket);
        let bytes = self.node.send_ok("GET", bucket.main_alias(), &key, b"").body;
        // Afterwards, neither the journal nor a cache has the block.
        self.node.restart_daemon();
        let blocks = self.node.site.daemon.dir().join("data/blocks");
        let sample = &bytes[..16];
        for path in list_files(&blocks) {
            // The node may have collected it meanwhile.
            if fs::read(&path).is_ok_and(|it| it.windows(sample.len()).any(|part| part == sample)) {
                fs::remove_file(path).expect("a block");
            }
        }
        assert!(!self.node.read_objects(&bucket)[&key].is_readable, "{key} is not lost");
        self.has_lost_object = true;
    }

    /// The node then reports that it may have lost writes.
    pub fn lose_journal(&mut self) {
        let bucket = self.pick_bucket();
        // Only the next upload is at stake, and none of the owner's decisions.
        self.node.restart_daemon();
        self.upload_object(&bucket);
        let daemon = &mut self.node.site.daemon;
        daemon.kill();
        fs::remove_file(daemon.dir().join("meta/journal")).expect("a killed daemon leaves it");
        self.node.start_again();
        self.node.wait_for_doubt("data-loss");
        self.has_unconfirmed_loss = true;
        // The store's own report of a loss takes the place of the backup's suspicion.
        self.model.forget_acknowledgement();
        self.shelf.model.forget_acknowledgement();
    }

    pub fn lose_store(&mut self) {
        // A new node could not know that its clock is wrong.
        self.correct_clock();
        self.node.replace_store();
        self.has_unconfirmed_loss = false;
        self.has_lost_object = false;
        self.may_be_rolled_back = false;
        self.needs_adoption = true;
        self.shelf.may_be_rolled_back = false;
        self.shelf.needs_adoption = true;
        self.image = None;
    }

    /// Returns false if this store has no image.
    pub fn roll_back(&mut self) -> bool {
        let Some(image) = self.image.take() else { return false };
        let daemon = &mut self.node.site.daemon;
        daemon.kill();
        fs::remove_dir_all(daemon.dir()).expect("the node's directory");
        copy_folder("-a", image.path(), daemon.dir());
        self.node.clock.set_lead(self.hour);
        self.node.start_again();
        self.correct_clock();
        self.has_unconfirmed_loss = false;
        let store = self.node.survey_store();
        self.may_be_rolled_back |=
            self.model.hold_rolled_back(self.acknowledgements_in_image, &store);
        self.shelf.may_be_rolled_back |=
            self.shelf.model.hold_rolled_back(self.acknowledgements_in_image, &store);
        true
    }

    pub fn miss_disk(&mut self) {
        let args = ["backup", &self.format_backup_path()];
        let result = self.disk.while_unmounted(|| self.node.try_command(&args));
        assert!(result.is_err(), "a run without its disk succeeds: {result:?}");
    }

    /// Returns false if the backup has no such file, or if no run has followed the last damage.
    pub fn damage_file(&mut self, part: Part) -> bool {
        let backup = self.disk.locate_backup();
        let found = self.choose_file(part, &Files::read_backup(&backup));
        let Some(path) = found.filter(|_| !self.needs_repair) else { return false };
        let mut bytes = fs::read(backup.join(&path)).expect("a file");
        let victim = match part {
            Part::Content | Part::HeadOfHistory => Some(identify_content(&bytes)),
            Part::Catalog => read_first_etag(&bytes),
            Part::Run | Part::Keys | Part::Identity => None,
        };
        bytes[DAMAGE_OFFSET] ^= 1;
        // Rot leaves the time of a file as it is.
        let file = File::options().write(true).open(backup.join(&path)).expect("a file");
        let time = file.metadata().and_then(|it| it.modified()).expect("a time");
        file.write_all_at(&bytes, 0).and_then(|()| file.set_modified(time)).expect("a write");
        self.log.add(format!("damaged {}", path.display()));
        self.model.spoiled.extend(victim.clone());
        if let Some(victim) = victim.as_ref().filter(|_| part != Part::Catalog) {
            // The damage has taken this copy, so no later command may be blamed for its absence.
            self.model.last_hours.remove(victim);
        }
        self.damages.push(Damage { part, path, bytes: identify_content(&bytes), victim });
        self.needs_repair = true;
        if part == Part::Identity {
            // The copy of this file in the last run was written before the store acknowledged that
            // run, so the repaired file may not reveal a rollback.
            self.model.forget_acknowledgement();
        }
        true
    }

    /// A sound file that the last run depends on.
    fn choose_file(&mut self, part: Part, files: &Files) -> Option<PathBuf> {
        let buckets = self.model.runs.last()?.buckets.iter();
        let find_last =
            |ending| files.list_run_files(ending).pop().map(|(_, path)| path.to_owned());
        let mut paths: Vec<PathBuf> = match part {
            Part::Content | Part::HeadOfHistory => buckets
                .flat_map(|it| it.items.iter().filter_map(|item| item.find_file(&it.name, files)))
                .filter(|path| part == Part::Content || path.ends_with(HISTORY_KEY))
                .collect(),
            Part::Catalog => {
                let paths = files.by_path.keys().filter(|path| path.starts_with(".mews/catalog"));
                paths.cloned().collect()
            }
            Part::Run => Vec::from_iter(find_last(".json")),
            Part::Keys => Vec::from_iter(find_last(".keys.json")),
            Part::Identity => vec![Path::new(".mews/backup.json").to_owned()],
        };
        paths.retain(|path| {
            !self.damages.iter().any(|it| it.path == *path && it.is_in_files(files))
        });
        paths.get(self.dice.roll(paths.len().max(1))).cloned()
    }
}

/// The object of the first line of a catalog, by the documented format. A delete marker has none.
fn read_first_etag(catalog: &[u8]) -> Option<Content> {
    let line = catalog.split(|byte| *byte == b'\n').next().expect("a line");
    let entry: Value = serde_json::from_slice(line).expect("JSON");
    entry["object"]["etag"].as_str().map(str::to_owned)
}
