//! What the owner does to the store. Each action first creates what it needs, and each change of
//! access proves its effect.

use std::fs;

use super::{
    disk::{Disk, copy_folder},
    story::{BUCKETS, Story},
    survey::{BucketName, Reader, identify_content},
};

/// A filled bucket has so many objects: enough for a backup to ask about their deletion.
const OBJECTS: usize = 12;

/// Large enough for a block, which the world can lose.
const OBJECT_LEN: usize = 9000;

/// The two prefixes of uploads.
pub const PREFIXES: [&str; 2] = ["a/", "b/"];

/// The prefix of renamed objects.
pub const RENAMED_PREFIX: &str = "renamed/";

/// The key whose versions are the history of a bucket.
pub const HISTORY_KEY: &str = "dump";

/// A history has many versions, so they are small.
const DUMP_LEN: usize = 64;

pub const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

impl Story {
    /// Names sort by their age.
    pub fn invent_name(&mut self, stem: &str) -> String {
        self.serial += 1;
        format!("{stem}-{:04}", self.serial)
    }

    /// The bytes are random, so that a block has them uncompressed.
    fn put_new_content(&mut self, bucket: &BucketName, key: &str) {
        let len = if key == HISTORY_KEY { DUMP_LEN } else { OBJECT_LEN };
        let words = (0..len / 4).map(|_| self.dice.roll(u32::MAX as usize) as u32);
        let bytes: Vec<u8> = words.flat_map(u32::to_le_bytes).collect();
        self.history.add_upload(identify_content(&bytes));
        self.node.upload_content(bucket.main_alias(), key, &bytes);
    }

    /// The bucket in focus.
    pub fn pick_bucket(&mut self) -> BucketName {
        loop {
            let mut buckets = self.node.list_buckets();
            if buckets.len() >= BUCKETS {
                return buckets.swap_remove(self.focus % buckets.len());
            }
            let name = self.invent_name("bucket");
            self.node.run_command(&["bucket", "create", &name]);
        }
    }

    /// The key of the newest readable photo.
    pub fn pick_object(&mut self, bucket: &BucketName) -> String {
        let objects = self.node.read_objects(bucket).into_iter();
        let photos = objects.filter(|(key, object)| object.is_readable && key != HISTORY_KEY);
        let keys = photos.map(|(key, _)| key);
        let newest = keys.max_by_key(|key| key.rsplit('-').next().map(str::to_owned));
        newest.unwrap_or_else(|| self.upload_object(bucket))
    }

    /// Returns its key.
    pub fn upload_object(&mut self, bucket: &BucketName) -> String {
        let key = self.invent_name(&format!("{}photo", PREFIXES[self.serial % PREFIXES.len()]));
        self.put_new_content(bucket, &key);
        key
    }

    /// Fills the bucket, with two objects at least.
    pub fn upload_objects(&mut self) {
        let bucket = self.pick_bucket();
        let lacking = OBJECTS.saturating_sub(self.node.read_objects(&bucket).len());
        for _ in 0..lacking.max(2) {
            self.upload_object(&bucket);
        }
    }

    pub fn overwrite_object(&mut self) {
        let bucket = self.pick_bucket();
        let key = self.pick_object(&bucket);
        self.put_new_content(&bucket, &key);
    }

    pub fn encrypt_bucket(&mut self) {
        let bucket = self.pick_bucket();
        for key in self.node.read_objects(&bucket).keys() {
            self.put_new_content(&bucket, key);
        }
    }

    /// Afterwards, more than three quarters of the versions are not current.
    pub fn keep_history(&mut self) {
        let bucket = self.pick_bucket();
        self.node.send_ok("PUT", bucket.main_alias(), "?versioning=", VERSIONING.as_bytes());
        let versions = self.node.list_versions(bucket.main_alias());
        let current = versions.iter().filter(|version| version.is_current).count();
        for _ in versions.len()..4 * (current + 2) {
            self.put_new_content(&bucket, HISTORY_KEY);
        }
    }

    pub fn purge_versions(&mut self) {
        let bucket = self.pick_bucket();
        self.put_new_content(&bucket, HISTORY_KEY);
        let bucket = bucket.main_alias();
        for version in self.node.list_versions(bucket).iter().filter(|it| !it.is_current) {
            self.node.delete_version(bucket, &version.key, &version.id);
        }
    }

    pub fn delete_object(&mut self) {
        let bucket = self.pick_bucket();
        let key = self.pick_object(&bucket);
        self.node.send_ok("DELETE", bucket.main_alias(), &key, b"");
    }

    /// The content is in the store at every moment.
    pub fn rename_object(&mut self) {
        let bucket = self.pick_bucket();
        let old = self.pick_object(&bucket);
        let new = self.invent_name(&format!("{RENAMED_PREFIX}photo"));
        let bucket = bucket.main_alias();
        let bytes = self.node.send_ok("GET", bucket, &old, b"").body;
        self.node.send_ok("PUT", bucket, &new, &bytes);
        self.node.send_ok("DELETE", bucket, &old, b"");
    }

    pub fn rename_bucket(&mut self) {
        let bucket = self.pick_bucket();
        // It keeps its place among the buckets, and so the focus.
        let stem: Vec<_> = bucket.main_alias().split('-').take(2).collect();
        let name = self.invent_name(&stem.join("-"));
        if self.node.survey_store().find_bucket(&bucket.id).is_some_and(|it| it.is_marked) {
            self.model.renamed_while_marked.push(bucket.clone());
        }
        self.node.run_command(&["bucket", "alias", &bucket.id, &name]);
        for old in &bucket.aliases {
            self.node.run_command(&["bucket", "unalias", old]);
        }
    }

