//! Creates the bucket and the objects that workloads need, and deletes them afterwards.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::s3::digest;

use crate::bench::{
    Failure,
    client::{Client, Response},
    load::{self, Keys, Outcome, wall},
    process,
    target::Target,
    work::{Ask, Builder, Kind, Work},
};

/// The maximum number of keys in a multi-object deletion.
const DELETE_MAX: u64 = 1000;

/// The number of connections that create objects in advance.
const MAKERS: usize = 16;

/// A bucket and its contents.
pub struct Stage {
    target: Target,
    signed: bool,
    builder: Builder,
    /// The prefix of all keys in this run, which separates concurrent runs.
    prefix: String,
    /// The series of objects created so far.
    series: BTreeMap<String, Series>,
    /// Whether this run has created the bucket, and so has to delete it.
    made_bucket: bool,
}

enum Series {
    /// This number of objects, created in advance.
    There(u64),
    /// Objects created by a workload.
    Made(Arc<Keys>),
}

impl Stage {
    /// Creates the bucket if it does not exist.
    pub fn open(target: Target, signed: bool) -> Result<Self, Failure> {
        let builder = Builder::new(&target.host, &target.bucket, target.signer.clone(), signed);
        let prefix = format!("bench-{:x}/", wall().0);
        let mut stage =
            Self { target, signed, builder, prefix, series: BTreeMap::new(), made_bucket: false };
        // In some regions, CreateBucket succeeds for an existing own bucket. So only HEAD shows that it exists.
        if stage.ask("HEAD", "", b"", None)?.status == 200 {
            return Ok(stage);
        }
        let answer = stage.ask("PUT", "", b"", None)?;
        match answer.status {
            200 => stage.made_bucket = true,
            409 if String::from_utf8_lossy(&answer.body).contains("BucketAlreadyOwnedByYou") => {}
            _ => return Err(stage.refused("cannot create the bucket", &answer)),
        }
        Ok(stage)
    }

    /// Creates the objects that the workload needs, and runs it. `servers` are the server's processes.
    pub fn measure(&mut self, work: &Work, servers: &[u32]) -> Result<Outcome, Failure> {
        let there = self.prepare(work)?;
        let new = format!("{}new{}-", self.prefix, self.series.len());
        let keys = Arc::new(Keys { there, new: new.clone(), ..Keys::default() });
        self.series.insert(new, Series::Made(keys.clone()));

        let observe = || -> Result<_, Failure> {
            let server = process::sum(servers).map_err(|error| {
                Failure::Failed(format!("cannot read the usage of the server: {error}"))
            })?;
            Ok((server, process::usage(std::process::id()).unwrap_or_default()))
        };
        let before = observe()?;
        let mut outcome = load::run(work, &self.target, self.signed, &keys)?;
        let after = observe()?;
        outcome.own_cpu = after.1.cpu.saturating_sub(before.1.cpu);
        if !servers.is_empty() {
            outcome.cpu = Some(after.0.cpu.saturating_sub(before.0.cpu));
            outcome.peak = Some(after.0.peak);
        }
        Ok(outcome)
    }

    /// The series of objects for the workload. Created unless an earlier one had the same.
    fn prepare(&mut self, work: &Work) -> Result<String, Failure> {
        let name = match work.kind {
            Kind::Put => return Ok(String::new()),
            Kind::List => "list".to_owned(),
            // A deleted series cannot be used by another workload.
            Kind::Delete => format!("delete{}", self.series.len()),
            Kind::Get | Kind::Head | Kind::Mixed => format!("get{}", work.size),
        };
        let series = format!("{}{name}-{}-", self.prefix, work.objects);
        if self.series.contains_key(&series) {
            return Ok(series);
        }
        let making = Work {
            kind: Kind::Put,
            // Objects that are only listed, inspected or deleted can be small.
            size: match work.kind {
                Kind::List | Kind::Delete => 1 << 10,
                Kind::Put | Kind::Get | Kind::Head | Kind::Mixed => work.size,
            },
            connections: MAKERS.min(usize::try_from(work.objects).unwrap_or(MAKERS)),
            threads: 1,
            duration: Duration::from_secs(24 * 3600),
            count: Some(work.objects),
            objects: 0,
            puts: 0,
        };
        let keys = Keys { new: series.clone(), ..Keys::default() };
        self.series.insert(series.clone(), Series::There(work.objects));
        let outcome = load::run(&making, &self.target, self.signed, &keys)?;
        match outcome.errors.iter().next() {
            None => Ok(series),
            Some((code, count)) => Err(Failure::Failed(format!(
                "cannot create the objects for {}: {code} ({count} of {})",
                work.title(),
                work.objects
            ))),
        }
    }

    /// Deletes every object of this run, and the bucket if this run created it.
    pub fn clean(&mut self) -> Result<(), Failure> {
        for (series, kind) in std::mem::take(&mut self.series) {
            let count = match kind {
                Series::There(count) => count,
                Series::Made(keys) => keys.made.load(Ordering::Relaxed),
            };
            for from in (0..count).step_by(DELETE_MAX as usize) {
                self.delete(&series, from..(from + DELETE_MAX).min(count))?;
            }
        }
        if self.made_bucket {
            let answer = self.ask("DELETE", "", b"", None)?;
            if answer.status >= 300 {
                return Err(self.refused("cannot delete the bucket", &answer));
            }
        }
        Ok(())
    }

    fn delete(&mut self, series: &str, range: std::ops::Range<u64>) -> Result<(), Failure> {
        let objects: String = range
            .map(|index| format!("<Object><Key>{}</Key></Object>", Keys::key(series, index)))
            .collect();
        let body = format!(
            "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>{objects}</Delete>"
        );
        let md5 = STANDARD.encode(digest::md5(body.as_bytes()));
        let answer = self.ask("POST", "?delete=", body.as_bytes(), Some(("content-md5", md5)))?;
        let text = String::from_utf8_lossy(&answer.body);
        if answer.status >= 300 || text.contains("<Error>") {
            return Err(self.refused("cannot delete the objects", &answer));
        }
        Ok(())
    }

    /// Sends a request outside any measurement, on its own connection: workloads outlast a server's idle timeout.
    /// Retries for a while if the server asks for that.
    fn ask(
        &mut self,
        method: &str,
        rest: &str,
        body: &[u8],
        header: Option<(&str, String)>,
    ) -> Result<Response, Failure> {
        let until = Instant::now() + Duration::from_secs(30);
        loop {
            let ask = Ask { method, rest, body, header: header.clone() };
            let head = self.builder.head(&ask, wall())?;
            let mut client = Client::new(self.target.addr.clone());
            let answer = smol::block_on(client.request(head, body, method == "HEAD", true));
            match answer {
                Ok(answer) if answer.status == 503 && Instant::now() < until => {
                    std::thread::sleep(Duration::from_millis(500));
                }
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    let endpoint = &self.target.endpoint;
                    return Err(Failure::Failed(format!(
                        "{endpoint}: {error}. Check that the server runs"
                    )));
                }
            }
        }
    }

    fn refused(&self, what: &str, answer: &Response) -> Failure {
        let text = String::from_utf8_lossy(&answer.body);
        let message =
            text.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
        let message = message.map_or("", |(message, _)| message);
        let code = load::trouble(&Ok(answer.clone()), None);
        let code = code.unwrap_or_else(|| format!("status {}", answer.status));
        Failure::Failed(format!("{}: {what}: {code} {message}", self.target.endpoint))
    }
}
