//! The number of the last run in each backup's folder, by which a backup notices that the store was
//! rolled back.
//!
//! No call lists the IDs, because a token that knows one can raise its number to hide a rollback.

use mews_admin_api::api;
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{Error, backup::LAST_RUNS, bucket::find::RowSource};
use mews_store::table::access::SettingRow;

use crate::error::AdminError;

/// The rows are never deleted, and a token for backups can invent IDs.
pub(crate) const FOLDERS_MAX: usize = 10_000;

const ID_DIGITS: usize = 32;

fn check_id(id: &str) -> Result<(), AdminError> {
    if id.len() == ID_DIGITS && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Ok(());
    }
    Err(AdminError::invalid(format!("`id` must have {ID_DIGITS} hexadecimal digits in lower case")))
}

/// Fails without a majority, because the backup takes an absent number for a rollback.
pub(crate) async fn get_last_run(cx: &Cx, id: &str) -> Result<api::BackupFolderResp, AdminError> {
    check_id(id)?;
    Ok(api::BackupFolderResp { last_run: LAST_RUNS.get(cx, RowSource::Quorum, id).await? })
}

pub(crate) async fn record_last_run(
    cx: &Cx,
    api::UpdateBackupFolderRequest { id, last_run }: api::UpdateBackupFolderRequest,
) -> Result<api::Nothing, AdminError> {
    let is_new = get_last_run(cx, &id).await?.last_run.is_none();
    if is_new && count_folders(cx).await? >= FOLDERS_MAX {
        return Err(AdminError::invalid(format!(
            "the cluster knows the folders of {FOLDERS_MAX} backups, the maximum; continue one of \
             those backups instead of a new one"
        )));
    }
    let now = cx.now().wall;
    // A delayed request must not lower the number, because that would look like a rollback.
    let raise = |row: &mut SettingRow| -> Result<(), AdminError> {
        if LAST_RUNS.parse(row)? < Some(last_run) {
            LAST_RUNS.set(row, Some(&last_run), now);
        }
        Ok(())
    };
    match LAST_RUNS.edit(cx, &id, raise).await? {
        Some(_) => Ok(api::Nothing),
        None => Err(Error::Contended("the last run of the backup".to_owned()).into()),
    }
}

async fn count_folders(cx: &Cx) -> Result<usize, PeerError> {
    let mut rows = LAST_RUNS.list(cx, RowSource::Quorum);
    let mut count = 0;
    while rows.next_row().await?.is_some() {
        count += 1;
    }
    Ok(count)
}
