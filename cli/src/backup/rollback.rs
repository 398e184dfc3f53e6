//! Asks the cluster before each run whether it was rolled back, and leaves it the evidence for the
//! next run: the number of this one. [`mews_backup::Verdict`] says what that number proves.

use mews_admin_api::{api, call};
use mews_backup::{Folder, RunReport, Verdict};
use mews_domain::digest;
use ring::rand::{SecureRandom, SystemRandom};

use super::cluster::fetch_list;
use crate::{admin::Client, failure::Failure};

/// Where the cluster may record the number of a run.
pub enum Evidence {
    /// Under the ID that the folder has.
    Own(String),
    New,
    /// The cluster has not told the last number, for this reason. Replacing that number could erase
    /// the proof of a rollback.
    Unread(Failure),
}

/// Records in the locked `folder` if the cluster was rolled back. `reports` are those that the
/// cluster had before the folder was locked.
pub fn detect_rollback(
    client: &Client,
    folder: &mut Folder,
    reports: &[api::BackupResp],
) -> Result<Evidence, Failure> {
    let (verdict, evidence) = match folder.find_id() {
        None => (Verdict::Unknown, Evidence::New),
        Some(id) => match fetch_list(client, call::GetBackupFolder, &[("id", id)]) {
            Ok(stored) => match folder.judge_last_run(stored.last_run) {
                Verdict::SharedId => (Verdict::Unknown, Evidence::New),
                verdict @ (Verdict::Sound | Verdict::Unknown | Verdict::RolledBack) => {
                    (verdict, Evidence::Own(id.to_owned()))
                }
            },
            Err(failure) => (Verdict::Unknown, Evidence::Unread(failure)),
        },
    };
    // If another run has ended since the reports were fetched, they look like a rollback, so a
    // fresh list must confirm it.
    if verdict == Verdict::RolledBack
        || (verdict == Verdict::Unknown
            && folder.is_ahead_of(reports)
            && folder.is_ahead_of(&fetch_list(client, call::ListBackups, &[])?))
    {
        folder.record_rollback().map_err(Failure::failed)?;
    }
    Ok(evidence)
}

/// Lets the cluster record a run that has reached its end, successful or not.
pub fn record_run(
    client: &Client,
    folder: &mut Folder,
    evidence: Evidence,
    report: &RunReport,
) -> Result<(), Failure> {
    // After a rollback, the old number stays, because a copy of this folder must find it too.
    if report.abort.is_some() || report.is_rolled_back {
        return Ok(());
    }
    let id = match evidence {
        Evidence::Own(id) => id,
        Evidence::New => generate_id()?,
        Evidence::Unread(failure) => return Err(failure),
    };
    let request = api::UpdateBackupFolderRequest { id, last_run: report.run };
    client.post(call::UpdateBackupFolder, &request)?;
    folder.record_acknowledgement(request.id, report.run).map_err(Failure::failed)
}

fn generate_id() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Failure::failed("the system gives no random numbers"))?;
    Ok(digest::to_hex(&bytes))
}
