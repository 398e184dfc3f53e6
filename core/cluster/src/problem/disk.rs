//! The problems of one disk. The status and the log have the same texts.

use mews_base::size::{BLOCK_MAX, BinarySize};
use mews_store::block::{
    disk::Space,
    status::{DiskErrors, DiskState, DiskStatus},
};

use super::{Problem, Subject, code};

/// A disk in a sentence, without an article.
pub fn format_disk(node: &str, disk: &DiskStatus) -> String {
    format!("{} disk {} of {node}", disk.kind(), disk.path)
}

pub(crate) fn describe_state(node: &str, disk: &DiskStatus) -> Option<Problem> {
    let path = &disk.path;
    let code = match disk.state {
        DiskState::Ok => return None,
        DiskState::Full => {
            let seen = format!("The {} is full and rejects writes.", format_disk(node, disk));
            return Some(advise_compaction(report_full_disk(node, path, seen), node, disk));
        }
        DiskState::Failing => code::DISK_UNWRITABLE,
        DiskState::Hung => code::DISK_HUNG,
        DiskState::Missing => code::DISK_MISSING,
    };
    let detail = match &disk.seen {
        Some(cause) => format!("is {}: {cause}", disk.state.name()),
        None => format!("is {}", disk.state.name()),
    };
    let seen = format!("The {} {detail}.", format_disk(node, disk));
    Some(code.report(Subject::Disk(path.clone()), seen))
}

pub(crate) fn report_full_disk(node: &str, subject: &str, seen: String) -> Problem {
    let step = code::DISK_FULL.way.step().replace("{node}", node);
    code::DISK_FULL.report(Subject::Disk(subject.to_owned()), seen).with_step(step)
}

/// The problem of a disk that is full although it reports room for any block. Call only for a node
/// that has free inodes.
pub(crate) fn describe_hidden_limit(node: &str, disk: &DiskStatus) -> Option<Problem> {
    let space = Space { total: disk.total, available: disk.available };
    if disk.state != DiskState::Full || space.usable_bytes(None) < BLOCK_MAX.into() {
        return None;
    }
    let seen = format!(
        "The {} is full and rejects writes, although `df` shows free space.",
        format_disk(node, disk)
    );
    // Deletions are not advised for a metadata disk, because they do not shrink the database's
    // file, and no deleted data is purged to make room for it.
    let remedy = if disk.is_metadata {
        "Raise the quota, or delete files of other programs there. Deleting objects helps only if \
         their data is on that disk too."
    } else {
        "Raise the quota, free up space, or add a disk or a node."
    };
    let step = format!(
        "Look on {node} for a quota on that folder or on its owner, or for a full disk in a pool \
         such as mergerfs. {remedy}"
    );
    let problem = code::DISK_FULL.report(Subject::Disk(disk.path.clone()), seen).with_step(step);
    Some(advise_compaction(problem, node, disk))
}

/// Adds the restart to the advice, because deletions do not shrink the file of the database.
fn advise_compaction(problem: Problem, node: &str, disk: &DiskStatus) -> Problem {
    let Some(compaction) = disk.compaction else { return problem };
    let step = format!(
        "{} Most of the metadata database is unused, so restarting {node} frees about {}. To do \
         that, the restart needs {} of free space there.",
        problem.advice,
        BinarySize(compaction.freed_bytes),
        BinarySize(compaction.needed_bytes)
    );
    problem.with_step(step)
}

pub(crate) fn describe_errors(node: &str, disk: &DiskStatus) -> Option<Problem> {
    let DiskErrors { read, write, checksum } = Some(disk.errors).filter(|it| !it.is_empty())?;
    let last = disk.seen.as_ref().filter(|_| !disk.state.is_faulty());
    Some(code::DISK_ERRORS.report(
        Subject::Disk(disk.path.clone()),
        format!(
            "The {} may be damaged: it has had {read} read, {write} write and {checksum} checksum \
             errors.{}",
            format_disk(node, disk),
            last.map_or_default(|error| format!(" Last error: {error}."))
        ),
    ))
}
