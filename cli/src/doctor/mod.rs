//! `mews doctor s3`: probes the features of an S3 endpoint. Each is honoured, refused, or silently
//! ignored.
//!
//! Users can do without a feature that a store refuses. But they find out too late about one that
//! it accepts and ignores: a lock that does not lock, a checksum that is not verified. So every
//! probe checks the effect, not only the status.

mod conditions;
mod features;
mod integrity;
mod objects;
mod report;
mod session;

use argh::{ArgsInfo, FromArgs};

use crate::{
    client::{BucketOptions, wall_clock},
    failure::Failure,
};
use report::{DoctorReport, Finding};
use session::{RequestError, Session};

/// Test an endpoint for compatibility.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "doctor")]
pub struct DoctorArgs {
    #[argh(subcommand)]
    command: DoctorCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum DoctorCommand {
    S3(DoctorS3Args),
}

/// Test an endpoint's S3 compatibility, reporting each feature as honoured, refused, silently
/// ignored or wrong. The test uses a temporary bucket.
/// The exit code is 1 if any feature is ignored or wrong.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "s3",
    example = "Test the store that `mewsd quickstart` started in this directory:\n  {command_name}",
    example = "Test another endpoint, with credentials from the environment:\n  \
               AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... \\\n    {command_name} --endpoint \
               http://10.0.0.2:9000 --json",
    example = "Use an existing bucket, if the key cannot create buckets:\n  {command_name} \
               --bucket photos"
)]
pub struct DoctorS3Args {
    /// S3 endpoint (default: from --dir, or http://127.0.0.1:3900)
    #[argh(option)]
    endpoint: Option<String>,
    /// existing bucket to use, under a temporary prefix (default: a temporary bucket)
    #[argh(option)]
    bucket: Option<String>,
    /// region (default: AWS_REGION, or us-east-1)
    #[argh(option)]
    region: Option<String>,
    /// access key ID (default: AWS_ACCESS_KEY_ID, or from --dir)
    #[argh(option)]
    access_key: Option<String>,
    /// secret key (default: AWS_SECRET_ACCESS_KEY, or from --dir)
    #[argh(option)]
    secret_key: Option<String>,
    /// read the key from DIR/credentials (default: ./mews-data)
    #[argh(option)]
    dir: Option<String>,
    /// output JSON
    #[argh(switch)]
    json: bool,
}

type ProbeResult = Result<Finding, RequestError>;

/// A probe: the name of a feature, and the function that tests it.
type Probe = (&'static str, fn(&mut Session) -> ProbeResult);

/// Runs the probes and prints their findings.
pub fn run(args: DoctorArgs, dir: Option<&str>) -> Result<(), Failure> {
    let DoctorCommand::S3(args) = args.command;
    let own = format!("mews-doctor-{:x}", wall_clock().0);
    let options = BucketOptions {
        endpoint: args.endpoint.as_deref(),
        bucket: args.bucket.as_deref().unwrap_or(&own),
        region: args.region.as_deref(),
        access_key: args.access_key.as_deref(),
        secret_key: args.secret_key.as_deref(),
        dir: args.dir.as_deref().or(dir.filter(|_| args.endpoint.is_none())),
    };
    let prefix = if args.bucket.is_some() { format!("{own}/") } else { String::new() };
    let bucket = options.resolve()?;
    let mut report = DoctorReport::new(&bucket.store.url, args.json);
    let mut session = Session::open(bucket, prefix, args.bucket.is_none())?;
    let probes = [objects::PROBES, conditions::PROBES, integrity::PROBES, features::PROBES];
    let probed = probes.into_iter().flatten().try_for_each(|(feature, probe)| {
        let finding = probe(&mut session).unwrap_or_else(Finding::from);
        report.add_finding(feature, finding)
    });
    // Clean up even if printing has failed.
    let cleaned = session.clean_up();
    probed?;
    report.finish()?;
    cleaned?;
    match report.count_failures() {
        0 => Ok(()),
        1 => Err(Failure::failed("one feature is silently ignored or wrong")),
        bad => Err(Failure::Failed(format!("{bad} features are silently ignored or wrong"))),
    }
}
