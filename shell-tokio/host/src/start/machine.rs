//! The machine's resources and limits.

use std::{io, os::fd::AsFd};

use mews_core::daemon::{
    bounds::{ResourceLimits, compute_limits},
    startup::StartupError,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::SockRef;

use crate::system;

/// `OPEN_MAX` of macOS, which refuses a higher limit of open files although its maximum is
/// "unlimited".
const OPEN_FILES_FALLBACK: u64 = 10_240;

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
pub fn measure_bounds(memory_limit: Option<u64>) -> ResourceLimits {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    compute_limits(
        raise_open_file_limit(),
        memory_limit.unwrap_or_else(system::measure_memory),
        cores,
    )
}

/// Converts an error of the operating system that ends a start.
pub fn system_error(error: io::Error) -> StartupError {
    StartupError::System { reason: error.to_string() }
}

pub fn has_aes() -> bool {
    cfg_select! {
        target_arch = "x86_64" => std::arch::is_x86_feature_detected!("aes"),
        target_arch = "aarch64" => std::arch::is_aarch64_feature_detected!("aes"),
        _ => false,
    }
}

/// Prepares a connection: small messages are sent at once, and the kernel buffers at most `unsent`
/// bytes beside those in flight. Fails mostly because the other end has disconnected.
pub fn configure_socket(socket: &impl AsFd, unsent: u32) -> io::Result<()> {
    let socket = SockRef::from(socket);
    // Without this option, a stall is noticed later. Some sandboxes lack it.
    if let Err(error) = system::limit_unsent_bytes(&socket, unsent) {
        log::debug!("the kernel may buffer more of a connection than it needs: {error}");
    }
    socket.set_tcp_nodelay(true)
}

/// Raises the limit of open files as far as possible, and returns it.
fn raise_open_file_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |to| setrlimit(Resource::Nofile, Rlimit { current: to, maximum }).map(|()| to);
    let fallback = current.map(|current| current.max(OPEN_FILES_FALLBACK));
    let limit = raise(maximum).or_else(|_| raise(fallback)).unwrap_or_else(|error| {
        log::warn!("cannot raise the limit of open files: {error}");
        current
    });
    limit.unwrap_or(u64::MAX)
}
