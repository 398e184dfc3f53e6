//! The calls and files that only Linux has.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, IoSliceMut},
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::Path,
};

use mews_core::store::redb::Overwrite;
use mews_core::syncfs;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Advice, FallocateFlags, OFlags, StatVfsMountFlags, fadvise, fallocate},
    io::{Errno, ReadWriteFlags, preadv2},
};
use socket2::Socket;

use super::CacheHit;

/// The flag for writes that bypass the page cache.
pub const DIRECT_IO: Option<OFlags> = Some(OFlags::DIRECT);

/// The flag for reads that leave a file's access time unchanged. Only its owner and root may use
/// it.
pub const KEEP_ACCESS_TIME: OFlags = OFlags::NOATIME;

/// Its `f_type`, from statfs(2).
const FUSE: i128 = 0x6573_5546;

/// Its `f_type`. No other file system is known to overwrite in place: XFS copies the blocks that a
/// file shares with a clone, as after `cp`.
const EXT4: i128 = 0xef53;

pub fn find_overwrite(path: &Path) -> io::Result<Overwrite> {
    let is_in_place = i128::from(rustix::fs::statfs(path)?.f_type) == EXT4;
    Ok(if is_in_place { Overwrite::InPlace } else { Overwrite::MayCopy })
}

/// There, a sync of a directory also succeeds if the file system ignores it, as mergerfs does.
pub fn is_on_fuse(path: &Path) -> io::Result<bool> {
    Ok(i128::from(rustix::fs::statfs(path)?.f_type) == FUSE)
}

/// Syncs the whole file system of a path. False if each file needs a sync of its own.
pub fn try_sync_file_system(path: &Path) -> io::Result<bool> {
    let Some(file) = open_for_syncs(path)? else { return Ok(false) };
    rustix::fs::syncfs(file)?;
    Ok(true)
}

/// Opens a directory for [`sync_file_system`]; `None` if that would not be reliable.
pub fn open_for_syncs(dir: &Path) -> io::Result<Option<File>> {
    let magic = rustix::fs::statfs(dir)?.f_type.into();
    let system = rustix::system::uname();
    let is_reliable = syncfs::is_reliable(magic, &system.release().to_string_lossy());
    is_reliable.then(|| File::open(dir)).transpose()
}

/// Syncs the whole file system of a directory. Fails if it has lost a write since the last call, or
/// since its opening.
pub fn sync_file_system(dir: &File) -> io::Result<()> {
    rustix::fs::syncfs(dir)?;
    // `syncfs` may report success for a file system that errors have shut down or made read-only.
    dir.sync_all()?;
    if rustix::fs::fstatvfs(dir)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(Errno::ROFS.into());
    }
    Ok(())
}

pub fn drop_from_page_cache(path: &Path) -> io::Result<()> {
    Ok(fadvise(File::open(path)?, 0, None, Advice::DontNeed)?)
}

/// The same for the beginning of an open file. The kernel drops only whole folios, which have up to
/// 2 MiB.
pub fn drop_first_page_from_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, std::num::NonZeroU64::new(2 << 20), Advice::DontNeed)?)
}

/// Reads without waiting for the disk. `out` is complete only after a hit.
pub fn read_from_page_cache(file: &File, offset: u64, out: &mut [u8]) -> CacheHit {
    match preadv2(file, &mut [IoSliceMut::new(out)], offset, ReadWriteFlags::NOWAIT) {
        Ok(len) => Some(len == out.len()),
        Err(Errno::AGAIN) => Some(false),
        // Some file systems cannot tell. A plain read reports real errors.
        Err(_) => None,
    }
}

/// Takes `len` bytes of the disk for an empty file, if its file system can reserve space.
pub fn preallocate_file(file: &File, len: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, len) {
        // On a file system such as ZFS, the ballast then holds only inodes, and a probe for room
        // proves nothing. Writing the bytes instead would not help, because ZFS frees them late, or
        // never if a snapshot has them.
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Identifies the current boot of the machine; empty if it is unknown.
pub fn read_boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.map_or_default(|id| id.trim().to_owned())
}

/// An IPv6 socket also serves IPv4 here, unless the operator has set `net.ipv6.bindv6only`.
pub fn enable_dual_stack(_: &Socket) -> io::Result<()> {
    Ok(())
}

