//! What runs the node of this machine, as far as a new disk concerns it.

use std::{fs, path::Path, process::Command};

use mews_daemon::{folder::format_start_command, plan};
use mews_local::may_exist;

use crate::failure::Failure;

const UNITS: [&str; 2] =
    ["/etc/systemd/system/mewsd.service", "/usr/lib/systemd/system/mewsd.service"];
const DROP_IN_DIR: &str = "/etc/systemd/system/mewsd.service.d";
const DROP_IN_FILE: &str = "mews-disks.conf";

/// Where the container image has the daemon.
const IMAGE_PROGRAM: &str = "/mewsd";

fn has_unit() -> bool {
    UNITS.iter().any(may_exist)
}

/// Whether the unit of a package runs the node of this file. That unit lets it write only to the
/// listed paths.
pub(super) fn is_packaged(config: &Path) -> bool {
    config == Path::new(plan::SYSTEM_CONFIG) && has_unit()
}

/// Lets the service write to a directory from its next start on. Needs root.
pub(super) fn allow_writing(dir: &str) -> Result<(), Failure> {
    let file = Path::new(DROP_IN_DIR).join(DROP_IN_FILE);
    let failed = |error| {
        Failure::Failed(format!(
            "cannot write {}: {error}. Run the command with sudo",
            file.display()
        ))
    };
    let present =
        if may_exist(&file) { fs::read_to_string(&file).map_err(failed)? } else { String::new() };
    fs::create_dir_all(DROP_IN_DIR).map_err(failed)?;
    fs::write(&file, add_writable_path(&present, dir)).map_err(failed)?;
    if !may_exist("/run/systemd/system") {
        return Ok(());
    }
    match Command::new("systemctl").arg("daemon-reload").status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            Err(Failure::Failed(format!("`systemctl daemon-reload` has failed: {status}")))
        }
        Err(error) => {
            Err(Failure::Failed(format!("cannot run `systemctl daemon-reload`: {error}")))
        }
    }
}

fn add_writable_path(present: &str, dir: &str) -> String {
    let mut text = match present {
        "" => "# The disks of `mews disk add`.\n[Service]\n".to_owned(),
        _ => present.to_owned(),
    };
    // With the hyphen, the service also starts without that disk.
    let quoted = dir.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
    let mut lines = vec![format!("ReadWritePaths=\"-{quoted}\"\n")];
    if Path::new(dir).starts_with("/home") {
        lines.push("ProtectHome=read-only\n".to_owned());
    }
    text.extend(lines.into_iter().filter(|line| !present.contains(line)));
    text
}

/// A command, or else a comment, that restarts the node.
pub(super) fn format_restart(dir: Option<&str>, config: &Path) -> String {
    const SERVICE: &str = "sudo systemctl restart mewsd";
    match dir {
        _ if is_packaged(config) => SERVICE.to_owned(),
        Some(dir) if mews_local::is_system_dir(dir) && may_exist(IMAGE_PROGRAM) => {
            "docker compose restart".to_owned()
        }
        // The unit of the tutorial.
        _ if may_exist(UNITS[0]) => SERVICE.to_owned(),
        Some(dir) => format!("{}    # after Ctrl-C in its terminal", format_start_command(dir)),
        None => "# stop the daemon, and start it as usual".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_becomes_writable_once() {
        let first = add_writable_path("", "/mnt/100% new");
        assert!(first.ends_with("[Service]\nReadWritePaths=\"-/mnt/100%% new\"\n"), "{first}");
        assert_eq!(add_writable_path(&first, "/mnt/100% new"), first);
        let more = "ReadWritePaths=\"-/home/disk\"\nProtectHome=read-only\n";
        assert_eq!(add_writable_path(&first, "/home/disk"), first + more);
    }
}
