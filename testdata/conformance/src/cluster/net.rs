//! The network between nodes: a proxy in front of each, which can partition the node from the
//! others.
//!
//! A proxy identifies the client of a connection by the operating system's tables: the socket's
//! inode, and the process that has it open.

use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

const BUFFER_SIZE: usize = 64 << 10;

#[derive(Clone, Debug)]
pub struct ProxyNet(Arc<ProxyState>);

#[derive(Debug)]
struct ProxyState {
    nodes: Mutex<Vec<ProxiedNode>>,
    changed: Condvar,
}

#[derive(Clone, Debug, Default)]
struct ProxiedNode {
    /// Nothing passes from or to it, and connections stay open.
    is_partitioned: bool,
    /// It accepts no connections, as behind NAT.
    is_behind_nat: bool,
    /// At most 16 Mbit/s reach it through each connection.
    is_slow: bool,
    received_bytes: u64,
    /// The process id, while it runs.
    pid: Option<u32>,
}

impl ProxyNet {
    pub fn new(nodes: usize) -> Self {
        let nodes = Mutex::new(vec![ProxiedNode::default(); nodes]);
        Self(Arc::new(ProxyState { nodes, changed: Condvar::new() }))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ProxiedNode>> {
        self.0.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_pid(&self, node: usize, process: Option<u32>) {
        self.lock()[node].pid = process;
    }

    pub fn is_running(&self, node: usize) -> bool {
        self.lock()[node].pid.is_some()
    }

    /// Partitions a node from all others, or connects it again.
    pub fn set_partitioned(&self, node: usize, cut: bool) {
        self.lock()[node].is_partitioned = cut;
        self.0.changed.notify_all();
    }

    pub fn put_behind_nat(&self, node: usize) {
        self.lock()[node].is_behind_nat = true;
    }

    pub fn slow_down(&self, node: usize) {
        self.lock()[node].is_slow = true;
    }

    pub fn count_received(&self, node: usize) -> u64 {
        self.lock()[node].received_bytes
    }

    fn wait_while_partitioned(&self, from: usize, to: usize) {
        let is_cut =
            |nodes: &mut Vec<ProxiedNode>| nodes[from].is_partitioned || nodes[to].is_partitioned;
        drop(self.0.changed.wait_while(self.lock(), is_cut));
    }

    /// Opens a proxy in front of `node`, which will listen at `target`. Returns the proxy's
    /// address.
    pub fn start_proxy(&self, node: usize, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let net = self.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.expect("a connection");
                let net = net.clone();
                thread::spawn(move || net.proxy_connection(&client, node, target));
            }
        });
        address
    }

    fn proxy_connection(&self, client: &TcpStream, to: usize, target: SocketAddr) {
        // The node may have stopped already.
        let Some(from) = self.find_client_node(client) else { return };
        if self.lock()[to].is_behind_nat {
            return;
        }
        self.wait_while_partitioned(from, to);
        let Ok(server) = TcpStream::connect(target) else { return };
        for stream in [client, &server] {
            stream.set_nodelay(true).expect("TCP_NODELAY");
        }
        thread::scope(|scope| {
            scope.spawn(|| self.forward_bytes(client, &server, from, to));
            self.forward_bytes(&server, client, to, from);
        });
    }

    /// Copies bytes in one direction until either end closes.
    fn forward_bytes(&self, mut source: &TcpStream, mut sink: &TcpStream, from: usize, to: usize) {
        let mut buffer = vec![0; BUFFER_SIZE];
        while let Ok(count @ 1..) = source.read(&mut buffer) {
            self.wait_while_partitioned(from, to);
            self.lock()[to].received_bytes += count as u64;
            if self.lock()[to].is_slow {
                thread::sleep(Duration::from_micros(count as u64 / 2));
            }
            if sink.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        // Either end may be closed already.
        let _ = sink.shutdown(Shutdown::Both);
        let _ = source.shutdown(Shutdown::Both);
    }

    /// The node that has opened this connection.
    fn find_client_node(&self, client: &TcpStream) -> Option<usize> {
        let inode = find_socket_inode(client.peer_addr().ok()?, client.local_addr().ok()?)?;
        let nodes = self.lock().clone();
        let link = format!("socket:[{inode}]");
        nodes.iter().position(|node| {
            let Some(process) = node.pid else { return false };
            let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
            let mut targets = files.flatten().filter_map(|file| fs::read_link(file.path()).ok());
            targets.any(|target| target.as_os_str() == link.as_str())
        })
    }
}

/// The inode of the socket from one address of 127.0.0.1 to another. Connections to other addresses
/// may have the same port.
fn find_socket_inode(from: SocketAddr, to: SocketAddr) -> Option<u64> {
    let table = fs::read_to_string("/proc/net/tcp").expect("Linux has such a table");
    let ends = [from, to].map(|address| format!("0100007F:{:04X}", address.port()));
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (*fields.get(1..3)? == ends)
            .then(|| fields.get(9)?.parse().ok())?
            .filter(|inode| *inode != 0)
    })
}
