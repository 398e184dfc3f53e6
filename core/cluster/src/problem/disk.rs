//! The problems of one disk. The status and the log have the same texts.

use mews_store::block::status::{DiskErrors, DiskState, DiskStatus};

use super::{Problem, Subject, code};

/// A disk in a sentence, without an article.
pub fn format_disk(node: &str, disk: &DiskStatus) -> String {
    format!("{} disk {} of {node}", disk.kind(), disk.path)
}

pub(crate) fn describe_state(node: &str, disk: &DiskStatus) -> Option<Problem> {
    let path = &disk.path;
    let code = match disk.state {
        DiskState::Ok => return None,
        DiskState::Full => code::DISK_FULL,
        DiskState::Failing => code::DISK_UNWRITABLE,
        DiskState::Hung => code::DISK_HUNG,
        DiskState::Missing => code::DISK_MISSING,
    };
    let detail = match &disk.seen {
        _ if disk.state == DiskState::Full => "is full and rejects writes".to_owned(),
        Some(cause) => format!("is {}: {cause}", disk.state.name()),
        None => format!("is {}", disk.state.name()),
    };
    let seen = format!("The {} {detail}.", format_disk(node, disk));
    Some(code.report(Subject::Disk(path.clone()), seen))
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
            last.map(|error| format!(" Last error: {error}.")).unwrap_or_default()
        ),
    ))
}
