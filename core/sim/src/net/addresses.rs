//! IP addresses that change, and the names behind which they are. Only scripts give hosts an IP
//! address. Otherwise, a host is known by its name alone.

use std::net::{IpAddr, SocketAddr};

use super::{Net, NetEvent, PORT, SILENCE_TIMEOUT};
use crate::world::{World, WorldEvent};

impl Net {
    /// Gives a host a new address, which its name follows. Its connections end without a sign.
    pub fn assign_ip(&mut self, world: &mut World, host: usize, ip: IpAddr) {
        world.trace.record(world.now, format_args!("host {host} gets the address {ip}"));
        self.ips.insert(host, ip);
        for (number, conn) in &mut self.conns {
            if conn.relay == Some(host) || conn.ends.iter().any(|end| end.host == host) {
                conn.is_severed = true;
                for end in [0, 1] {
                    let event = NetEvent::Disconnected(*number, end);
                    world.schedule(SILENCE_TIMEOUT, WorldEvent::Net(event));
                }
            }
        }
    }

    /// The IP address and port at which a host listens, if it has an IP address.
    pub(super) fn find_socket(&self, host: usize) -> Option<SocketAddr> {
        Some(SocketAddr::new(*self.ips.get(&host)?, PORT))
    }

    pub(super) fn find_host_by_socket(&self, socket: SocketAddr) -> Option<usize> {
        self.ips.keys().copied().find(|host| self.find_socket(*host) == Some(socket))
    }

    /// The source of a host's connection, as the other end sees it.
    pub(super) fn format_source(&self, host: usize, port: u16) -> String {
        match self.ips.get(&host) {
            Some(ip) => SocketAddr::new(*ip, port).to_string(),
            None => format!("host-{host}:{port}"),
        }
    }
}
