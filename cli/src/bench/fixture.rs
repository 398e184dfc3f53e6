//! Creates the bucket and the objects that workloads need, and deletes them afterwards.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mews_core::s3::digest;

use crate::bench::{
    ToolError,
    client::{HttpClient, HttpResponse},
    load::{self, KeySeries, Measurement, wall_clock},
    process,
    target::S3Target,
    workload::{BenchRequest, RequestBuilder, Workload, WorkloadKind},
};

/// The maximum number of keys in a multi-object deletion.
const DELETE_MAX: u64 = 1000;

/// The number of connections that create objects in advance.
const SETUP_CONNECTIONS: usize = 16;

/// A bucket and its contents.
pub struct Fixture {
    target: S3Target,
    signed: bool,
    builder: RequestBuilder,
    /// The prefix of all keys in this run, which separates concurrent runs.
    prefix: String,
    /// The series of objects created so far.
    series: BTreeMap<String, Series>,
    /// Whether this run has created the bucket, and so has to delete it.
    created_bucket: bool,
}

enum Series {
    /// This number of objects, created in advance.
    Prepared(u64),
    /// Objects created by a workload.
    Created(Arc<KeySeries>),
}

impl Fixture {
    /// Creates the bucket if it does not exist.
    pub fn open(target: S3Target, signed: bool) -> Result<Self, ToolError> {
        let builder =
            RequestBuilder::new(&target.host, &target.bucket, target.signer.clone(), signed);
        let prefix = format!("bench-{:x}/", wall_clock().0);
        let mut fixture = Self {
            target,
            signed,
            builder,
            prefix,
            series: BTreeMap::new(),
            created_bucket: false,
        };
        // In some regions, CreateBucket succeeds for an existing own bucket. So only HEAD shows that it exists.
        if fixture.send_request("HEAD", "", b"", None)?.status == 200 {
            return Ok(fixture);
        }
        let response = fixture.send_request("PUT", "", b"", None)?;
        match response.status {
            200 => fixture.created_bucket = true,
            409 if String::from_utf8_lossy(&response.body).contains("BucketAlreadyOwnedByYou") => {}
            _ => return Err(fixture.response_error("cannot create the bucket", &response)),
        }
        Ok(fixture)
    }

    /// Creates the objects that the workload needs, and runs it. `servers` are the server's processes.
    pub fn measure(&mut self, work: &Workload, servers: &[u32]) -> Result<Measurement, ToolError> {
        let existing_prefix = self.prepare_objects(work)?;
        let new = format!("{}new{}-", self.prefix, self.series.len());
        let keys = Arc::new(KeySeries {
            existing_prefix,
            new_prefix: new.clone(),
            ..KeySeries::default()
        });
        self.series.insert(new, Series::Created(keys.clone()));

        let observe = || -> Result<_, ToolError> {
            let server = process::total_usage(servers).map_err(|error| {
                ToolError::Failed(format!("cannot read the usage of the server: {error}"))
            })?;
            Ok((server, process::read_usage(std::process::id()).unwrap_or_default()))
        };
        let before = observe()?;
        let mut outcome = load::run(work, &self.target, self.signed, &keys)?;
        let after = observe()?;
        outcome.client_cpu = after.1.cpu.saturating_sub(before.1.cpu);
        if !servers.is_empty() {
            outcome.server_cpu = Some(after.0.cpu.saturating_sub(before.0.cpu));
            outcome.server_peak_memory = Some(after.0.peak_memory);
        }
        Ok(outcome)
    }

