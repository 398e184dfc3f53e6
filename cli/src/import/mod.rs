//! `mews import`: moves access keys, buckets and objects from another store into the cluster.
//!
//! This module has one reader for each kind of store. A reader only describes its store as an
//! *inventory* of access keys and buckets. The module `transfer` plans and performs the rest.

mod args;
mod garage;
mod garage_website;
mod leading_slash;
mod minio;
mod minio_defaults;
mod s3;
mod store;
#[cfg(test)]
mod tests;

pub use args::ImportArgs;
use args::Source;

use crate::{
    admin::{Client, Output},
    client::{DEFAULT_REGION, S3Store},
    failure::Failure,
    transfer::{
        self, Session,
        model::{
            inventory::Purpose,
            options::{AccessConsent, TransferOptions},
        },
        read::cluster::fetch_inventory,
    },
};

/// `mews import`.
///
/// If the plan withholds copies or access, and a user at a terminal wants them, the import is
/// planned anew with `--after-cutover` or `--allow-access`.
pub fn run_import(client: Client, args: ImportArgs) -> Result<Output, Failure> {
    let mut options = args.source.to_options();
    args::check_usage(&options)?;
    let mut session = plan_import(&client, args.source.clone(), options.clone())?;
    let mut findings = transfer::compare_stores(&mut session);
    if findings.as_ref().is_ok_and(|findings| transfer::ask_for_late_copies(&session, findings)) {
        session.close()?;
        options.flags.after_cutover = true;
        session = plan_import(&client, args.source.clone(), options.clone())?;
        findings = transfer::compare_stores(&mut session);
    }
    if findings.as_ref().is_ok_and(|findings| transfer::ask_for_consent(&session, findings)) {
        session.close()?;
        options.flags.consent = AccessConsent::Given;
        session = plan_import(&client, args.source, options)?;
        findings = transfer::compare_stores(&mut session);
    }
    let output = findings.and_then(|findings| transfer::carry_out(&mut session, findings));
    // The temporary access key of the import must be deleted even if the import has failed.
    let closed = session.close();
    let output = output?;
    closed?;
    Ok(output)
}

/// Reads the source and the cluster, and plans the changes to access keys and buckets. Changes
/// nothing.
fn plan_import(
    client: &Client,
    source: Source,
    options: TransferOptions,
) -> Result<Session<'_>, Failure> {
    let endpoint = match &options.endpoint {
        Some(endpoint) => endpoint.clone(),
        None => client.find_s3_endpoint()?,
    };
    // `cluster` is only an address, without an access key. The transfer adds an access key for each
    // bucket that it opens.
    let cluster = S3Store::resolve(&endpoint, DEFAULT_REGION)?;
    let source = match source {
        Source::Garage(args) => garage::read_source(args, &options)?,
        Source::Minio(args) => minio::read_source(args, &options)?,
        Source::S3(args) => s3::read_source(args, &options)?,
    };
    let target = fetch_inventory(client, Purpose::Import)?;
    Session::for_import(client, cluster, source, target, options)
}
