//! The crash matrix: one request, with a crash at every possible place.

use std::fmt;

use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    host::{ClientEvent, Crash, HostOptions},
    sim::SingleNodeSim,
};

/// The key of the request.
const KEY: &str = "some/key";

/// Another key, which must not change.
const OTHER_KEY: &str = "other";

/// The interrupted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashCase {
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

impl CrashCase {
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
pub struct CrashPoint {
    /// Before the event with this number, counted from the request.
    pub event: u64,
    /// Inside that event instead of before it, at this step that changes a disk.
    pub disk_step: Option<u64>,
    pub how: Crash,
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at event {}", self.how, self.event)?;
        self.disk_step.map_or(Ok(()), |step| write!(f, ", inside it at step {step}"))
    }
}

const SMALL: TestContent = TestContent { number: 1, len: 40 };
const ONE_BLOCK: TestContent = TestContent { number: 2, len: 3000 };
const LARGE: TestContent = TestContent { number: 4, len: 5 * 4096 + 100 };
const LARGER: TestContent = TestContent { number: 7, len: 7 * 4096 };
/// All parts but the last must have 5 MiB.
const FULL_PART: TestContent = TestContent { number: 8, len: 5 << 20 };

/// The contents of the key before and after the request, and the request.
struct PreparedCase {
    before: Option<Vec<u8>>,
    after: Option<Vec<u8>>,
    s3_op: ClientRequest,
}

/// The answer to a successful request: the entity tag, or else the body.
pub(crate) fn call_ok(sim: &mut SingleNodeSim, s3_op: &ClientRequest) -> Result<String, String> {
    match sim.call(s3_op) {
        Some(response) if response.head.status / 100 == 2 => {
            let etag = response.head.headers.iter().find(|(name, _)| name == "etag");
            let etag = etag.map(|(_, value)| String::from_utf8_lossy(value).into_owned());
            Ok(etag.unwrap_or_else(|| String::from_utf8_lossy(&response.body).into_owned()))
        }
        other => Err(format!("{s3_op:?} was answered {}", describe_response(other))),
    }
}

fn describe_response(response: Option<crate::host::HttpResponse>) -> String {
    response.map_or("by nobody".to_owned(), |response| {
        format!("{}: {}", response.head.status, String::from_utf8_lossy(&response.body))
    })
}

/// Creates the state before the request.
fn prepare_case(sim: &mut SingleNodeSim, case: CrashCase) -> Result<PreparedCase, String> {
    let key = || KEY.to_owned();
    let put = |content| ClientRequest::Put(KEY.to_owned(), content);
    call_ok(sim, &ClientRequest::Put(OTHER_KEY.to_owned(), LARGE))?;
    let (before, after, s3_op) = match case {
        CrashCase::PutSmall => (None, Some(SMALL), put(SMALL)),
        CrashCase::PutBlock => (None, Some(ONE_BLOCK), put(ONE_BLOCK)),
        CrashCase::PutLarge => (None, Some(LARGER), put(LARGER)),
        CrashCase::Overwrite => (Some(LARGE), Some(LARGER), put(LARGER)),
        CrashCase::OverwriteSmall => (Some(LARGER), Some(SMALL), put(SMALL)),
        CrashCase::Delete => (Some(LARGER), None, ClientRequest::Delete(key())),
        CrashCase::DeleteSmall => (Some(SMALL), None, ClientRequest::Delete(key())),
        CrashCase::Copy => (None, Some(LARGE), ClientRequest::Copy(OTHER_KEY.to_owned(), key())),
        CrashCase::CopySmall => {
            call_ok(sim, &ClientRequest::Put(OTHER_KEY.to_owned(), SMALL))?;
            (Some(LARGER), Some(SMALL), ClientRequest::Copy(OTHER_KEY.to_owned(), key()))
        }
        CrashCase::Part | CrashCase::Complete | CrashCase::Abort => {
            return prepare_upload(sim, case);
        }
    };
    if let Some(before) = before {
        call_ok(sim, &put(before))?;
    }
    Ok(PreparedCase {
        before: before.map(TestContent::bytes),
        after: after.map(TestContent::bytes),
        s3_op,
    })
}

