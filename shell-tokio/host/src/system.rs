//! All that differs between operating systems. `linux` has the calls that only Linux offers.
//! `portable` has the same functions for macOS and FreeBSD, which are slower, and as safe. The
//! tests run both on Linux.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", expect(dead_code, reason = "only its tests use it here"))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

/// Whether a read has found all its bytes in the kernel's page cache; `None` if the system does not
/// tell.
pub type CacheHit = Option<bool>;

#[cfg(test)]
mod tests {
    /// The behaviour that the host needs from each implementation.
    macro_rules! test_system {
        ($system:ident) => {
            mod $system {
                use std::{
                    fs,
                    io::Write,
                    net::{Ipv4Addr, SocketAddr, TcpStream},
                    os::unix::fs::MetadataExt,
                };

                use socket2::{Domain, Socket, Type};

                use crate::system::$system as system;

                #[test]
                fn preallocation_takes_disk_space() {
                    let file = tempfile::tempfile().unwrap();
                    system::preallocate_file(&file, 300_001).unwrap();
                    let meta = file.metadata().unwrap();
                    assert_eq!(meta.len(), 300_001);
                    assert!(meta.blocks() * 512 >= 300_001, "{} blocks", meta.blocks());
                }

                #[test]
                fn cache_hits_have_all_bytes() {
                    let mut file = tempfile::tempfile().unwrap();
                    let mut read = [0; 4];
                    file.write_all(b"a page").unwrap();
                    let hit = system::read_from_page_cache(&file, 2, &mut read);
                    assert!(hit != Some(true) || read == *b"page", "{read:?}");
                    assert_ne!(system::read_from_page_cache(&file, 4, &mut read), Some(true));
                }

                #[test]
                fn files_keep_their_bytes_when_they_leave_the_page_cache() {
                    let dir = tempfile::tempdir().unwrap();
                    let path = dir.path().join("block");
                    fs::write(&path, b"bytes").unwrap();
                    system::drop_from_page_cache(&path).unwrap();
                    assert_eq!(fs::read(&path).unwrap(), b"bytes");
                }

                /// Like FUSE, `/proc` answers `syncfs` with success and does nothing.
                #[test]
                #[cfg(target_os = "linux")]
                fn unknown_file_systems_are_not_synced_as_a_whole() {
                    let path = std::path::Path::new("/proc");
                    assert!(!system::try_sync_file_system(path).unwrap());
                    assert!(!system::is_on_fuse(path).unwrap());
                }

                #[test]
                #[cfg(target_os = "linux")]
                fn unknown_file_systems_may_copy_on_write() {
                    let found = system::find_overwrite(std::path::Path::new("/proc")).unwrap();
                    assert_eq!(found, mews_core::store::redb::Overwrite::MayCopy);
                }

                #[test]
                fn ipv6_listeners_accept_ipv4_clients() {
                    // A machine without IPv6 has no such listeners.
                    let Ok(socket) = Socket::new(Domain::IPV6, Type::STREAM, None) else { return };
                    system::enable_dual_stack(&socket).unwrap();
                    let address = SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), 0));
                    socket.bind(&address.into()).unwrap();
                    socket.listen(1).unwrap();
                    let port = socket.local_addr().unwrap().as_socket().unwrap().port();
                    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
                }
            }
        };
    }

    #[cfg(target_os = "linux")]
    test_system!(linux);
    test_system!(portable);
}
