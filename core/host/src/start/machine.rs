//! The machine's resources and limits.

use std::{io, os::fd::AsFd, path::Path};

use mews_core::daemon::{
    bounds::{ResourceLimits, compute_limits},
    startup::StartupError,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::SockRef;

pub fn random_bytes<const N: usize>() -> Result<[u8; N], StartupError> {
    let mut bytes = [0; N];
    let reason = "it has no random bytes".to_owned();
    SystemRandom::new().fill(&mut bytes).map_err(|_| StartupError::System { reason })?;
    Ok(bytes)
}

pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The bounds that suit this machine. Raises the limit of open files as far as possible.
pub fn measure_bounds() -> ResourceLimits {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    compute_limits(raise_open_file_limit(), measure_memory(), cores)
}

/// Converts an error of the operating system that ends a start.
pub fn system_error(error: io::Error) -> StartupError {
    StartupError::System { reason: error.to_string() }
}

/// Identifies the current boot of the machine; empty if the operating system does not support it.
pub fn read_boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.map(|id| id.trim().to_owned()).unwrap_or_default()
}

pub fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    return false;
}

/// Prepares a connection: small messages are sent at once, and the kernel buffers at most `unsent` bytes beside those in
/// flight. Fails mostly because the other end has disconnected.
pub fn configure_socket(socket: &impl AsFd, unsent: u32) -> io::Result<()> {
    let socket = SockRef::from(socket);
    // Without this option, a stall is noticed later. Some sandboxes lack it.
    if let Err(error) = socket.set_tcp_notsent_lowat(unsent) {
        log::debug!("the kernel may buffer more of a connection than it needs: {error}");
    }
    socket.set_tcp_nodelay(true)
}

/// The largest buffer that the kernel gives a TCP connection, in bytes; `None` if it does not say so.
pub fn read_tcp_buffer_max() -> Option<u64> {
    let largest = |setting: &str| -> Option<u64> {
        let sizes = std::fs::read_to_string(format!("/proc/sys/net/ipv4/{setting}")).ok()?;
        sizes.split_whitespace().last()?.parse().ok()
    };
    Some(largest("tcp_wmem")?.min(largest("tcp_rmem")?))
}

/// Raises the limit of open files as far as possible, and returns it.
fn raise_open_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum.unwrap_or(u64::MAX),
        Err(error) => {
            log::warn!("cannot raise the limit of open files: {error}");
            limit.current.unwrap_or(u64::MAX)
        }
    }
}

/// The bytes of memory that this process may use: those of the machine, or the limit of its container or service.
#[allow(clippy::useless_conversion, reason = "on 32-bit machines it is one")]
fn measure_memory() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = u64::from(info.totalram).saturating_mul(u64::from(info.mem_unit));
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    read_cgroup_limit(Path::new("/sys/fs/cgroup"), &groups)
        .map_or(machine, |limit| limit.min(machine))
}

/// The smallest limit of a process's cgroup (version 2) and of those above it. `groups` is its file `cgroup`.
fn read_cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    // Without a limit, the file is missing or contains `max`.
    let limit = |group: &Path| {
        std::fs::read_to_string(root.join(group).join("memory.max")).ok()?.trim().parse().ok()
    };
    Path::new(own).ancestors().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_cgroup_memory_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let limit = |groups| read_cgroup_limit(root.path(), groups);
        for (group, max) in [("a", "500\n"), ("a/b", "max\n"), ("a/b/c", "900\n")] {
            std::fs::create_dir(root.path().join(group)).unwrap();
            std::fs::write(root.path().join(group).join("memory.max"), max).unwrap();
        }
        assert_eq!([limit("1:cpu:/\n0::/a/b/c\n"), limit("0::/\n")], [Some(500), None]);
        // A container sees its own group as the root.
        std::fs::write(root.path().join("memory.max"), "300\n").unwrap();
        assert_eq!(limit("0::/\n"), Some(300));
    }
}
