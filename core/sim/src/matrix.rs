//! The crash matrix: one request, with a crash at every possible place.

use std::fmt;

use crate::{
    client::{ClientRequest, Content, texts},
    host::{Crash, Happened, Options},
    sim::Sim,
};

/// The key of the request.
const KEY: &str = "some/key";

/// Another key, which must not change.
const OTHER: &str = "other";

/// The interrupted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// PUT of a payload that is stored in a row.
    PutSmall,
    PutBlock,
    PutLarge,
    /// PUT of several blocks over an object with several others.
    Overwrite,
    /// PUT of a small payload over an object with several blocks.
    OverwriteSmall,
    /// DELETE of an object with several blocks.
    Delete,
    DeleteSmall,
    /// COPY of an object with several blocks.
    Copy,
    /// COPY of a small object over one with several blocks.
    CopySmall,
    /// UploadPart that replaces a part.
    Part,
    /// CompleteMultipartUpload of two parts, over an object with several blocks.
    Complete,
    /// AbortMultipartUpload with two parts.
    Abort,
}

impl Case {
    pub const ALL: [Self; 12] = [
        Self::PutSmall,
        Self::PutBlock,
        Self::PutLarge,
        Self::Overwrite,
        Self::OverwriteSmall,
        Self::Delete,
        Self::DeleteSmall,
        Self::Copy,
        Self::CopySmall,
        Self::Part,
        Self::Complete,
        Self::Abort,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    /// Before the event with this number, counted from the request.
    pub event: u64,
    /// Inside that event instead of before it, at this step that changes a disk.
    pub inside: Option<u64>,
    pub how: Crash,
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at event {}", self.how, self.event)?;
        self.inside.map_or(Ok(()), |step| write!(f, ", inside it at step {step}"))
    }
}

const SMALL: Content = Content { number: 1, len: 40 };
const BLOCK: Content = Content { number: 2, len: 3000 };
const LARGE: Content = Content { number: 4, len: 5 * 4096 + 100 };
const LARGER: Content = Content { number: 7, len: 7 * 4096 };
/// All parts but the last must have 5 MiB.
const PART: Content = Content { number: 8, len: 5 << 20 };

/// The contents of the key before and after the request, and the request.
struct Plan {
    before: Option<Vec<u8>>,
    after: Option<Vec<u8>>,
    ask: ClientRequest,
}

/// The answer to a successful request: the entity tag, or else the body.
pub(crate) fn ok(sim: &mut Sim, ask: &ClientRequest) -> Result<String, String> {
    match sim.call(ask) {
        Some(received) if received.head.status / 100 == 2 => {
            let etag = received.head.headers.iter().find(|(name, _)| name == "etag");
            let etag = etag.map(|(_, value)| String::from_utf8_lossy(value).into_owned());
            Ok(etag.unwrap_or_else(|| String::from_utf8_lossy(&received.body).into_owned()))
        }
        other => Err(format!("{ask:?} was answered {}", shown(other))),
    }
}

fn shown(received: Option<crate::host::Received>) -> String {
    received.map_or("by nobody".to_owned(), |received| {
        format!("{}: {}", received.head.status, String::from_utf8_lossy(&received.body))
    })
}

