//! Tells the addresses of the internet from those that work only in one network.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The top-level domains of local networks: mDNS, RFC 8375, ICANN's, and those of routers.
const LOCAL_DOMAINS: [&str; 6] = ["local", "home.arpa", "internal", "lan", "home", "fritz.box"];

/// The IP address of a `HOST:PORT`; `None` for a host name.
pub fn parse_ip(address: &str) -> Option<IpAddr> {
    address.parse().ok().map(|socket: SocketAddr| socket.ip().to_canonical())
}

fn is_local_ip(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// Whether the address is in 100.64.0.0/10 (RFC 6598), which CGNAT and Tailscale use.
fn is_shared_ip(ip: Ipv4Addr) -> bool {
    matches!(ip.octets(), [100, 64..128, ..])
}

/// Whether the address is reachable from the internet, as those that providers change are.
pub fn is_public_ip(ip: IpAddr) -> bool {
    !is_local_ip(ip) && !matches!(ip, IpAddr::V4(ip) if is_shared_ip(ip))
}

/// Whether a `HOST:PORT` works only in the local network. An address of Tailscale works anywhere.
pub fn is_local(address: &str) -> bool {
    if let Some(ip) = parse_ip(address) {
        return is_local_ip(ip);
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_in_domain =
        |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    !host.contains('.') || LOCAL_DOMAINS.into_iter().any(is_in_domain)
}

/// Whether a `HOST:PORT` works only on the same machine.
pub fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || parse_ip(address).is_some_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_local_public_or_neither() {
        for (address, is_local_address, is_public) in [
            ("192.168.1.5:1", true, false),
            ("[::ffff:10.0.0.1]:1", true, false),
            ("127.0.0.1:1", true, false),
            ("[fd00::1]:1", true, false),
            ("[fe80::1%2]:1", true, false),
            ("100.64.0.0:1", false, false),
            ("100.127.255.255:1", false, false),
            ("100.63.255.255:1", false, true),
            ("100.128.0.0:1", false, true),
            ("[2001:db8::1]:1", false, true),
            ("nas:1", true, false),
            ("Pi.LOCAL.:1", true, false),
            ("home.example.org:1", false, false),
            ("example.milan:1", false, false),
        ] {
            assert_eq!(is_local(address), is_local_address, "{address}");
            assert_eq!(parse_ip(address).is_some_and(is_public_ip), is_public, "{address}");
        }
    }
}
