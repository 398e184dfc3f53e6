//! Offers the restore of lost objects, before the answer that gives them up, and names the
//! folders from which an unfinished restore can be repeated.

use std::collections::BTreeSet;

use mews_admin_api::api::{self, ChoiceKind};
use mews_base::shell::quote;
use mews_cluster::problem::{code, join_some};

/// The status knows no objects, so it cannot tell whether an undo helps.
const UNDO_HINT: &str = "`mews lost` shows whether `mews undo` can bring back earlier contents \
                         of lost objects.";

/// Adds a choice for each backup to the questions about lost data. The operator carries it out,
/// where its folder is. Also mentions the undo.
pub(crate) fn offer_restores(status: &mut api::GetClusterStatusResponse) {
    let gives_up = |choice: &api::ChoiceResp| {
        matches!(choice.kind, ChoiceKind::AcceptLoss | ChoiceKind::DeleteObjects)
    };
    let has_undo = status.undo.as_ref().is_some_and(|undo| undo.is_available);
    for problem in &mut status.problems {
        let lists_missing = code::is_lost_metadata(&problem.code);
        let Some(remedy) = &mut problem.remedy else { continue };
        if remedy.choices.iter().any(|choice| choice.kind == ChoiceKind::KeepBucket) {
            describe_repetition(remedy, &status.backups);
        }
        if remedy.choices.iter().any(gives_up) {
            let build = |(backup, number)| build_choice(remedy, lists_missing, backup, number);
            let mut choices: Vec<_> = status.backups.iter().zip(1..).map(build).collect();
            choices.append(&mut remedy.choices);
            remedy.choices = choices;
            if has_undo && let Some(question) = &mut remedy.question {
                *question = format!("{question} {UNDO_HINT}");
            }
        }
    }
}

fn build_choice(
    remedy: &api::RemedyResp,
    lists_missing: bool,
    backup: &api::BackupResp,
    number: u32,
) -> api::ChoiceResp {
    let kind = ChoiceKind::RestoreBackup;
    let id = format!("{kind}-{number}");
    let (command, remark) = match api::locate_backup(&backup.name) {
        // No option of `mews restore` copies only the missing objects, so this choice runs through
        // `mews fix`.
        Some(_) if lists_missing => {
            (format!("mews fix {} {id}", quote(&remedy.problem)), ", and list the missing ones")
        }
        Some((_, folder)) => (format!("mews restore {} --lost", quote(folder)), ""),
        // Other programs, such as rclone, also report under a name of their choice.
        None => ("mews restore FOLDER --lost".to_owned(), ", if Mews created it"),
    };
    api::ChoiceResp {
        id,
        kind,
        label: format!("Restore the lost objects from the backup {}{remark}", backup.name),
        command: Some(command),
        backup: Some(backup.name.clone()),
        ..api::ChoiceResp::default()
    }
}

/// Names the folders of the reported backups in the answer that repeats a restore. The options
/// stay a placeholder, because no node knows them: without its `--at` or `--objects-only`, the
/// repetition would mix two runs, or give access.
fn describe_repetition(remedy: &mut api::RemedyResp, backups: &[api::BackupResp]) {
    let Some(choice) = remedy.choices.iter_mut().find(|it| it.kind == ChoiceKind::Leave) else {
        return;
    };
    let places: BTreeSet<_> =
        backups.iter().filter_map(|backup| api::locate_backup(&backup.name)).collect();
    let folder = match places.first() {
        Some((_, folder)) if places.len() == 1 => quote(folder).to_string(),
        Some(_) | None => "FOLDER".to_owned(),
    };
    choice.command = Some(format!("mews restore {folder} OPTIONS"));
    // At a terminal, `mews fix` shows only the label.
    let places: Vec<_> = places.iter().map(|(host, dir)| format!("{dir} on {host}")).collect();
    if !places.is_empty() {
        choice.label += &format!(" (known backups: {})", join_some(&places));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn backups_are_offered_before_lost_objects_are_given_up() {
        let ask = |kind| json!({ "remedy": { "choices": [{ "id": kind, "kind": kind }] } });
        let names = ["nas:/mnt/my disk for photos,docs", "nightly"];
        let status = json!({
            "backups": names.map(|name| json!({ "name": name })),
            "problems": [ask("deleteObjects"), ask("newDisk")],
        });
        let mut status: api::GetClusterStatusResponse = api::read_answer(&status).unwrap();
        offer_restores(&mut status);
        let choices = |at: usize| &status.problems[at].remedy.as_ref().unwrap().choices;
        let commands: Vec<_> = choices(0).iter().map(|it| it.command.as_deref()).collect();
        let here = "mews restore '/mnt/my disk' --lost";
        assert_eq!(commands, [Some(here), Some("mews restore FOLDER --lost"), None]);
        assert!(choices(0)[0].label.ends_with("photos,docs"));
        assert!(choices(0)[1].label.ends_with("nightly, if Mews created it"));
        assert_eq!(choices(1).len(), 1);
    }

    #[test]
    fn after_a_loss_of_metadata_the_command_is_the_answer_itself() {
        let choices = json!([{ "id": "acceptLoss", "kind": "acceptLoss" }]);
        let ask = |code| json!({ "code": code, "remedy": { "problem": code, "choices": choices } });
        let status = json!({
            "backups": [{ "name": "nas:/usb" }],
            "problems": [ask("data-loss"), ask("unreadable-objects")],
        });
        let mut status: api::GetClusterStatusResponse = api::read_answer(&status).unwrap();
        offer_restores(&mut status);
        let command = |at: usize| &status.problems[at].remedy.as_ref().unwrap().choices[0].command;
        assert_eq!(command(0).as_deref(), Some("mews fix data-loss restoreBackup-1"));
        assert_eq!(command(1).as_deref(), Some("mews restore /usb --lost"));
    }
}
