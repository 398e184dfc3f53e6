//! Undos without faults, which must succeed at the first attempt.

use std::time::Duration;

use mews_core::{
    effect::{Effect, PeerEffect},
    id::NodeId,
};

use super::{
    BLOCK_SIZE, HOUR,
    ledger::Harm,
    meanwhile::Meanwhile,
    operator::{Attempt, Report},
    story::Story,
};
use crate::{client::ClientRequest, planted::UNDO_RETURNS, scripts::SECOND, stress::Stress};

const MANY_OBJECTS: usize = 2_000;

/// For the plan and the work together: 500 objects a second.
const MANY_OBJECTS_TIME_MAX: Duration = Duration::from_secs(4);

/// Four hosts share three copies, so no snapshot has all objects. One command brings them back, and
/// sends no block.
pub(super) fn undo_with_four_hosts(stress: &mut Stress) -> Result<(), String> {
    let mut story = Story::new(stress);
    story.write_old_objects()?;
    story.wait_for_first_snapshots()?;
    story.end_day()?;
    story.pass_time(HOUR)?;
    story.begin_accident();
    let deleted = story.ledger.len();
    for index in 0..deleted {
        story.delete_object(index)?;
        story.ledger[index].harm = Harm::Deleted;
    }
    story.write_new_key()?;
    story.settle()?;
    story.pass_time(3 * HOUR)?;
    story.wait_awake(10 * SECOND)?;

    for host in &mut story.stress.cluster.hosts {
        host.hold_effects(Some(is_block_store));
    }
    let report = undo_once(&mut story, deleted);
    for host in &mut story.stress.cluster.hosts {
        if host.held_count() > 0 {
            return Err(format!("host {} sends a block that its holders have", host.number));
        }
        host.hold_effects(None);
    }
    let command = story.build_command();
    story.judge_keys(&command, &report?)?;
    story.check_access()?;
    story.check_leftovers()
}

fn is_block_store(effect: &Effect, _: NodeId) -> bool {
    matches!(effect, Effect::At(_, PeerEffect::StoreBlock { .. }))
}

/// Disks take no time, and each round trip takes 30 ms. So the time of the undo is the same on
/// every machine.
pub(super) fn undo_many_objects(stress: &mut Stress) -> Result<(), String> {
    stress.cluster.world.has_exact_timing = true;
    let mut story = Story::new(stress);
    let mut objects = Vec::new();
    for number in 0..MANY_OBJECTS {
        let key = format!("many/{number:04}");
        let len = if number.is_multiple_of(2) { 48 } else { BLOCK_SIZE as usize };
        let content = story.create_content(len);
        story.expect_success(&ClientRequest::Put(key.clone(), content))?;
        objects.push((key, content));
    }
    story.wait_for_first_snapshots()?;
    story.end_day()?;
    story.pass_time(HOUR)?;
    story.begin_accident();
    for page in objects.chunks(1_000) {
        let keys = page.iter().map(|(key, _)| key.clone()).collect();
        story.expect_success(&ClientRequest::DeleteObjects(keys))?;
    }
    // The data is dropped meanwhile, so that only the holds keep the blocks.
    story.pass_time(HOUR)?;
    story.wait_awake(10 * SECOND)?;

    let began = story.now();
    undo_once(&mut story, MANY_OBJECTS)?;
    let took = story.now().since(began);
    if took >= MANY_OBJECTS_TIME_MAX {
        return Err(format!("the undo of {MANY_OBJECTS} objects takes {took:?}"));
    }
    for (key, content) in objects {
        if story.expect_success(&ClientRequest::Get(key.clone()))?.body != content.bytes() {
            return Err(format!("{UNDO_RETURNS}: {key} has other bytes"));
        }
    }
    Ok(())
}

/// The command must announce and restore exactly this many objects, and name none.
fn undo_once(story: &mut Story<'_>, deleted: usize) -> Result<Report, String> {
    let command = story.build_command();
    let mut meanwhile = Meanwhile::calm(story);
    let report = match story.run_command(&mut meanwhile, &command)? {
        Attempt::Done(report) => report,
        Attempt::Failed(message) => return Err(format!("{UNDO_RETURNS}: {message}")),
    };
    let is_whole = report.omitted.is_empty() && report.missing_nodes.is_empty();
    if is_whole && [report.planned, report.restored] == [deleted as u64; 2] {
        return Ok(report);
    }
    Err(format!("{UNDO_RETURNS}: {deleted} objects were deleted, but the undo says {report:?}"))
}
