//! Stories without an accident: a gallery that grows, and buckets with lifecycle rules. The backup
//! must ask nothing, and must still let the deleted objects expire.

use std::collections::BTreeMap;

use super::{
    checks::{self, Violation},
    owner::VERSIONING,
    story::{Event, Step, Story},
    world::ONE_DAY_RULE,
};
use crate::seeds::read_seeds;

const DAYS: usize = 5;

const NIGHTS: usize = 100;

const WEEK_RULE: &str = "<LifecycleConfiguration><Rule><Filter><Prefix>tmp/</Prefix></Filter>\
     <Status>Enabled</Status><Expiration><Days>7</Days></Expiration></Rule>\
     </LifecycleConfiguration>";

const VERSIONS_RULE: &str = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
     <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>\
     </Rule></LifecycleConfiguration>";

/// Rules round up to midnight, so one of seven days is due after eight.
const DAYS_UNTIL_DUE: usize = 8;

/// The cache's uploads on even and odd days. So on each even day, it loses two thirds of its
/// objects.
const CACHE_UPLOADS: [usize; 2] = [12, 6];

impl Story {
    /// Backs up each day, with all checks.
    pub fn play_ordinary_days(&mut self) -> Result<(), Violation> {
        self.node.site.create_bucket("gallery");
        self.node.site.create_bucket("cache").configure("lifecycle", ONE_DAY_RULE);
        let mut photos = Vec::new();
        for day in 0..DAYS {
            self.use_gallery(day, &mut photos);
            self.use_cache(day);
            self.play_step(Step::BackUp)?;
            checks::check_no_question(&self.node)?;
            self.pass_day();
        }
        Ok(())
    }

    /// Backs up each night with the default `--keep`, and with all checks.
    fn play_ordinary_nights(&mut self) -> Result<(), Violation> {
        self.keep_hours = 30 * 24;
        self.node.site.create_bucket("gallery");
        self.node.site.create_bucket("logs").configure("lifecycle", WEEK_RULE);
        for name in ["dumps", "archive"] {
            let bucket = self.node.site.create_bucket(name);
            bucket.configure("versioning", VERSIONING);
            bucket.configure("lifecycle", VERSIONS_RULE);
        }
        let mut photos = Vec::new();
        let mut replaced = BTreeMap::new();
        for day in 0..NIGHTS {
            self.use_gallery(day, &mut photos);
            self.use_logs(day);
            self.use_dumps(day);
            self.use_archive(day);
            self.expire_versions(day, &mut replaced);
            self.play_step(Step::BackUp)?;
            checks::check_no_question(&self.node)?;
            self.pass_hours(24);
        }
        Ok(())
    }

    /// A week of logs lies beside a few permanent files.
    fn use_logs(&self, day: usize) {
        for number in 0..2 {
            self.put_named_object("logs", &format!("tmp/{day}-{number}"));
            if let Some(due) = day.checked_sub(DAYS_UNTIL_DUE) {
                self.node.send_ok("DELETE", "logs", &format!("tmp/{due}-{number}"), b"");
            }
        }
        if day < 5 {
            self.put_named_object("logs", &format!("permanent-{day}"));
        }
    }

    /// Two keys get a new version each day, so all versions of a run are purged within ten days.
    fn use_dumps(&self, day: usize) {
        for key in ["mail.sql", "shop.sql"] {
            self.node.upload_content("dumps", key, format!("{key} of day {day}").as_bytes());
        }
    }

    /// A quiet bucket, whose few older versions are deleted photos. One deletion is undone.
    fn use_archive(&mut self, day: usize) {
        if day == 0 {
            (0..40).for_each(|number| self.put_named_object("archive", &format!("{number}.jpg")));
        } else if day % 10 == 1 {
            let mut photos = self.node.list_versions("archive");
            photos.retain(|version| version.is_current);
            let key = &photos[self.dice.roll(photos.len())].key;
            self.node.send_ok("DELETE", "archive", key, b"");
        } else if day == 22 {
            let undo = ["undo", "archive", "--since", "2d", "--yes"];
            self.node.run_command(&undo);
        }
    }

    /// Does the work of `VERSIONS_RULE`. `replaced` has the day since which each version is not
    /// current.
    fn expire_versions(&self, day: usize, replaced: &mut BTreeMap<(&str, String, String), usize>) {
        for bucket in ["dumps", "archive"] {
            for version in self.node.list_versions(bucket).iter().filter(|it| !it.is_current) {
                let name = (bucket, version.key.clone(), version.id.clone());
                if day >= *replaced.entry(name).or_insert(day) + DAYS_UNTIL_DUE {
                    self.node.delete_version(bucket, &version.key, &version.id);
                }
            }
        }
    }

    /// Each object has its key as its content, so all differ.
    fn put_named_object(&self, bucket: &str, key: &str) {
        self.node.upload_content(bucket, key, format!("{bucket}/{key}").as_bytes());
    }

    /// As in the tutorial, the first backup has one photo. Each later day brings some. One goes on
    /// each of the first days, and then one a week.
    fn use_gallery(&mut self, day: usize, photos: &mut Vec<String>) {
        if day > 0 && (day < DAYS || day.is_multiple_of(7)) {
            let photo = photos.swap_remove(self.dice.roll(photos.len()));
            self.node.send_ok("DELETE", "gallery", &photo, b"");
        }
        let uploads = match day {
            0 => 1,
            1..DAYS => 4 + self.dice.roll(4),
            _ => 1 + self.dice.roll(2),
        };
        for number in 0..uploads {
            let key = format!("{day}-{number}.jpg");
            self.put_named_object("gallery", &key);
            photos.push(key);
        }
    }

    /// The node applies its rules by an hourly timer, which the test's clock does not move. So the
    /// story deletes the objects that are due. A backup cannot tell the difference.
    fn use_cache(&self, day: usize) {
        let count = CACHE_UPLOADS[day % 2];
        for number in 0..count {
            self.put_named_object("cache", &format!("{day}-{number}"));
            if day >= 2 {
                self.node.send_ok("DELETE", "cache", &format!("{}-{number}", day - 2), b"");
            }
        }
    }
}

fn assert_no_question(play: fn(&mut Story) -> Result<(), Violation>) {
    for seed in read_seeds("BACKUP_SEEDS").unwrap_or(1..2) {
        let mut story = Story::begin(seed, None);
        if let Err(violation) = play(&mut story) {
            panic!("seed {seed}: {:?}: {}", violation.property, violation.text);
        }
        assert!(story.events.contains(&Event::Expiry), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn ordinary_use_raises_no_question() {
    assert_no_question(Story::play_ordinary_days);
}

#[test]
#[ignore = "slow"]
fn hundred_nights_with_expiring_objects_and_versions_raise_no_question() {
    assert_no_question(Story::play_ordinary_nights);
}
