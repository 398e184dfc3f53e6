//! The reports of backups: `mews backup list`, `mews backup forget`, and their table in
//! `mews status`.

use mews_admin_api::{api::BackupResp, call};
use mews_base::{size::BinarySize, span::format_seconds};

use super::{
    Client, Failure, Output,
    value::{format_time, or_dash},
};
use crate::page::Page;

/// `mews backup list`.
pub fn run_list(client: &Client) -> Result<Output, Failure> {
    let show = |backups: Vec<BackupResp>| match backups[..] {
        [] => Page::new().line("No backup has reported a run. Make one with: mews backup DIR"),
        _ => show_backups(&backups),
    };
    Output::parse(client.call(call::ListBackups, &[])?, show)
}

/// `mews backup forget`.
pub fn run_forget(client: &Client, name: &str) -> Result<Output, Failure> {
    let json = client.call(call::ForgetBackup, &[("name", name)])?;
    let line =
        format!("Forgot the backup {name}. Its files stay, and its next run reports it again.");
    Ok(Output::with_line(json, line))
}

/// A table of the backups, and a line for each failure.
pub(super) fn show_backups(backups: &[BackupResp]) -> Page {
    let headings = ["backup", "state", "last success", "objects", "size", "overdue after"];
    let rows = backups.iter().map(|backup| {
        let state = match backup.failure {
            _ if backup.overdue => "overdue",
            Some(_) => "failed",
            None => "ok",
        };
        let success = backup.last_success.as_deref();
        [
            backup.name.clone(),
            state.to_owned(),
            success.map_or("never".to_owned(), format_time),
            or_dash(success.map(|_| backup.objects)),
            or_dash(success.map(|_| BinarySize(backup.bytes))),
            or_dash(backup.overdue_after_secs.map(format_seconds)),
        ]
    });
    let failures = backups.iter().filter_map(|backup| {
        // On one line, so that the text of a backup cannot pass for a line of the status.
        let failure = backup.failure.as_ref()?.replace(char::is_control, " ");
        Some(format!(
            "The run of {} at {} failed: {failure}",
            backup.name,
            format_time(&backup.last_run)
        ))
    });
    Page::new().table(headings, rows).lines(failures)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn table_shows_the_last_success_and_the_last_failure() {
        let backups: Vec<BackupResp> = sample(&json!([
            { "name": "nas", "lastRun": "2026-12-02T03:00:00.500Z", "failure": "the disk\nis full", "overdueAfterSecs": 172_800, "overdue": true },
            { "name": "usb", "lastSuccess": "2026-12-01T03:00:00.000Z", "objects": 7, "bytes": 2048 },
        ]));
        let expected = "\
backup  state    last success          objects  size     overdue after
nas     overdue  never                 -        -        2 d
usb     ok       2026-12-01T03:00:00Z  7        2.0 KiB  -
The run of nas at 2026-12-02T03:00:00Z failed: the disk is full
";
        assert_eq!(show_backups(&backups).render(Screen::default()), expected);
    }
}
