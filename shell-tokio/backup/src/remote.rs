//! Recognizes a target that is written for rclone, restic or scp.
//!
//! `b2:family` is also a valid name of a folder. A backup there would succeed, and its owner would
//! believe that it has left the house.

use std::{net::Ipv4Addr, path::Path};

/// Whether `dir` is a URL, or begins with `NAME:` or `USER@HOST:`. As for those programs, a slash
/// before the first colon makes a path local.
pub fn looks_remote(dir: &Path) -> bool {
    let text = dir.to_string_lossy();
    let Some((before, after)) = text.split_once(':') else { return false };
    let is_time_of_day = ends_with_hour(before) && begins_with_minute(after);
    !before.contains('/') && !is_time_of_day
}

fn ends_with_hour(text: &str) -> bool {
    let host = text.rsplit_once('@').map_or(text, |(_, host)| host);
    if host.parse::<Ipv4Addr>().is_ok() {
        return false;
    }
    match text.as_bytes() {
        [.., b'0' | b'1', b'0'..=b'9'] | [.., b'2', b'0'..=b'3'] | [b'0'..=b'9'] => true,
        // A single digit after a letter is part of a name, as in `s3`.
        [.., previous, b'0'..=b'9'] => !previous.is_ascii_alphanumeric(),
        _ => false,
    }
}

fn begins_with_minute(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    digits == 2 && matches!(text.as_bytes(), [b'0'..=b'5', ..])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{BackupError, Folder};

    #[test]
    fn targets_of_other_programs_are_refused() {
        let urls = ["s3://family", "sftp://me@nas/mews", "s3:https://example.org/family"];
        let remotes = ["b2:family", "b2:", "b2:12", "nas01:2027", ":s3:family", "my drive:a/b"];
        let hosts = ["me@nas:backup", "nas:/srv/12:30", "me@192.0.2.10:22/mews", "[::1]:mews"];
        for target in [&urls[..], &remotes, &hosts].concat() {
            let result = Folder::check_target(Path::new(target));
            assert_matches!(result, Err(BackupError::RemoteTarget(_)), "{target}");
        }
    }

    #[test]
    fn explicit_paths_and_times_of_day_are_local() {
        let paths = ["backup", "./b2:family", "/mnt/b2:family", "usb/b2:family", "me@home"];
        let times = ["3:00", "23:59/mews", "mews-9:05", "mews@2027-01-02T03:00:00+01:00"];
        for target in [&paths[..], &times].concat() {
            assert!(!looks_remote(Path::new(target)), "{target}");
        }
    }
}