/// Creates the state before the request.
fn prepare(sim: &mut Sim, case: Case) -> Result<Plan, String> {
    let key = || KEY.to_owned();
    let put = |content| ClientRequest::Put(KEY.to_owned(), content);
    ok(sim, &ClientRequest::Put(OTHER.to_owned(), LARGE))?;
    let (before, after, ask) = match case {
        Case::PutSmall => (None, Some(SMALL), put(SMALL)),
        Case::PutBlock => (None, Some(BLOCK), put(BLOCK)),
        Case::PutLarge => (None, Some(LARGER), put(LARGER)),
        Case::Overwrite => (Some(LARGE), Some(LARGER), put(LARGER)),
        Case::OverwriteSmall => (Some(LARGER), Some(SMALL), put(SMALL)),
        Case::Delete => (Some(LARGER), None, ClientRequest::Delete(key())),
        Case::DeleteSmall => (Some(SMALL), None, ClientRequest::Delete(key())),
        Case::Copy => (None, Some(LARGE), ClientRequest::Copy(OTHER.to_owned(), key())),
        Case::CopySmall => {
            ok(sim, &ClientRequest::Put(OTHER.to_owned(), SMALL))?;
            (Some(LARGER), Some(SMALL), ClientRequest::Copy(OTHER.to_owned(), key()))
        }
        Case::Part | Case::Complete | Case::Abort => return prepare_upload(sim, case),
    };
    if let Some(before) = before {
        ok(sim, &put(before))?;
    }
    Ok(Plan { before: before.map(Content::bytes), after: after.map(Content::bytes), ask })
}

fn prepare_upload(sim: &mut Sim, case: Case) -> Result<Plan, String> {
    ok(sim, &ClientRequest::Put(KEY.to_owned(), LARGER))?;
    let created = ok(sim, &ClientRequest::Create(KEY.to_owned()))?;
    let upload = texts(&created, "UploadId").first().map(|id| (*id).to_owned());
    let upload = upload.ok_or_else(|| format!("no upload id in {created}"))?;
    // Except for the completion, one small part is enough.
    let parts = if case == Case::Complete { vec![PART, LARGE] } else { vec![LARGE] };
    let mut etags = Vec::new();
    for (part, number) in parts.iter().zip(1..) {
        let ask = ClientRequest::Part(KEY.to_owned(), upload.clone(), number, *part);
        etags.push(ok(sim, &ask)?);
    }
    let before = Some(LARGER.bytes());
    Ok(match case {
        Case::Complete => Plan {
            before,
            after: Some(parts.iter().flat_map(|part| part.bytes()).collect()),
            ask: ClientRequest::Complete(KEY.to_owned(), upload, etags),
        },
        Case::Part => {
            let ask = ClientRequest::Part(KEY.to_owned(), upload, 1, BLOCK);
            Plan { after: before.clone(), before, ask }
        }
        Case::Abort
        | Case::PutSmall
        | Case::PutBlock
        | Case::PutLarge
        | Case::Overwrite
        | Case::OverwriteSmall
        | Case::Delete
        | Case::DeleteSmall
        | Case::Copy
        | Case::CopySmall => {
            let ask = ClientRequest::Abort(KEY.to_owned(), upload);
            Plan { after: before.clone(), before, ask }
        }
    })
}

/// The number of events from the request to its answer, and a few more.
///
/// # Errors
/// If the request does not get the expected answer.
pub fn events(case: Case, seed: u64, options: &Options) -> Result<u64, String> {
    let mut sim = Sim::new(seed, options.clone())?;
    let plan = prepare(&mut sim, case)?;
    let start = sim.handled();
    ok(&mut sim, &plan.ask)?;
    Ok(sim.handled() - start + 4)
}

/// Crashes at one place, restarts, and checks everything. Returns all errors.
pub fn run(case: Case, seed: u64, at: At, options: &Options) -> Vec<String> {
    let mut wrong = Vec::new();
    if let Err(error) = crash(case, seed, at, options, &mut wrong) {
        wrong.push(error);
    }
    wrong.iter().map(|wrong| format!("{case:?}, seed {seed}, {at}: {wrong}")).collect()
}

