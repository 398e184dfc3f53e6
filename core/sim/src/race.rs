//! Races between requests: a block without references is reaped while a client writes it again, in every order; and an
//! upload is aborted after its completion.

use crate::{
    client::{ClientRequest, Content, texts},
    host::Options,
    matrix::ok,
    sim::Sim,
};

const BLOCK: Content = Content { number: 2, len: 3000 };

/// How many events before the file is unlinked the earliest second write begins. Longer than a write takes.
const EVENTS: u64 = 60;

fn ask(sim: &mut Sim, ask: &ClientRequest) -> Result<Vec<u8>, String> {
    match sim.call(ask) {
        Some(received) if received.head.status / 100 == 2 && received.complete => Ok(received.body),
        other => Err(format!("{ask:?} was answered {:?}", other.map(|other| other.head.status))),
    }
}

/// A completed upload cannot be aborted. The guard of the batch refuses it, and the object keeps its data.
///
/// # Errors
/// The first error found.
pub fn aborted_when_complete(seed: u64, options: &Options) -> Result<(), String> {
    let mut sim = Sim::new(seed, options.clone())?;
    let key = || "key".to_owned();
    let created = ok(&mut sim, &ClientRequest::Create(key()))?;
    let upload = texts(&created, "UploadId").first().map(|id| (*id).to_owned());
    let upload = upload.ok_or_else(|| format!("no upload id in {created}"))?;
    let etag = ok(&mut sim, &ClientRequest::Part(key(), upload.clone(), 1, BLOCK))?;
    ask(&mut sim, &ClientRequest::Complete(key(), upload.clone(), vec![etag]))?;
    match sim.call(&ClientRequest::Abort(key(), upload)).map(|received| received.head.status) {
        Some(404) => {}
        other => return Err(format!("a complete upload is aborted: {other:?}")),
    }
    if ask(&mut sim, &ClientRequest::Get(key()))? != BLOCK.bytes() {
        return Err("other bytes than were written".to_owned());
    }
    sim.rest()?;
    sim.check().into_iter().next().map_or(Ok(()), Err)
}

/// A store with a single block that has just lost its last reference.
fn dropped(seed: u64, options: &Options) -> Result<Sim, String> {
    let mut sim = Sim::new(seed, options.clone())?;
    ask(&mut sim, &ClientRequest::Put("first".to_owned(), BLOCK))?;
    ask(&mut sim, &ClientRequest::Delete("first".to_owned()))?;
    Ok(sim)
}

fn has_file(sim: &Sim) -> bool {
    sim.host().disk().mem.files().iter().any(|path| path.contains("/blocks/"))
}

/// Writes the block again, in one run for each of the last events before its file is unlinked.
///
/// # Errors
/// The first error found.
pub fn reaped_and_written(seed: u64, options: &Options) -> Result<u64, String> {
    let mut sim = dropped(seed, options)?;
    let from = sim.handled();
    while has_file(&sim) {
        sim.cluster.step().ok_or("nothing happens any more")?;
    }
    let end = sim.handled();
    let begin = from.max(end.saturating_sub(EVENTS));
    for event in begin..=end {
        let mut sim = dropped(seed, options)?;
        while sim.handled() < event {
            sim.cluster.step().ok_or("nothing happens any more")?;
        }
        let mut written = || {
            ask(&mut sim, &ClientRequest::Put("second".to_owned(), BLOCK))?;
            let body = ask(&mut sim, &ClientRequest::Get("second".to_owned()))?;
            if body != BLOCK.bytes() {
                return Err("other bytes than were written".to_owned());
            }
            sim.rest()?;
            sim.check().into_iter().next().map_or(Ok(()), Err)
        };
        written().map_err(|error| format!("written again at event {event} of {end}: {error}"))?;
    }
    Ok(end - begin + 1)
}
