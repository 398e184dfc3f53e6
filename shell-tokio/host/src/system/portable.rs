//! The functions of the module `linux`, with the calls that all Unix systems have.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    process::Command,
};

use mews_core::store::redb::Overwrite;
use rustix::fs::OFlags;
use socket2::Socket;

use super::CacheHit;

/// All writes pass the page cache.
pub const DIRECT_IO: Option<OFlags> = None;

/// Only the options of a mount keep access times unchanged.
pub const KEEP_ACCESS_TIME: OFlags = OFlags::empty();

/// The commands that print the bytes of memory, on macOS and on FreeBSD. The call behind them needs
/// `unsafe`.
const MEMORY_COMMANDS: [(&str, &[&str]); 2] =
    [("/usr/sbin/sysctl", &["-n", "hw.memsize"]), ("/sbin/sysctl", &["-n", "hw.physmem"])];

const ASSUMED_MEMORY: u64 = 1 << 30;

/// The kind of file system is unknown.
pub fn is_on_fuse(_: &Path) -> io::Result<bool> {
    Ok(false)
}

/// The kind of file system is unknown, and both APFS and ZFS copy on write.
pub fn find_overwrite(_: &Path) -> io::Result<Overwrite> {
    Ok(Overwrite::MayCopy)
}

/// Each file needs a sync of its own.
pub fn try_sync_file_system(_: &Path) -> io::Result<bool> {
    Ok(false)
}

/// No call syncs a whole file system and reports its errors.
pub fn open_for_syncs(_: &Path) -> io::Result<Option<File>> {
    Ok(None)
}

pub fn sync_file_system(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The kernel alone manages its cache.
pub fn drop_from_page_cache(_: &Path) -> io::Result<()> {
    Ok(())
}

pub fn drop_first_page_from_cache(_: &File) -> io::Result<()> {
    Ok(())
}

pub fn read_from_page_cache(_: &File, _: u64, _: &mut [u8]) -> CacheHit {
    None
}

/// Takes `len` bytes of the disk for an empty file, unless its file system compresses them.
pub fn preallocate_file(mut file: &File, len: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(len), &mut file).map(drop)
}

/// Without an ID, each crash of the daemon counts as one of the machine.
pub fn read_boot_id() -> String {
    String::new()
}

/// Lets an IPv6 socket also serve IPv4, which is not the default of FreeBSD.
pub fn enable_dual_stack(socket: &Socket) -> io::Result<()> {
    socket.set_only_v6(false)
}

/// The kernel's own limit applies, so a stalled connection is noticed later.
pub fn limit_unsent_bytes(_: &Socket, _: u32) -> io::Result<()> {
    Ok(())
}

/// Unknown, so the kernel keeps the bytes of a closed connection until it gives up on the client.
pub fn has_unsent_bytes(_: &Socket) -> io::Result<bool> {
    Ok(false)
}

pub fn read_tcp_buffer_max() -> Option<u64> {
    None
}

/// The bytes of memory of the machine.
pub fn measure_memory() -> u64 {
    query_memory(&MEMORY_COMMANDS)
}

fn query_memory(commands: &[(&str, &[&str])]) -> u64 {
    let run = |(program, args): &(&str, &[&str])| {
        let output = Command::new(program).args(*args).output().ok()?;
        String::from_utf8(output.stdout).ok()?.trim().parse().ok()
    };
    commands.iter().find_map(run).unwrap_or_else(|| {
        log::warn!("cannot measure the memory with sysctl; assuming {} GiB", ASSUMED_MEMORY >> 30);
        ASSUMED_MEMORY
    })
}

/// launchd and rc.d expect no reports.
pub fn notify_service_manager(_: &str) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_comes_from_the_first_command_that_knows_it() {
        let commands: [(&str, &[&str]); 3] =
            [("/missing", &[]), ("echo", &["unknown oid"]), ("echo", &["4096"])];
        assert_eq!(query_memory(&commands), 4096);
        assert_eq!(query_memory(&commands[..2]), ASSUMED_MEMORY);
    }
}
