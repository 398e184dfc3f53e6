//! The state of a socket that no safe interface reports.

use std::os::fd::BorrowedFd;

/// The written bytes that the other end has not acknowledged yet. `None` if the system does not tell.
#[cfg(target_os = "linux")]
pub fn count_queued_bytes(socket: BorrowedFd<'_>) -> Option<u64> {
    use std::os::fd::AsRawFd;

    let mut queued: libc::c_int = 0;
    // SAFETY: the descriptor is open, and this request writes one `int`.
    let status = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
    if status == 0 { queued.try_into().ok() } else { None }
}

#[cfg(not(target_os = "linux"))]
pub fn count_queued_bytes(_socket: BorrowedFd<'_>) -> Option<u64> {
    None
}