fn prepare_upload(sim: &mut SingleNodeSim, case: CrashCase) -> Result<PreparedCase, String> {
    call_ok(sim, &ClientRequest::Put(KEY.to_owned(), LARGER))?;
    let created = call_ok(sim, &ClientRequest::CreateUpload(KEY.to_owned()))?;
    let upload = xml_texts(&created, "UploadId").first().map(|id| (*id).to_owned());
    let upload = upload.ok_or_else(|| format!("no upload id in {created}"))?;
    // Except for the completion, one small part is enough.
    let parts = if case == CrashCase::Complete { vec![FULL_PART, LARGE] } else { vec![LARGE] };
    let mut etags = Vec::new();
    for (part, number) in parts.iter().zip(1..) {
        let s3_op = ClientRequest::UploadPart(KEY.to_owned(), upload.clone(), number, *part);
        etags.push(call_ok(sim, &s3_op)?);
    }
    let before = Some(LARGER.bytes());
    Ok(match case {
        CrashCase::Complete => PreparedCase {
            before,
            after: Some(parts.iter().flat_map(|part| part.bytes()).collect()),
            s3_op: ClientRequest::Complete(KEY.to_owned(), upload, etags),
        },
        CrashCase::Part => {
            let s3_op = ClientRequest::UploadPart(KEY.to_owned(), upload, 1, ONE_BLOCK);
            PreparedCase { after: before.clone(), before, s3_op }
        }
        CrashCase::Abort
        | CrashCase::PutSmall
        | CrashCase::PutBlock
        | CrashCase::PutLarge
        | CrashCase::Overwrite
        | CrashCase::OverwriteSmall
        | CrashCase::Delete
        | CrashCase::DeleteSmall
        | CrashCase::Copy
        | CrashCase::CopySmall => {
            let s3_op = ClientRequest::Abort(KEY.to_owned(), upload);
            PreparedCase { after: before.clone(), before, s3_op }
        }
    })
}

/// The number of events from the request to its answer, and a few more.
///
/// # Errors
/// If the request does not get the expected answer.
pub fn count_events(case: CrashCase, seed: u64, options: &HostOptions) -> Result<u64, String> {
    let mut sim = SingleNodeSim::new(seed, options.clone())?;
    let plan = prepare_case(&mut sim, case)?;
    let start = sim.event_count();
    call_ok(&mut sim, &plan.s3_op)?;
    Ok(sim.event_count() - start + 4)
}

/// Crashes at one place, restarts, and checks everything. Returns all errors.
pub fn run_crash_point(
    case: CrashCase,
    seed: u64,
    at: CrashPoint,
    options: &HostOptions,
) -> Vec<String> {
    let mut errors = Vec::new();
    if let Err(error) = crash_and_verify(case, seed, at, options, &mut errors) {
        errors.push(error);
    }
    errors.iter().map(|errors| format!("{case:?}, seed {seed}, {at}: {errors}")).collect()
}

