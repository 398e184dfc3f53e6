//! Creates the bucket and the objects that workloads need, and deletes them afterwards.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mews_base::release::{OPTIMISATION_ADVICE, UNOPTIMISED_SERVER};

use super::{
    load::{self, KeySeries, Measurement},
    process,
    workload::{Workload, WorkloadKind, sign_head},
};
use crate::{
    client::{HttpClient, HttpResponse, S3Bucket, S3Request, retry_while_busy, wall_clock},
    failure::Failure,
    terminal,
};

/// The maximum number of keys in a multi-object deletion.
const DELETE_MAX: u64 = 1000;

/// The number of connections that create objects in advance.
const SETUP_CONNECTIONS: usize = 16;

/// A bucket and its contents.
pub struct Fixture {
    bucket: S3Bucket,
    signed: bool,
    /// The prefix of all keys in this run, which separates concurrent runs.
    prefix: String,
    /// `--prefix`: the series that puts write, and that other workloads expect to exist.
    named_series: Option<String>,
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
    pub fn open(
        bucket: S3Bucket,
        signed: bool,
        named_series: Option<String>,
    ) -> Result<Self, Failure> {
        let prefix = format!("bench-{:x}/", wall_clock().0);
        let mut fixture = Self {
            bucket,
            signed,
            prefix,
            named_series,
            series: BTreeMap::new(),
            created_bucket: false,
        };
        // In some regions, CreateBucket succeeds for an existing own bucket. So only HEAD shows
        // that it exists.
        let head = fixture.send_request(S3Request::bucket("HEAD"))?;
        if head.header("server") == Some(UNOPTIMISED_SERVER) {
            terminal::print_warning(&format!(
                "{} runs an unoptimised build of Mews, which is several times slower. \
                 {OPTIMISATION_ADVICE}",
                fixture.bucket.store.url
            ));
        }
        if head.status == 200 {
            return Ok(fixture);
        }
        let response = fixture.send_request(S3Request::bucket("PUT"))?;
        match response.status {
            200 => fixture.created_bucket = true,
            409 if response.code() == "BucketAlreadyOwnedByYou" => {}
            _ => return Err(fixture.response_error("cannot create the bucket", &response)),
        }
        Ok(fixture)
    }

    /// Creates the objects that the workload needs, and runs it. `servers` are the server's
    /// processes.
    pub fn measure(&mut self, work: &Workload, servers: &[u32]) -> Result<Measurement, Failure> {
        let existing_prefix = self.prepare_objects(work)?;
        let new = match &self.named_series {
            Some(series) if work.kind == WorkloadKind::Put => series.clone(),
            _ => format!("{}new{}-", self.prefix, self.series.len()),
        };
        let keys = Arc::new(KeySeries {
            existing_prefix,
            new_prefix: new.clone(),
            ..KeySeries::default()
        });
        self.series.insert(new, Series::Created(keys.clone()));

        let observe = || -> Result<_, Failure> {
            let server = process::total_usage(servers).map_err(|error| {
                Failure::Failed(format!("cannot read the usage of the server: {error}"))
            })?;
            Ok((server, process::read_usage(std::process::id()).unwrap_or_default()))
        };
        let before = observe()?;
        let mut outcome = load::run(work, &self.bucket, self.signed, &keys)?;
        let after = observe()?;
        outcome.client_cpu = after.1.cpu.saturating_sub(before.1.cpu);
        if !servers.is_empty() {
            outcome.server_cpu = Some(after.0.cpu.saturating_sub(before.0.cpu));
            outcome.server_peak_memory = Some(after.0.peak_memory);
        }
        Ok(outcome)
    }

    /// The series of objects for the workload. Created unless an earlier one had the same.
    fn prepare_objects(&mut self, work: &Workload) -> Result<String, Failure> {
        if let Some(series) = self.named_series.as_ref().filter(|_| work.kind != WorkloadKind::Put)
        {
            return self.check_series(series, work.objects).map(|()| series.clone());
        }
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
        // Objects that are only listed or deleted can be small.
        let is_small = matches!(work.kind, WorkloadKind::List | WorkloadKind::Delete);
        let making = Workload {
            kind: WorkloadKind::Put,
            size: if is_small { 1 << 10 } else { work.size },
            connections: SETUP_CONNECTIONS
                .min(usize::try_from(work.objects).unwrap_or(SETUP_CONNECTIONS)),
            threads: 1,
            duration: Duration::from_hours(24),
            count: Some(work.objects),
            objects: 0,
            put_percent: 0,
        };
        let keys = KeySeries { new_prefix: series.clone(), ..KeySeries::default() };
        self.series.insert(series.clone(), Series::Prepared(work.objects));
        let outcome = load::run(&making, &self.bucket, self.signed, &keys)?;
        match outcome.errors.iter().next() {
            None => Ok(series),
            Some((code, count)) => Err(Failure::Failed(format!(
                "cannot create the objects for {}: {code} ({count} of {})",
                work.title(),
                work.objects
            ))),
        }
    }

    /// Checks the last object of an earlier run: listings and deletions would also succeed without
    /// any.
    fn check_series(&self, series: &str, objects: u64) -> Result<(), Failure> {
        let key = KeySeries::key(series, objects.saturating_sub(1));
        let response = self.send_request(S3Request::object("HEAD", &key))?;
        match response.status {
            200 => Ok(()),
            404 => Err(Failure::Failed(format!(
                "object {key} does not exist; create the objects with: \
                 mews bench put --prefix {series} --count {objects} --keep"
            ))),
            _ => Err(self.response_error(&format!("cannot read object {key}"), &response)),
        }
    }

    /// Deletes every object of this run, and the bucket if this run created it.
    pub fn clean_up(&mut self) -> Result<(), Failure> {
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
            let response = self.send_request(S3Request::bucket("DELETE"))?;
            if response.status >= 300 {
                return Err(self.response_error("cannot delete the bucket", &response));
            }
        }
        Ok(())
    }

    fn delete_objects(&self, series: &str, range: Range<u64>) -> Result<(), Failure> {
        let objects: String = range
            .map(|index| format!("<Object><Key>{}</Key></Object>", KeySeries::key(series, index)))
            .collect();
        let body = format!(
            "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</\
             Quiet>{objects}</Delete>"
        );
        let request = S3Request::bucket("POST").query("delete=").body_with_md5(body.as_bytes());
        let response = self.send_request(request)?;
        if response.status >= 300 || response.element("Error").is_some() {
            return Err(self.response_error("cannot delete the objects", &response));
        }
        Ok(())
    }

    /// Sends a request outside any measurement, on its own connection: workloads outlast a server's
    /// idle timeout. Retries for a while if the server asks for that.
    fn send_request(&self, request: S3Request<'_>) -> Result<HttpResponse, Failure> {
        let store = &self.bucket.store;
        retry_while_busy(|| {
            let head = sign_head(&self.bucket, request.clone(), self.signed)?;
            let mut client = HttpClient::new(&store.endpoint);
            smol::block_on(client.request(&head, request.body, true)).map_err(|error| {
                Failure::Failed(format!("{}: {error}. Check that the server runs", store.url))
            })
        })
    }

    fn response_error(&self, what: &str, response: &HttpResponse) -> Failure {
        let message = response.element("Message").unwrap_or_default();
        let code = match response.is_success() {
            true => format!("status {}", response.status),
            false => load::error_code(response),
        };
        Failure::Failed(format!("{}: {what}: {code} {message}", self.bucket.store.url))
    }
}
