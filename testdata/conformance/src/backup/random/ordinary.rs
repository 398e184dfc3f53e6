//! A story without an accident: a gallery that grows, and a cache with a lifecycle rule. The backup
//! must ask nothing, and must still let the deleted objects expire.

use super::{
    checks::{self, Violation},
    read_chosen_seeds,
    story::{Event, Step, Story},
};

const DAYS: usize = 5;

/// Lets objects expire after one day. Rules round up to midnight, so each is due after two days.
const CACHE_RULE: &str = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
     <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

/// The cache's uploads on even and odd days. So on each even day, it loses two thirds of its
/// objects.
const CACHE_UPLOADS: [usize; 2] = [12, 6];

impl Story {
    /// Backs up each day, with all checks.
    pub fn play_ordinary_days(&mut self) -> Result<(), Violation> {
        self.node.site.create_bucket("gallery");
        self.node.site.create_bucket("cache").configure("lifecycle", CACHE_RULE);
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

    /// Each object has its key as its content, so all differ.
    fn put_named_object(&self, bucket: &str, key: &str) {
        self.node.send_ok("PUT", bucket, key, format!("{bucket}/{key}").as_bytes());
    }

    /// As in the tutorial, the first backup has one photo. Each later day brings several, and one
    /// goes.
    fn use_gallery(&mut self, day: usize, photos: &mut Vec<String>) {
        if day > 0 {
            let photo = photos.swap_remove(self.dice.roll(photos.len()));
            self.node.send_ok("DELETE", "gallery", &photo, b"");
        }
        let uploads = if day == 0 { 1 } else { 4 + self.dice.roll(4) };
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

#[test]
#[ignore = "slow"]
fn ordinary_use_raises_no_question() {
    for seed in read_chosen_seeds().unwrap_or(1..2) {
        let mut story = Story::begin(seed, None);
        if let Err(violation) = story.play_ordinary_days() {
            panic!("seed {seed}: {:?}: {}", violation.property, violation.text);
        }
        assert!(story.events.contains(&Event::Expiry), "seed {seed}");
    }
}