    /// The series of objects for the workload. Created unless an earlier one had the same.
    fn prepare_objects(&mut self, work: &Workload) -> Result<String, ToolError> {
        let name = match work.kind {
            WorkloadKind::Put => return Ok(String::new()),
            WorkloadKind::List => "list".to_owned(),
            // A deleted series cannot be used by another workload.
            WorkloadKind::Delete => format!("delete{}", self.series.len()),
            WorkloadKind::Get | WorkloadKind::Head | WorkloadKind::Mixed => {
                format!("get{}", work.size)
            }
        };
        let series = format!("{}{name}-{}-", self.prefix, work.objects);
        if self.series.contains_key(&series) {
            return Ok(series);
        }
        let making = Workload {
            kind: WorkloadKind::Put,
            // Objects that are only listed, inspected or deleted can be small.
            size: match work.kind {
                WorkloadKind::List | WorkloadKind::Delete => 1 << 10,
                WorkloadKind::Put
                | WorkloadKind::Get
                | WorkloadKind::Head
                | WorkloadKind::Mixed => work.size,
            },
            connections: SETUP_CONNECTIONS
                .min(usize::try_from(work.objects).unwrap_or(SETUP_CONNECTIONS)),
            threads: 1,
            duration: Duration::from_secs(24 * 3600),
            count: Some(work.objects),
            objects: 0,
            put_percent: 0,
        };
        let keys = KeySeries { new_prefix: series.clone(), ..KeySeries::default() };
        self.series.insert(series.clone(), Series::Prepared(work.objects));
        let outcome = load::run(&making, &self.target, self.signed, &keys)?;
        match outcome.errors.iter().next() {
            None => Ok(series),
            Some((code, count)) => Err(ToolError::Failed(format!(
                "cannot create the objects for {}: {code} ({count} of {})",
                work.title(),
                work.objects
            ))),
        }
    }

    /// Deletes every object of this run, and the bucket if this run created it.
    pub fn clean_up(&mut self) -> Result<(), ToolError> {
        for (series, kind) in std::mem::take(&mut self.series) {
            let count = match kind {
                Series::Prepared(count) => count,
                Series::Created(keys) => keys.created.load(Ordering::Relaxed),
            };
            for from in (0..count).step_by(DELETE_MAX as usize) {
                self.delete_objects(&series, from..(from + DELETE_MAX).min(count))?;
            }
        }
        if self.created_bucket {
            let response = self.send_request("DELETE", "", b"", None)?;
            if response.status >= 300 {
                return Err(self.response_error("cannot delete the bucket", &response));
            }
        }
        Ok(())
    }

    fn delete_objects(
        &mut self,
        series: &str,
        range: std::ops::Range<u64>,
    ) -> Result<(), ToolError> {
        let objects: String = range
            .map(|index| format!("<Object><Key>{}</Key></Object>", KeySeries::key(series, index)))
            .collect();
        let body = format!(
            "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>{objects}</Delete>"
        );
        let md5 = STANDARD.encode(digest::md5(body.as_bytes()));
        let response =
            self.send_request("POST", "?delete=", body.as_bytes(), Some(("content-md5", md5)))?;
        let text = String::from_utf8_lossy(&response.body);
        if response.status >= 300 || text.contains("<Error>") {
            return Err(self.response_error("cannot delete the objects", &response));
        }
        Ok(())
    }

    /// Sends a request outside any measurement, on its own connection: workloads outlast a server's idle timeout.
    /// Retries for a while if the server asks for that.
    fn send_request(
        &mut self,
        method: &str,
        key_or_query: &str,
        body: &[u8],
        header: Option<(&str, String)>,
    ) -> Result<HttpResponse, ToolError> {
        let until = Instant::now() + Duration::from_secs(30);
        loop {
            let request = BenchRequest { method, key_or_query, body, header: header.clone() };
            let head = self.builder.sign_head(&request, wall_clock())?;
            let mut client = HttpClient::new(self.target.addr.clone());
            let response = smol::block_on(client.request(head, body, method == "HEAD", true));
            match response {
                Ok(response) if response.status == 503 && Instant::now() < until => {
                    std::thread::sleep(Duration::from_millis(500));
                }
                Ok(response) => return Ok(response),
                Err(error) => {
                    let endpoint = &self.target.endpoint;
                    return Err(ToolError::Failed(format!(
                        "{endpoint}: {error}. Check that the server runs"
                    )));
                }
            }
        }
    }

    fn response_error(&self, what: &str, response: &HttpResponse) -> ToolError {
        let text = String::from_utf8_lossy(&response.body);
        let message =
            text.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
        let message = message.map_or("", |(message, _)| message);
        let code = load::find_error(&Ok(response.clone()), None);
        let code = code.unwrap_or_else(|| format!("status {}", response.status));
        ToolError::Failed(format!("{}: {what}: {code} {message}", self.target.endpoint))
    }
}
