//! Random migrations from two old stores into one cluster.
//!
//! A *story* is a sequence of steps: applications and administrators act on either side, and
//! imports run in between. After each import, [`checks`] compares what all stores show. A *chapter*
//! is a few steps that put one property at stake. A seed plays two chapters, with random steps
//! between theirs.
//!
//! The old stores are daemons of Mews, which a story reads either with the IDs of their buckets, or
//! as plain S3 stores. The stories cover no versioned buckets, and nobody acts during an import.

mod chapters;
mod checks;
mod run;
mod store;
mod story;

use chapters::{CHAPTERS, MANUAL, PLANTED_FAULTS, SURPRISES};
use story::{Reading, Step, Story};

use crate::seeds::{Dice, play_all, read_seeds};

fn play_steps(name: &str, story: &mut Story, steps: &[Step]) {
    let violations = story.play_steps(steps);
    assert!(violations.is_empty(), "{name}: {violations:#?}\n{}", story.log.join("\n"));
}

fn play_seed(seed: u64) {
    let name = format!("seed {seed}");
    let mut dice = Dice(!seed);
    let mut story = Story::begin(seed, [Reading::WithIds, Reading::Plain][dice.roll(2)]);
    if dice.roll(4) == 0 {
        play_steps(&name, &mut story, MANUAL);
    }
    for _ in 0..2 {
        let mut steps = Vec::new();
        for step in CHAPTERS[dice.roll(CHAPTERS.len())] {
            while dice.roll(3) == 0 {
                steps.push(SURPRISES[dice.roll(SURPRISES.len())]);
            }
            steps.push(*step);
        }
        play_steps(&name, &mut story, &steps);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn each_chapter_of_an_import_holds_by_itself() {
    let chapters = (0..).zip(CHAPTERS.into_iter().chain([MANUAL]));
    let inputs = chapters.flat_map(|it| [(it, Reading::WithIds), (it, Reading::Plain)]);
    play_all(&Vec::from_iter(inputs), |((number, steps), reading)| {
        play_steps(&format!("chapter {number}"), &mut Story::begin(*number, *reading), steps);
    });
}

#[test]
#[ignore = "left to .ci/run"]
fn random_migrations_hold() {
    let seeds = read_seeds("IMPORT_SEEDS").unwrap_or(0..4);
    play_all(&Vec::from_iter(seeds), |seed| play_seed(*seed));
}

#[test]
#[ignore = "left to .ci/run"]
fn each_property_of_an_import_catches_its_planted_fault() {
    play_all(&PLANTED_FAULTS, |(fault, reading, steps, property)| {
        let mut story = Story::begin(1, *reading);
        story.fault = Some(*fault);
        let violations = story.play_steps(steps);
        let is_caught = violations.iter().any(|violation| violation.0 == *property);
        assert!(is_caught, "{fault:?}: {violations:#?}\n{}", story.log.join("\n"));
    });
}