    /// One object may stay.
    pub fn empty_bucket(&mut self) {
        let bucket = self.pick_bucket();
        let objects = self.node.read_objects(&bucket);
        for key in objects.keys().skip(self.dice.roll(2)) {
            self.node.send_ok("DELETE", bucket.main_alias(), key, b"");
        }
    }

    pub fn delete_bucket(&mut self) {
        let bucket = self.pick_bucket();
        self.node.run_command(&["bucket", "delete", &bucket.id, "--force", "--yes"]);
    }

    fn assert_access(&self, reader: Reader, bucket: &BucketName, has_access: bool) {
        let readers = self.node.probe_readers(bucket);
        assert_eq!(readers.contains(&reader), has_access, "{reader:?} of {bucket:?}");
    }

    pub fn publish_bucket(&mut self) {
        let bucket = self.pick_bucket();
        let name = bucket.main_alias();
        if self.dice.roll(3) == 0 {
            let statement = serde_json::json!({
                "Effect": "Allow",
                "Principal": "*",
                "Action": "s3:GetObject",
                "Resource": format!("arn:aws:s3:::{name}/*"),
            });
            let policy = serde_json::json!({ "Statement": statement }).to_string();
            self.node.send_ok("PUT", name, "?policy=", policy.as_bytes());
        } else {
            self.node.run_command(&["bucket", "public", name, "--read"]);
        }
        self.assert_access(Reader::Anonymous, &bucket, true);
    }

    pub fn unpublish_bucket(&mut self) {
        let bucket = self.pick_bucket();
        self.node.send_ok("DELETE", bucket.main_alias(), "?policy=", b"");
        self.node.run_command(&["bucket", "public", bucket.main_alias(), "--off"]);
        self.assert_access(Reader::Anonymous, &bucket, false);
    }

    /// The ID of the guest's key. A new store may lack the earlier one.
    fn pick_guest(&mut self) -> String {
        let last = self.node.secrets.last().map(|(id, _)| id.clone());
        let known = last.filter(|id| self.node.try_command(&["key", "info", id]).is_ok());
        known.unwrap_or_else(|| {
            let name = self.invent_name("guest");
            self.issue_secret(&["key", "create", &name])
        })
    }

    /// Runs a command that gives the guest a secret. Returns the ID of its key.
    fn issue_secret(&mut self, args: &[&str]) -> String {
        let key = self.node.run_command(args);
        let [id, secret] = ["accessKeyId", "secretAccessKey"]
            .map(|field| key[field].as_str().expect("a text").to_owned());
        self.node.secrets.push((id.clone(), secret));
        id
    }

    pub fn grant_access(&mut self) {
        let bucket = self.pick_bucket();
        let guest = self.pick_guest();
        self.node.run_command(&["bucket", "allow", &bucket.id, "--key", &guest, "--read"]);
        let readers = self.node.probe_readers(&bucket);
        assert!(readers.iter().any(|it| *it != Reader::Anonymous), "no guest reads {bucket:?}");
    }

    /// The guest may still read a public bucket.
    pub fn withdraw_access(&mut self) {
        let bucket = self.pick_bucket();
        let guest = self.pick_guest();
        self.node.run_command(&["bucket", "deny", &bucket.id, "--key", &guest, "--read"]);
        if !self.node.probe_readers(&bucket).contains(&Reader::Anonymous) {
            self.assert_access(Reader::Guest(self.node.secrets.len() - 1), &bucket, false);
        }
    }

    pub fn rotate_secret(&mut self) {
        let bucket = self.pick_bucket();
        let guest = self.pick_guest();
        let old = Reader::Guest(self.node.secrets.len() - 1);
        self.issue_secret(&["key", "rotate", &guest]);
        self.assert_access(old, &bucket, false);
    }

    pub fn end_doubt(&mut self) {
        self.correct_clock();
        for bucket in self.node.list_buckets() {
            let objects = self.node.read_objects(&bucket);
            for (key, _) in objects.iter().filter(|(_, object)| !object.is_readable) {
                self.node.send_ok("DELETE", bucket.main_alias(), key, b"");
            }
        }
        self.node.keep_unfinished_buckets();
        self.node.confirm_warning("loss");
        self.has_unconfirmed_loss = false;
        self.needs_adoption |= self.may_be_rolled_back;
    }

    pub fn note_time(&mut self) {
        // Correct the clock first, because no command can tell which runs precede a time from a
        // wrong clock.
        self.correct_clock();
        let time = self.node.format_time();
        self.log.add(format!("noted {time}"));
        self.noted_time = Some((time, self.history.upload_numbers.len()));
    }

    pub fn save_image(&mut self) {
        // End all doubts first, so that the story need not remember which ones the image has.
        self.end_doubt();
        let image = tempfile::tempdir().expect("a folder");
        self.node.stop_daemon();
        copy_folder("-a", &self.node.site.daemon.dir().join("."), image.path());
        self.node.start_again();
        self.image = Some(image);
        self.acknowledgements_in_image = self.acknowledgements;
    }

    /// Returns false if there is no backup yet.
    pub fn copy_backup(&mut self) -> bool {
        if !fs::exists(self.disk.locate_backup()).expect("a path") {
            return false;
        }
        let disk = Disk::create();
        copy_folder("-r", &self.disk.locate_backup(), &disk.locate_backup());
        self.disk = disk;
        true
    }

    /// Returns false if the store has no report.
    pub fn forget_report(&mut self) -> bool {
        let Some(report) = self.node.find_report(&self.format_backup_path()) else { return false };
        self.node.run_command(&["backup", "forget", report["name"].as_str().expect("a name")]);
        true
    }

    pub fn correct_clock(&mut self) {
        self.node.clock.set_lead(self.hour);
        self.node.confirm_clock();
        self.is_clock_wrong = false;
    }
}
