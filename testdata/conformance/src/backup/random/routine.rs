//! The owner's routine: two disks that take turns, and a nightly command that leaves secrets out.

use std::{fs, mem::swap, path::Path, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    checks::{Outcome, Property, Violation},
    model::Model,
    story::Story,
    survey::identify_content,
    world::Damage,
};
use crate::daemon::BUCKET;

/// The secrets are in the bucket that no survey looks at.
pub const SECRETS: &str = "*/secret/";

/// The disk that is not mounted, with the fields of the [`Story`] that belong to one disk.
pub struct Shelf {
    place: TempDir,
    pub model: Model,
    damages: Vec<Damage>,
    pub may_be_rolled_back: bool,
    needs_options: bool,
    needs_repair: bool,
    pub needs_adoption: bool,
}

impl Default for Shelf {
    fn default() -> Self {
        Self {
            place: tempfile::tempdir().expect("a folder"),
            model: Model::default(),
            damages: Vec::new(),
            may_be_rolled_back: false,
            needs_options: true,
            needs_repair: false,
            needs_adoption: false,
        }
    }
}

/// The ID of a backup's folder, by the documented format.
fn read_id(backup: &Path) -> Option<Value> {
    let identity = fs::read(backup.join(".mews/backup.json")).ok()?;
    serde_json::from_slice::<Value>(&identity).ok()?.get("id").cloned()
}

fn move_if_present(from: &Path, to: &Path) {
    if fs::exists(from).expect("a path") {
        fs::rename(from, to).expect("a rename");
    }
}

impl Story {
    pub fn swap_disks(&mut self) {
        let shelf = &mut self.shelf;
        let [stored, in_hand] = ["mews", "hand"].map(|name| shelf.place.path().join(name));
        let mounted = self.disk.locate_backup();
        move_if_present(&mounted, &in_hand);
        move_if_present(&stored, &mounted);
        move_if_present(&in_hand, &stored);
        swap(&mut self.model, &mut shelf.model);
        swap(&mut self.damages, &mut shelf.damages);
        swap(&mut self.may_be_rolled_back, &mut shelf.may_be_rolled_back);
        swap(&mut self.needs_options, &mut shelf.needs_options);
        swap(&mut self.needs_repair, &mut shelf.needs_repair);
        swap(&mut self.needs_adoption, &mut shelf.needs_adoption);
        // That is a fact about the store.
        swap(&mut self.model.renamed_while_marked, &mut shelf.model.renamed_while_marked);
    }

    /// Returns false if there is no backup yet.
    pub fn seed_shelf(&mut self) -> bool {
        let mounted = self.disk.locate_backup();
        if !fs::exists(&mounted).expect("a path") {
            return false;
        }
        self.shelf = Shelf {
            model: self.model.clone(),
            damages: self.damages.clone(),
            may_be_rolled_back: self.may_be_rolled_back,
            needs_options: self.needs_options,
            needs_repair: self.needs_repair,
            needs_adoption: self.needs_adoption,
            ..Shelf::default()
        };
        let mut copy = Command::new("rsync");
        let output = copy.arg("-a").args([&mounted, self.shelf.place.path()]).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "rsync: {output:?}");
        true
    }

    /// Whether the two disks still have one ID. A run on one of them then replaces the number by
    /// which the other one would notice a rollback.
    pub fn has_twin_disks(&self) -> bool {
        let id = read_id(&self.disk.locate_backup());
        id.is_some() && id == read_id(&self.shelf.place.path().join("mews"))
    }

    pub fn exclude_secret(&mut self) {
        let key = self.invent_name("secret/letter");
        self.node.upload_content(BUCKET, &key, key.as_bytes());
        self.secrets.insert(key.clone(), identify_content(key.as_bytes()));
    }

    /// An export has no `--exclude`.
    pub fn delete_secrets(&self) {
        for key in self.secrets.keys() {
            self.node.send_ok("DELETE", BUCKET, key, b"");
        }
    }

    /// F. No excluded object reaches the disk, and no advice is a whole command, which would lack
    /// the exclusion.
    pub fn check_exclusion(&self, outcome: &Outcome) -> Result<(), Violation> {
        let copied = self.secrets.iter().find(|(_, it)| outcome.after.files.has_content(it));
        let text = if let Some((key, _)) = copied {
            format!("the backup has the excluded {key}")
        } else if outcome.output.contains(&format!("mews backup {}", self.format_backup_path())) {
            "the run prints a whole command".to_owned()
        } else {
            return Ok(());
        };
        Err(Violation { property: Property::PrintedCommandWorks, text })
    }
}