fn crash(
    case: Case,
    seed: u64,
    at: At,
    options: &Options,
    wrong: &mut Vec<String>,
) -> Result<(), String> {
    let mut sim = Sim::new(seed, options.clone())?;
    let plan = prepare(&mut sim, case)?;
    let acknowledged = break_off(&mut sim, &plan.ask, at)?;
    sim.crash_and_boot(at.how).map_err(|error| format!("it does not start again: {error}"))?;

    let found = get(&mut sim, KEY)?;
    let new = found == plan.after;
    if acknowledged && !new {
        wrong.push("what was acknowledged is lost".to_owned());
    }
    if !new && found != plan.before {
        let len = found.as_ref().map(Vec::len);
        wrong.push(format!("neither the old nor the new object, but {len:?} bytes"));
    }
    let other = if case == Case::CopySmall { SMALL } else { LARGE };
    if get(&mut sim, OTHER)? != Some(other.bytes()) {
        wrong.push("another object is not what it was".to_owned());
    }
    sim.rest()?;
    wrong.extend(sim.check());
    if get(&mut sim, KEY)? != found {
        wrong.push("the object has changed while the node came to rest".to_owned());
    }
    let listed = ok(&mut sim, &ClientRequest::List(10, None))?;
    if texts(&listed, "Key").contains(&KEY) != found.is_some() {
        wrong.push("the listing does not say what GET says".to_owned());
    }
    ok(&mut sim, &ClientRequest::Put(KEY.to_owned(), LARGE))?;
    if get(&mut sim, KEY)? != Some(LARGE.bytes()) {
        wrong.push("the store does not take a new object".to_owned());
    }
    Ok(())
}

/// Sends the request and runs until the crash point. Returns whether it was acknowledged by then.
fn break_off(sim: &mut Sim, ask: &ClientRequest, at: At) -> Result<bool, String> {
    let start = sim.handled();
    let number = sim.send(ask);
    let mut acknowledged = false;
    loop {
        let reached = sim.handled() - start == at.event;
        match at.inside {
            None if reached => return Ok(acknowledged),
            Some(step) if reached => {
                let (disk_image, disk) = (sim.host().disk_image(), sim.host().disk());
                disk_image.stop_at(disk_image.steps() + step);
                disk.mem.fail_at(disk.mem.steps() + step, true);
                // No client receives answers after the power failure.
                sim.cluster.step();
                return Ok(acknowledged);
            }
            None | Some(_) => {}
        }
        for happened in sim.cluster.step().ok_or("nothing happens any more")? {
            if let Happened::Answered(answered, received) = happened
                && answered == number
            {
                match received {
                    Some(received) if received.head.status / 100 == 2 => acknowledged = true,
                    other => return Err(format!("{ask:?} was answered {}", shown(other))),
                }
            }
        }
    }
}

fn get(sim: &mut Sim, key: &str) -> Result<Option<Vec<u8>>, String> {
    match sim.call(&ClientRequest::Get(key.to_owned())) {
        Some(received) if received.head.status == 200 && received.complete => {
            Ok(Some(received.body))
        }
        Some(received) if received.head.status == 404 => Ok(None),
        Some(received) if received.head.status == 200 => {
            Err(format!("GET {key} broke off after {} bytes", received.body.len()))
        }
        other => Err(format!("GET {key} was answered {}", shown(other))),
    }
}

/// Crashes before and inside every event, for one case and one seed. Returns the number of crashes, or the errors.
///
/// # Errors
/// All errors, one per line.
pub fn sweep(case: Case, seed: u64, options: &Options) -> Result<u64, Vec<String>> {
    let events = events(case, seed, options).map_err(|error| vec![format!("{case:?}: {error}")])?;
    let mut wrong = Vec::new();
    let mut crashes = 0;
    for event in 0..=events {
        // In turns, so that a sweep over a few seeds crashes each place in each way.
        let turn = event + seed;
        let how = if turn % 4 == 3 { Crash::Kill } else { Crash::Power };
        wrong.extend(run(case, seed, At { event, inside: None, how }, options));
        let inside = Some(turn % 23);
        wrong.extend(run(case, seed, At { event, inside, how: Crash::Power }, options));
        crashes += 2;
    }
    if wrong.is_empty() { Ok(crashes) } else { Err(wrong) }
}
