//! Deals stories from seeds: a few chapters, with further steps between theirs.

use std::collections::BTreeSet;

use super::{
    Dice,
    access::Mandate,
    chapters::{
        self, CHAPTERS, Chapter, EMPTIED_BUCKET, FULL_DISK, KILLED_RUN, LONG_JUMP, SHORT_JUMP,
    },
    commands::{Cue, Interference, to_strings},
    story::{
        Action::*,
        BUCKETS, Event, Scope,
        Step::{self, *},
        Story, Twist,
    },
};
use crate::seeds::{play_all, read_seeds};

const CHAPTERS_PER_STORY: usize = 2;

/// A *round* is a range of seeds that begins at a multiple of this number. It has each chapter.
const STORIES_PER_ROUND: usize = CHAPTERS.len().div_ceil(CHAPTERS_PER_STORY);

/// They may precede any step.
const SURPRISES: &[Step] = &[
    Act(Upload),
    Act(Overwrite),
    Act(Delete),
    Act(RenameObject),
    Act(RenameBucket),
    Act(Empty),
    Act(Publish),
    Act(Unpublish),
    Act(Grant),
    Act(Withdraw),
    Act(Rotate),
    Act(EndDoubt),
    Act(PassDay),
    Act(SHORT_JUMP),
    Act(LONG_JUMP),
    Act(LoseObject),
    Act(Purge),
    Act(ReuseName),
    Act(CopyFolder),
    Act(SwapDisks),
    Act(Exclude),
    BackUpWith(Twist::Selection),
    KILLED_RUN,
    KILLED_RUN,
    FULL_DISK,
    KillRestore(Scope::Buckets),
    Restore(Scope::Overwrite),
];

fn play_steps(name: &str, story: &mut Story, steps: &[Step]) {
    for step in steps {
        if let Err(violation) = story.play_step(*step) {
            panic!("{name}: {:?}: {}", violation.property, violation.text);
        }
    }
}

/// Each round shuffles the chapters anew, and deals them to its seeds.
fn deal_chapters(seed: u64) -> Vec<&'static Chapter> {
    let round = seed / STORIES_PER_ROUND as u64;
    let place = seed as usize % STORIES_PER_ROUND;
    let mut dice = Dice(round);
    let mut deck: Vec<_> = CHAPTERS.iter().collect();
    for last in (1..deck.len()).rev() {
        deck.swap(last, dice.roll(last + 1));
    }
    deck.into_iter().cycle().skip(place * CHAPTERS_PER_STORY).take(CHAPTERS_PER_STORY).collect()
}

fn play_seed(seed: u64) -> Story {
    let name = format!("seed {seed}");
    let mut dice = Dice(!seed);
    let mut story = Story::begin(seed, None);
    story.varies_moments = true;
    for chapter in deal_chapters(seed) {
        story.log.add(format!("== {name}: {}", chapter.name));
        story.focus = dice.roll(BUCKETS + 1);
        // Otherwise, few commands could succeed, and nothing could expire.
        let mut steps = Vec::from_iter((dice.roll(4) > 0).then_some(Act(EndDoubt)));
        steps.push(Act(Upload));
        steps.extend((dice.roll(10) == 0).then_some(Act(KeepHistory)));
        for step in chapter.list_steps() {
            if dice.roll(4) == 0 {
                steps.push(SURPRISES[dice.roll(SURPRISES.len())]);
            }
            steps.push(step);
        }
        play_steps(&name, &mut story, &steps);
    }
    play_steps(&name, &mut story, &[RestoreAsPrinted]);
    story
}

/// Without these, a backup that expires nothing and a restore that gives no access would pass.
fn list_expected_events() -> BTreeSet<Event> {
    let mut events = BTreeSet::from([
        Event::Agreement,
        Event::Expiry,
        Event::FullDisk,
        Event::RefusedExport,
        Event::PrintedRestore,
        Event::PrintedRecovery,
        Event::Access(Mandate::NewStore),
        Event::Access(Mandate::Consent),
    ]);
    for code in [Some(0), Some(1), None] {
        events.extend([Event::BackupExit(code), Event::RestoreExit(code)]);
    }
    for step in CHAPTERS.iter().flat_map(Chapter::list_steps) {
        if let Act(action) = step {
            events.insert(Event::Between(action));
        } else if let BackUpDuring(actions) = step {
            events.extend(actions.iter().copied().map(Event::During));
        }
    }
    events
}

