//! The answer that restores lost objects from a backup. It needs the backup's folder, so no node
//! can carry it out.

use std::path::{Path, PathBuf};

use mews_admin_api::api::{self, ChoiceResp, ProblemResp};
use mews_backup::Folder;
use mews_base::shell::quote;
use mews_cluster::problem::code;
use serde_json::Value;

use crate::{
    admin::{Client, Failure, Output},
    restore::{FixStep, restore_for_fix},
    terminal,
};

/// The folder of a backup with this name, if it is on this machine and readable.
fn find_local_folder(name: &str) -> Option<PathBuf> {
    let (host, folder) = api::locate_backup(name)?;
    let is_here = rustix::system::uname().nodename().to_string_lossy() == host;
    // The end of a path may look like a list of buckets.
    let whole = name.split_once(':')?.1;
    let mut folders = [whole, folder].into_iter().map(PathBuf::from);
    folders.find(|folder| is_here && matches!(Folder::is_backup(folder), Ok(true)))
}

/// Fails with the command if the folder is elsewhere.
pub(super) fn restore_from_backup(
    client: &Client,
    problem: &ProblemResp,
    choice: &ChoiceResp,
    yes: bool,
) -> Result<Output, Failure> {
    let name = choice.backup.as_deref().unwrap_or_default();
    let is_lost_metadata = code::is_lost_metadata(&problem.code);
    let Some(folder) = find_local_folder(name) else {
        let mut advice = advise_restore(name, choice.command.as_deref().unwrap_or_default());
        if is_lost_metadata {
            advice += ADVICE_FOR_OTHER_FOLDER;
        }
        return Err(Failure::Failed(advice));
    };
    if is_lost_metadata {
        restore_unreadable_and_missing(client, &folder, yes)
    } else {
        restore_for_fix(client, &folder, FixStep::Unreadable, yes)
    }
}

const ADVICE_FOR_OTHER_FOLDER: &str = "\nIf `mews fix` cannot find the folder, \
    `mews restore FOLDER --objects-only` restores both unreadable and missing objects. Check its \
    plan, because it also undoes deletions and replaces older contents";

/// Each of the two steps has a confirmation of its own, because a missing object may have been
/// deleted on purpose.
fn restore_unreadable_and_missing(
    client: &Client,
    folder: &Path,
    yes: bool,
) -> Result<Output, Failure> {
    let first = restore_for_fix(client, folder, FixStep::UnreadableBeforeMissing, yes)?;
    terminal::print_to_stderr(&first.page);
    terminal::print_message(&format!(
        "Comparing the backup with the store. Missing objects may also have been deleted on \
         purpose. They come back without ACLs, and missing buckets without permissions.\n\
         An object that differs or has a delete marker stays as it is. To take the backup's \
         contents, run: mews restore {} --bucket BUCKET --prefix KEY --overwrite --objects-only",
        quote(&folder.to_string_lossy())
    ));
    let mut second = restore_for_fix(client, folder, FixStep::Missing, yes)?;
    if let (Some(total), Some(earlier)) = (&mut second.json, first.json) {
        add_result(total, earlier);
    }
    second.failure = second.failure.or(first.failure);
    Ok(second)
}

/// Adds the counts and the lists of an `earlier` restore's JSON to those of `total`.
fn add_result(total: &mut Value, earlier: Value) {
    let Value::Object(fields) = earlier else { return };
    for (name, value) in fields {
        let field = &mut total[&name];
        if let (Some(one), Some(other)) = (field.as_u64(), value.as_u64()) {
            *field = Value::from(one + other);
        } else if let (Value::Array(items), Value::Array(others)) = (field, value) {
            items.extend(others);
        }
    }
}

fn advise_restore(name: &str, command: &str) -> String {
    if api::locate_backup(name).is_some() {
        return format!(
            "the backup {name} is not mounted on this machine. On the machine that has its folder, \
             run: {command}"
        );
    }
    format!(
        "the location of the backup {name} is unknown. If another program such as rclone created \
         it, use that program to upload the objects that `mews lost` lists. For a folder created \
         by `mews backup`, run: {command}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_allows_for_another_program_only_if_the_name_has_no_folder() {
        let advise = |name| advise_restore(name, "mews restore FOLDER --lost");
        assert!(advise("rclone").contains("use that program"));
        assert!(advise("nas:/mnt/usb").contains("is not mounted"));
    }

    #[test]
    fn result_has_the_counts_and_notes_of_both_steps() {
        use serde_json::json;
        let mut total = json!({ "applied": true, "objects": 3, "healed": 0, "notes": ["b"] });
        let earlier = json!({ "applied": true, "objects": 0, "healed": 2, "notes": ["a"] });
        add_result(&mut total, earlier);
        let expected = json!({ "applied": true, "objects": 3, "healed": 2, "notes": ["b", "a"] });
        assert_eq!(total, expected);
    }
}
