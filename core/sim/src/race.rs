//! Races between requests: a block without references is reaped while a client writes it again, in
//! every order; an upload is aborted after its completion; and conditional writes lose against each
//! other.

use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    crash_matrix::call_ok,
    host::{ClientEvent, HostOptions},
    sim::SingleNodeSim,
};

const ONE_BLOCK: TestContent = TestContent { number: 2, len: 3000 };

const RIVAL_COUNT: u64 = 4;

/// How many events before the file is unlinked the earliest second write begins. Longer than a
/// write takes.
const RACE_WINDOW_EVENTS: u64 = 60;

fn call_for_body(sim: &mut SingleNodeSim, ask: &ClientRequest) -> Result<Vec<u8>, String> {
    match sim.call(ask) {
        Some(response) if response.head.status / 100 == 2 && response.complete => Ok(response.body),
        other => Err(format!("{ask:?} was answered {:?}", other.map(|other| other.head.status))),
    }
}

/// A completed upload cannot be aborted. The guard of the batch refuses it, and the object keeps
/// its data.
///
/// # Errors
/// The first error found.
pub fn abort_after_completion(seed: u64, options: &HostOptions) -> Result<(), String> {
    let mut sim = SingleNodeSim::new(seed, options.clone())?;
    let key = || "key".to_owned();
    let created = call_ok(&mut sim, &ClientRequest::CreateUpload(key()))?;
    let upload = xml_texts(&created, "UploadId").first().map(|id| (*id).to_owned());
    let upload = upload.ok_or_else(|| format!("no upload id in {created}"))?;
    let etag = call_ok(&mut sim, &ClientRequest::UploadPart(key(), upload.clone(), 1, ONE_BLOCK))?;
    call_for_body(&mut sim, &ClientRequest::Complete(key(), upload.clone(), vec![etag]))?;
    match sim.call(&ClientRequest::Abort(key(), upload)).map(|response| response.head.status) {
        Some(404) => {}
        other => return Err(format!("a complete upload is aborted: {other:?}")),
    }
    if call_for_body(&mut sim, &ClientRequest::Get(key()))? != ONE_BLOCK.bytes() {
        return Err("other bytes than were written".to_owned());
    }
    sim.run_until_idle()?;
    sim.check_consistency().into_iter().next().map_or(Ok(()), Err)
}

/// Several clients create each key at once. After the deletion of the winners, no file is left, not
/// even in quarantine.
///
/// # Errors
/// The first error found.
pub fn lose_conditional_writes(seed: u64, options: &HostOptions) -> Result<(), String> {
    let mut sim = SingleNodeSim::new(seed, options.clone())?;
    for round in 0..5 {
        let key = format!("key-{round}");
        for client in 0..RIVAL_COUNT {
            let content = TestContent { number: round * RIVAL_COUNT + client, ..ONE_BLOCK };
            sim.send(&ClientRequest::PutIfAbsent(key.clone(), content));
        }
        let mut statuses = Vec::new();
        while (statuses.len() as u64) < RIVAL_COUNT {
            for event in sim.cluster.step().ok_or("nothing happens any more")? {
                if let ClientEvent::Response(_, response) = event {
                    statuses.push(response.ok_or("a write was broken off")?.head.status);
                }
            }
        }
        statuses.sort_unstable();
        if statuses != [200, 412, 412, 412] {
            return Err(format!("the rivals were answered {statuses:?}"));
        }
        call_for_body(&mut sim, &ClientRequest::Delete(key))?;
    }
    sim.run_until_idle()?;
    if has_block_file(&sim) {
        return Err("the empty store has block files".to_owned());
    }
    sim.check_consistency().into_iter().next().map_or(Ok(()), Err)
}

/// A store with a single block that has just lost its last reference.
fn start_with_dropped_block(seed: u64, options: &HostOptions) -> Result<SingleNodeSim, String> {
    let mut sim = SingleNodeSim::new(seed, options.clone())?;
    call_for_body(&mut sim, &ClientRequest::Put("first".to_owned(), ONE_BLOCK))?;
    call_for_body(&mut sim, &ClientRequest::Delete("first".to_owned()))?;
    Ok(sim)
}

fn has_block_file(sim: &SingleNodeSim) -> bool {
    sim.host().disk().mem.list_files().iter().any(|path| path.contains("/blocks/"))
}

/// Writes the block again, in one run for each of the last events before its file is unlinked.
///
/// # Errors
/// The first error found.
pub fn rewrite_while_reaped(seed: u64, options: &HostOptions) -> Result<u64, String> {
    let mut sim = start_with_dropped_block(seed, options)?;
    let from = sim.event_count();
    while has_block_file(&sim) {
        sim.cluster.step().ok_or("nothing happens any more")?;
    }
    let end = sim.event_count();
    let begin = from.max(end.saturating_sub(RACE_WINDOW_EVENTS));
    for event in begin..=end {
        let mut sim = start_with_dropped_block(seed, options)?;
        while sim.event_count() < event {
            sim.cluster.step().ok_or("nothing happens any more")?;
        }
        let mut written = || {
            call_for_body(&mut sim, &ClientRequest::Put("second".to_owned(), ONE_BLOCK))?;
            let body = call_for_body(&mut sim, &ClientRequest::Get("second".to_owned()))?;
            if body != ONE_BLOCK.bytes() {
                return Err("other bytes than were written".to_owned());
            }
            sim.run_until_idle()?;
            sim.check_consistency().into_iter().next().map_or(Ok(()), Err)
        };
        written().map_err(|error| format!("written again at event {event} of {end}: {error}"))?;
    }
    Ok(end - begin + 1)
}