/// Without surprises, each kill and each action meets its command at the worst moment.
#[test]
#[ignore = "slow"]
fn each_chapter_holds_by_itself() {
    let events = play_all(CHAPTERS, |chapter| {
        let mut story = Story::begin(1, None);
        story.log.add(format!("== {}", chapter.name));
        play_steps(chapter.name, &mut story, &chapter.list_steps());
        story.events
    });
    let events = BTreeSet::from_iter(events.into_iter().flatten());
    let lacking: Vec<_> = list_expected_events().difference(&events).copied().collect();
    assert!(lacking.is_empty(), "no chapter has {lacking:?}");
}

#[test]
#[ignore = "slow"]
fn backup_and_restore_hold_against_an_owner_and_a_world() {
    let seeds = read_seeds("BACKUP_SEEDS").unwrap_or(0..STORIES_PER_ROUND as u64);
    play_all(&Vec::from_iter(seeds), |seed| drop(play_seed(*seed)));
}

#[test]
#[ignore = "left to .ci/run"]
fn routine_of_an_owner_holds() {
    let routine = [
        chapters::ROLLED_BACK_BEFORE_FIRST_RUN,
        chapters::ROTATING_DISKS,
        chapters::EXCLUDED_SECRET,
        chapters::ERASED_OBJECT,
    ];
    play_all(&routine, |chapter| {
        play_steps(chapter.name, &mut Story::begin(1, None), &chapter.list_steps());
    });
}

/// The story's own checks cannot tell which run an age means, so this one is written out.
#[test]
#[ignore = "left to .ci/run"]
fn restore_with_an_age_is_not_repeated_with_a_later_run() {
    let story = &mut Story::begin(1, None);
    let bucket = story.pick_bucket();
    let list_contents = |story: &Story| {
        Vec::from_iter(story.node.read_objects(&bucket).into_values().map(|it| it.content))
    };
    let originals = list_contents(story);
    play_steps("attack", story, &[BackUp, Act(Encrypt), Act(PassDay), BackUp, Act(PassDay)]);
    let path = story.format_backup_path();
    let restore = |story: &mut Story, at: &str, interference: Interference<'_>| {
        let args = ["restore", &path, "--at", at, "--overwrite", "--objects-only", "--yes"];
        story.run_mews(to_strings(&args), &interference)
    };
    for _ in 0..2 {
        let kill = Interference { cues: vec![Cue::Upload(3)], kills: true, ..<_>::default() };
        assert_eq!(restore(story, "2d", kill).code, None);
    }
    story.pass_day();
    let refused = restore(story, "2d", Interference::default());
    assert!(refused.code == Some(1) && refused.output.contains(&format!("{path} --at 1 ")));
    assert!(restore(story, "1", Interference::default()).is_success());
    assert_eq!(list_contents(story), originals);
}

#[test]
fn each_round_of_seeds_has_every_chapter() {
    for first in [0, 7 * STORIES_PER_ROUND as u64] {
        let dealt = (first..).take(STORIES_PER_ROUND).flat_map(deal_chapters);
        assert_eq!(dealt.map(|it| it.name).collect::<BTreeSet<_>>().len(), CHAPTERS.len());
    }
}

/// Otherwise, a backup that never expires anything would pass.
#[test]
#[ignore = "slow"]
fn emptied_bucket_expires_once_the_owner_has_agreed() {
    let mut story = Story::begin(1, None);
    let mut steps = EMPTIED_BUCKET.list_steps();
    steps.extend([BackUpWith(Twist::Agreement), Act(PassDay), BackUp]);
    play_steps(EMPTIED_BUCKET.name, &mut story, &steps);
    assert!(story.events.is_superset(&[Event::Agreement, Event::Expiry].into()));
}