/// Lets the kernel buffer at most this many bytes of a connection, beside those in flight.
pub fn limit_unsent_bytes(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

/// Whether the kernel has bytes of a connection that are not in flight yet. Afterwards, the socket
/// buffers nothing more.
pub fn has_unsent_bytes(socket: &Socket) -> io::Result<bool> {
    // A socket is writable only while its unsent bytes are below the limit.
    limit_unsent_bytes(socket, 1)?;
    let ready = poll(&mut [PollFd::new(socket, PollFlags::OUT)], Some(&Timespec::default()))?;
    Ok(ready == 0)
}

/// The largest buffer that the kernel gives a TCP connection, in bytes; `None` if it does not say
/// so.
pub fn read_tcp_buffer_max() -> Option<u64> {
    let largest = |setting: &str| -> Option<u64> {
        let sizes = fs::read_to_string(format!("/proc/sys/net/ipv4/{setting}")).ok()?;
        sizes.split_whitespace().last()?.parse().ok()
    };
    Some(largest("tcp_wmem")?.min(largest("tcp_rmem")?))
}

/// The bytes of memory that this process may use: those of the machine, or the limit of its
/// container or service.
#[allow(clippy::useless_conversion, reason = "on 32-bit machines it is one")]
pub fn measure_memory() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = u64::from(info.totalram).saturating_mul(u64::from(info.mem_unit));
    read_memory_limit(Path::new("/")).map_or(machine, |limit| limit.min(machine))
}

fn read_memory_limit(root: &Path) -> Option<u64> {
    let read = |file| fs::read_to_string(root.join(file)).unwrap_or_default();
    // LXC sets its limit on a cgroup that the container cannot see, and shows it only in this file.
    let total = read("proc/meminfo").lines().find_map(|line| {
        let kib = line.strip_circumfix("MemTotal:", "kB")?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
    let group = read_cgroup_limit(&root.join("sys/fs/cgroup"), &read("proc/self/cgroup"));
    total.into_iter().chain(group).min()
}

/// The smallest memory limit of a process's cgroups and of those above them. `groups` is its file
/// `cgroup`.
fn read_cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let read_limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        // Version 2 has one hierarchy. Version 1 has one for each set of controllers, in a folder
        // of their names.
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            _ if controllers.split(',').any(|name| name == "memory") => &["memory.limit_in_bytes"],
            _ => return None,
        };
        // Without a limit, the file is missing, or contains `max` or a huge number.
        let read = |(group, file): (&Path, &&str)| {
            let text = fs::read_to_string(root.join(controllers).join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        let groups = Path::new(group).ancestors();
        groups.flat_map(|group| files.iter().map(move |file| (group, file))).filter_map(read).min()
    };
    groups.lines().filter_map(read_limit).min()
}

/// Reports a state such as `READY=1` to systemd, if that has started the daemon. See sd_notify(3).
pub fn notify_service_manager(state: &str) -> io::Result<()> {
    let socket = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty());
    socket.map_or(Ok(()), |socket| send_notification(&socket, state))
}

fn send_notification(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_limit(root: &Path, file: &str, limit: &str) {
        let path = root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{limit}\n")).unwrap();
    }

    #[test]
    fn smallest_cgroup_memory_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let limit = |groups| read_cgroup_limit(root.path(), groups);
        for (group, max) in [("a", "500"), ("a/b", "max"), ("a/b/c", "900")] {
            write_limit(root.path(), &format!("{group}/memory.max"), max);
        }
        assert_eq!([limit("1:cpu:/\n0::/a/b/c\n"), limit("0::/\n")], [Some(500), None]);
        // A container sees its own group as the root.
        write_limit(root.path(), "memory.max", "300");
        assert_eq!(limit("0::/\n"), Some(300));
    }

    #[test]
    fn memory_limit_of_lxc_and_memory_high_apply() {
        let root = tempfile::tempdir().unwrap();
        write_limit(root.path(), "proc/self/cgroup", "0::/");
        write_limit(root.path(), "sys/fs/cgroup/memory.max", "max");
        assert_eq!(read_memory_limit(root.path()), None);
        write_limit(root.path(), "proc/meminfo", "MemTotal:    524288 kB\nMemFree:   1 kB");
        assert_eq!(read_memory_limit(root.path()), Some(512 << 20));
        write_limit(root.path(), "sys/fs/cgroup/memory.high", "300");
        assert_eq!(read_memory_limit(root.path()), Some(300));
    }

    #[test]
    fn memory_limits_of_cgroup_v1_apply() {
        let root = tempfile::tempdir().unwrap();
        let limit = |groups| read_cgroup_limit(root.path(), groups);
        write_limit(root.path(), "memory/a/memory.limit_in_bytes", "500");
        write_limit(root.path(), "memory/a/b/memory.limit_in_bytes", "9223372036854771712");
        assert_eq!(limit("5:cpu,cpuacct:/c\n4:memory:/a/b\n0::/\n"), Some(500));
        assert_eq!(limit("5:cpu:/a\n4:memory:/c\n"), None);
        // A container gets the path of the host, but its own group is mounted as the root.
        write_limit(root.path(), "memory/memory.limit_in_bytes", "300");
        assert_eq!(limit("4:memory:/docker/0123\n"), Some(300));
    }

    #[test]
    fn notifications_reach_abstract_sockets() {
        let name = format!("mews-test-{}", std::process::id());
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap());
        let manager = manager.unwrap();
        let mut state = [0; 7];
        send_notification(format!("@{name}").as_ref(), "READY=1").unwrap();
        manager.recv(&mut state).unwrap();
        assert_eq!(&state, b"READY=1");
    }
}