fn crash_and_verify(
    case: CrashCase,
    seed: u64,
    at: CrashPoint,
    options: &HostOptions,
    errors: &mut Vec<String>,
) -> Result<(), String> {
    let mut sim = SingleNodeSim::new(seed, options.clone())?;
    let plan = prepare_case(&mut sim, case)?;
    let acknowledged = run_to_crash_point(&mut sim, &plan.s3_op, at)?;
    sim.crash_and_boot(at.how).map_err(|error| format!("it does not start again: {error}"))?;

    let found = get_object(&mut sim, KEY)?;
    let new = found == plan.after;
    if acknowledged && !new {
        errors.push("what was acknowledged is lost".to_owned());
    }
    if !new && found != plan.before {
        let len = found.as_ref().map(Vec::len);
        errors.push(format!("neither the old nor the new object, but {len:?} bytes"));
    }
    let other = if case == CrashCase::CopySmall { SMALL } else { LARGE };
    if get_object(&mut sim, OTHER_KEY)? != Some(other.bytes()) {
        errors.push("another object is not what it was".to_owned());
    }
    sim.run_until_idle()?;
    errors.extend(sim.check_consistency());
    if get_object(&mut sim, KEY)? != found {
        errors.push("the object has changed while the node came to rest".to_owned());
    }
    let listed = call_ok(&mut sim, &ClientRequest::List(10, None))?;
    if xml_texts(&listed, "Key").contains(&KEY) != found.is_some() {
        errors.push("the listing does not say what GET says".to_owned());
    }
    call_ok(&mut sim, &ClientRequest::Put(KEY.to_owned(), LARGE))?;
    if get_object(&mut sim, KEY)? != Some(LARGE.bytes()) {
        errors.push("the store does not take a new object".to_owned());
    }
    Ok(())
}

/// Sends the request and runs until the crash point. Returns whether it was acknowledged by then.
fn run_to_crash_point(
    sim: &mut SingleNodeSim,
    s3_op: &ClientRequest,
    at: CrashPoint,
) -> Result<bool, String> {
    let start = sim.event_count();
    let number = sim.send(s3_op);
    let mut acknowledged = false;
    loop {
        let reached = sim.event_count() - start == at.event;
        match at.disk_step {
            None if reached => return Ok(acknowledged),
            Some(step) if reached => {
                let disk_image = sim.host().disk_image();
                let disk = sim.host().disk();
                disk_image.stop_at(disk_image.steps() + step);
                disk.mem.fail_at_step(disk.mem.steps() + step, true);
                // No client receives answers after the power failure.
                sim.cluster.step();
                return Ok(acknowledged);
            }
            None | Some(_) => {}
        }
        for happened in sim.cluster.step().ok_or("nothing happens any more")? {
            if let ClientEvent::Response(answered, response) = happened
                && answered == number
            {
                match response {
                    Some(response) if response.head.status / 100 == 2 => acknowledged = true,
                    other => {
                        return Err(format!("{s3_op:?} was answered {}", describe_response(other)));
                    }
                }
            }
        }
    }
}

fn get_object(sim: &mut SingleNodeSim, key: &str) -> Result<Option<Vec<u8>>, String> {
    match sim.call(&ClientRequest::Get(key.to_owned())) {
        Some(response) if response.head.status == 200 && response.complete => {
            Ok(Some(response.body))
        }
        Some(response) if response.head.status == 404 => Ok(None),
        Some(response) if response.head.status == 200 => {
            Err(format!("GET {key} broke off after {} bytes", response.body.len()))
        }
        other => Err(format!("GET {key} was answered {}", describe_response(other))),
    }
}

/// Crashes before and inside every event, for one case and one seed. Returns the number of crashes,
/// or the errors.
///
/// # Errors
/// All errors, one per line.
pub fn sweep_crash_points(
    case: CrashCase,
    seed: u64,
    options: &HostOptions,
) -> Result<u64, Vec<String>> {
    let events =
        count_events(case, seed, options).map_err(|error| vec![format!("{case:?}: {error}")])?;
    let mut errors = Vec::new();
    let mut crashes = 0;
    for event in 0..=events {
        // In turns, so that a sweep over a few seeds crashes each place in each way.
        let turn = event + seed;
        let how = if turn % 4 == 3 { Crash::Kill } else { Crash::Power };
        errors.extend(run_crash_point(
            case,
            seed,
            CrashPoint { event, disk_step: None, how },
            options,
        ));
        let disk_step = Some(turn % 23);
        errors.extend(run_crash_point(
            case,
            seed,
            CrashPoint { event, disk_step, how: Crash::Power },
            options,
        ));
        crashes += 2;
    }
    if errors.is_empty() { Ok(crashes) } else { Err(errors) }
}
