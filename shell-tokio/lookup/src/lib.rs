//! Looks up host names, for the daemons and the command line.
//!
//! A static glibc loads the modules that `/etc/nsswitch.conf` names, and with them the machine's
//! own glibc. The program crashes if the versions differ. So static programs only read `/etc/hosts`
//! and ask DNS, and leave the modules to the machine's `getent`.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    process::Command,
};

const HAS_STATIC_GLIBC: bool = cfg!(all(target_env = "gnu", target_feature = "crt-static"));

/// Resolves `HOST:PORT`. Blocks its thread.
pub fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let found = if HAS_STATIC_GLIBC {
        resolve_without_modules(address, Command::new("getent"))
    } else {
        address.to_socket_addrs().map(Iterator::collect)
    };
    match found {
        Err(error) if is_multicast_name(address) => Err(io::Error::other(format!(
            "{error}; a .local name needs mDNS on both machines (Avahi, with libnss-mdns), which \
             containers lack. Use a DNS name or an IP address instead"
        ))),
        found => found,
    }
}

/// Longer names, such as those of Kubernetes below `cluster.local`, are in DNS.
fn is_multicast_name(address: &str) -> bool {
    let host = address.split(':').next().unwrap_or_default().trim_end_matches('.');
    host.split_once('.').is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

fn resolve_without_modules(address: &str, getent: Command) -> io::Result<Vec<SocketAddr>> {
    #[cfg(target_env = "gnu")]
    glibc::disable_modules()?;
    let resolve_here = || address.to_socket_addrs().map(Iterator::collect);
    // DNS may answer late or wrongly for such a name. Other names seldom need a process.
    if is_multicast_name(address) {
        ask_getent(address, getent).map_or_else(resolve_here, Ok)
    } else {
        resolve_here().or_else(|error| ask_getent(address, getent).ok_or(error))
    }
}

/// `None` for an unknown name, and on a system without the program, such as the container image.
fn ask_getent(address: &str, mut getent: Command) -> Option<Vec<SocketAddr>> {
    let (host, port) = address.rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    let output = getent.args(["ahosts", "--", host]).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let ips = text.lines().filter_map(|line| Some(line.split_once(" STREAM")?.0.trim()));
    // Unlike `parse`, this accepts the interface in `fe80::1%eth0`.
    let found: Vec<_> = ips.filter_map(|ip| (ip, port).to_socket_addrs().ok()).flatten().collect();
    (!found.is_empty()).then_some(found)
}

#[cfg(target_env = "gnu")]
mod glibc {
    use std::{
        ffi::{c_char, c_int},
        io,
        sync::LazyLock,
    };

    unsafe extern "C" {
        /// From `<nss.h>`: replaces a line of `nsswitch.conf` for this process.
        pub fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }

    /// Keeps the two services that are part of glibc itself, from version 2.34 on.
    pub fn disable_modules() -> io::Result<()> {
        // SAFETY: both are C strings, and all lookups wait for the end of this call.
        static STATUS: LazyLock<c_int> = LazyLock::new(|| unsafe {
            __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr())
        });
        if *STATUS == 0 { Ok(()) } else { Err(io::Error::other("cannot configure the resolver")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One test, because the services are those of the whole process. No name here reaches DNS.
    #[test]
    #[cfg(target_env = "gnu")]
    fn static_programs_leave_nss_modules_to_getent() {
        // SAFETY: no other test looks up a name.
        unsafe { glibc::__nss_configure_lookup(c"hosts".as_ptr(), c"module".as_ptr()) };
        assert!("localhost:1".to_socket_addrs().is_err());
        assert!(resolve("pi.local:1").unwrap_err().to_string().contains("needs mDNS"));

        let missing = || Command::new("/missing/getent");
        assert!(resolve_without_modules("localhost:1", missing()).unwrap()[0].ip().is_loopback());
        assert!(resolve_without_modules("no..dns:1", missing()).is_err());

        let expected = ["192.0.2.7:1", "[fe80::7%1]:1"].map(|text| text.parse().unwrap());
        for address in ["pi.local:1", "no..dns:1"] {
            let mut getent = Command::new("sh");
            let lines = "192.0.2.7   STREAM pi\n192.0.2.7   DGRAM\nfe80::7%lo STREAM";
            getent.args(["-c", &format!("echo '{lines}'")]);
            assert_eq!(resolve_without_modules(address, getent).unwrap(), expected);
        }
    }

    #[test]
    fn only_names_directly_below_local_use_mdns() {
        assert!(["pi.local:1", "PI.LOCAL.:1"].into_iter().all(is_multicast_name));
        assert!(!["local:1", "a.cluster.local:1", "[::1]:1"].into_iter().any(is_multicast_name));
    }
}
