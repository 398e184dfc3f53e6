//! Uploads on household lines that must become slow, and not fail.

use super::lines::{build_put, check_at_most, time_health, time_request};
use crate::{disk::DirFault, stress::Stress};

/// The holder goes on receiving blocks, so its line looks well.
pub(super) fn hang_a_holders_disk(stress: &mut Stress) -> Result<(), String> {
    const SIZE: usize = 20_000_000;
    time_health(stress)?;
    let usual = time_request(stress, 0, build_put(0, SIZE))?;
    time_health(stress)?;
    let host = &stress.cluster.hosts[1];
    let disk = host.disk();
    let dirs = host.list_data_dirs();
    dirs.iter().for_each(|dir| disk.set_dir_fault(&dir.path, Some(DirFault::Hung)));
    let took = time_request(stress, 0, build_put(1, SIZE))?;
    dirs.iter().for_each(|dir| disk.set_dir_fault(&dir.path, None));
    check_at_most("seconds of the PUT", took, usual + 4.0)?;
    time_health(stress).map(drop)
}
