//! The client of a request, also behind a proxy.

use core::net::{IpAddr, SocketAddr};

use mews_cluster::view::Config;
use mews_http::RequestHead;

/// The client's address for logs. Empty if a proxy names no valid one.
pub fn format_client(head: &RequestHead, config: &Config) -> String {
    if config.trusted_proxies.is_some() && head.get("x-forwarded-for").is_some() {
        return resolve_client(head, config).0.map_or_default(|client| client.to_string());
    }
    // Every request pays for this, so it does not parse the address.
    let address = head.peer.rsplit_once(':').unwrap_or_default().0.trim_matches(['[', ']']);
    address.trim_prefix("::ffff:").to_owned()
}

/// The client's address, and whether it uses TLS. A proxy that the configuration names says so in
/// `X-Forwarded-For` and `X-Forwarded-Proto`.
pub fn resolve_client(head: &RequestHead, config: &Config) -> (Option<IpAddr>, bool) {
    let Ok(peer) = head.peer.parse::<SocketAddr>() else { return (None, false) };
    let proxies = config.trusted_proxies.as_deref().unwrap_or_default();
    let is_proxy = |address: &IpAddr| proxies.iter().any(|network| network.contains(address));
    let peer = peer.ip().to_canonical();
    if !is_proxy(&peer) {
        return (Some(peer), head.is_secure);
    }
    let protocol = head.get_all("x-forwarded-proto").last().unwrap_or_default();
    let is_secure = protocol.trim_ascii().eq_ignore_ascii_case(b"https");
    let hops = head.get_all("x-forwarded-for").flat_map(|value| value.split(|b| *b == b','));
    let hops: Vec<Option<IpAddr>> = hops.map(parse_forwarded_ip).collect();
    // The client is the last address that is no trusted proxy. It can forge all earlier ones.
    let client = hops.into_iter().rev().find(|hop| !hop.as_ref().is_some_and(is_proxy));
    (client.unwrap_or(Some(peer)), is_secure)
}

/// Parses an address in `X-Forwarded-For`. Some proxies add the port.
fn parse_forwarded_ip(hop: &[u8]) -> Option<IpAddr> {
    let hop = std::str::from_utf8(hop.trim_ascii()).ok()?;
    let address = hop.parse::<SocketAddr>().map(|address| address.ip());
    address.or_else(|_| hop.parse()).ok().map(|address| address.to_canonical())
}
