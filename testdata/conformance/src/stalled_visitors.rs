//! Thousands of visitors ask a small node for a picture over HTTPS, and then stall.
//!
//! Only Linux has a loopback address for each visitor, and shows the buffers of all sockets.

#![cfg(target_os = "linux")]

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
};

use socket2::{Domain, Socket, Type};

use crate::{
    daemon::{BUCKET, Daemon},
    metrics::read_metric,
    signed::{self, DEFAULT_ACCESS},
    tls::{TlsStream, handshake_by_ip, read_certificate, wait_for_https_address},
};

const MEMORY: u64 = 256 << 20;

/// The connections of the port for HTTPS, with this memory.
const CONNECTIONS: usize = 512;

/// The transfers move one piece in each round.
const ROUNDS: usize = 200;
const VISITORS_PER_ROUND: usize = 15;
const VISITORS: usize = ROUNDS * VISITORS_PER_ROUND;
const PIECE: usize = 64 << 10;

/// The first picture fits into the kernel's buffer, and the second needs that of TLS too.
const PICTURES: [(&str, usize); 2] = [("thumbnail", 60_000), ("picture", 100_000)];

test_both_daemons! {
    #[ignore = "left to .ci/run"]
    uploads_and_downloads_survive_3000_stalled_visitors,
}

/// A node with 256 MiB and a public bucket.
struct Board {
    daemon: Daemon,
    address: SocketAddr,
    certificate: String,
}

impl Board {
    fn start(binary: &Path) -> Self {
        let mut daemon = Daemon::start_with(binary, &[("MEWS_MEMORY_LIMIT", "256MiB")]);
        let ports = "tls_bind_addr = '127.0.0.1:0'\n[admin]\napi_bind_addr = '127.0.0.1:0'";
        daemon.restart_with("", &format!("{ports}\n[tls]\nself_signed = true"));
        let policy = serde_json::json!({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": format!("arn:aws:s3:::{BUCKET}/*"),
        }]});
        assert_eq!(signed::put(&daemon, "?policy=", policy.to_string().as_bytes()).status, 204);
        let address = wait_for_https_address(&daemon, "endpoint").parse().expect("an address");
        let certificate = read_certificate(&daemon);
        Self { daemon, address, certificate }
    }

    /// With these options, loopback takes no more bytes than a real line.
    fn open_socket(&self, from: Ipv4Addr) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.set_recv_buffer_size(16 << 10).expect("a small buffer");
        socket.set_tcp_mss(1448).expect("small segments");
        socket.set_tcp_nodelay(true).expect("TCP_NODELAY");
        socket.bind(&SocketAddr::from((from, 0)).into()).expect("a loopback address");
        socket.connect(&self.address.into()).expect("the daemon listens");
        socket.into()
    }

    fn send_head(&self, socket: TcpStream, line: &str, body_len: usize) -> TlsStream {
        let Self { address, certificate, .. } = self;
        let mut stream = handshake_by_ip(socket, *address, certificate).expect("a handshake");
        let head =
            format!("{line} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {body_len}\r\n\r\n");
        stream.write_all(head.as_bytes()).expect("the daemon reads");
        stream
    }

    fn begin_download(&self, from: Ipv4Addr, target: &str) -> TlsStream {
        let mut stream = self.send_head(self.open_socket(from), &format!("GET {target}"), 0);
        expect_success(&mut stream);
        stream
    }

    fn begin_upload(&self, socket: TcpStream, key: &str, len: usize) -> TlsStream {
        let target = DEFAULT_ACCESS.presign_at(self.address, "PUT", key, &[]);
        self.send_head(socket, &format!("PUT {target}"), len)
    }

    fn stall_visitor(&self, number: usize) -> TcpStream {
        let from = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + number as u32);
        let (key, _) = PICTURES[number % PICTURES.len()];
        self.begin_download(from, &format!("/{BUCKET}/{key}")).sock
    }

    /// The bytes that wait in each socket of the port, also in those that the daemon has closed.
    fn list_send_queues(&self) -> Vec<u64> {
        let table = fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
        let port = format!(":{:04X}", self.address.port());
        let parse_queue = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let (queue, _) = fields[4].split_once(':')?;
            let bytes = u64::from_str_radix(queue, 16).expect("a length");
            (fields[1].ends_with(&port) && bytes > 0).then_some(bytes)
        };
        table.lines().filter_map(parse_queue).collect()
    }
}

/// Reads a head, and no byte beyond it.
fn expect_success(stream: &mut TlsStream) {
    let lines = BufReader::with_capacity(1, stream).lines().map(|line| line.expect("a head"));
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
}

/// Opens several connections before the first request, as an SDK does for a multipart upload.
fn upload_in_parallel(board: &Board, body: &[u8]) {
    let sockets = [(); 10].map(|()| board.open_socket(Ipv4Addr::LOCALHOST));
    // The last one first: its answer proves that the node has accepted all.
    for socket in sockets.into_iter().rev() {
        let mut upload = board.begin_upload(socket, "parallel", body.len());
        upload.write_all(body).expect("the upload is open");
        expect_success(&mut upload);
    }
}

fn uploads_and_downloads_survive_3000_stalled_visitors(binary: &Path) {
    let board = Board::start(binary);
    let daemon = &board.daemon;
    let piece: Vec<u8> = (0..251).cycle().take(PIECE).collect();
    let video = piece.repeat(ROUNDS);
    assert_eq!(signed::put(daemon, "video", &video).status, 200);
    for (key, len) in PICTURES {
        assert_eq!(signed::put(daemon, key, &video[..len]).status, 200);
    }
    let signed_target = DEFAULT_ACCESS.presign_at(board.address, "GET", "video", &[]);
    let targets = [signed_target, format!("/{BUCKET}/video")];
    let socket = board.open_socket(Ipv4Addr::LOCALHOST);
    let mut upload = board.begin_upload(socket, "copy", video.len());
    let mut downloads = Vec::new();
    let mut visitors = Vec::new();
    for round in 0..ROUNDS {
        // On the empty port, and again on the full one.
        if round % (ROUNDS / 2) == 0 {
            upload_in_parallel(&board, &piece);
            let begin = |target: &String| board.begin_download(Ipv4Addr::LOCALHOST, target);
            downloads.extend(targets.iter().map(begin));
        }
        for _ in 0..VISITORS_PER_ROUND {
            visitors.push(board.stall_visitor(visitors.len()));
        }
        upload.write_all(&piece).expect("the upload is open");
        for download in &mut downloads {
            let mut received = vec![0; PIECE];
            download.read_exact(&mut received).expect("the download is open");
            assert!(received == piece, "other bytes in round {round}");
        }
    }
    expect_success(&mut upload);

    let queues = board.list_send_queues();
    let (_, peak) = daemon.memory_usage();
    let queued: u64 = queues.iter().sum();
    let usage = format!("{} MiB, and {} MiB in {} sockets", peak >> 20, queued >> 20, queues.len());
    println!("the daemon has {usage}");
    assert!(peak + queued < MEMORY && queues.len() <= CONNECTIONS, "{usage}");
    assert!(signed::get(daemon, "copy").body == video);
    let cuts = read_metric(daemon, "mews_connections_refused_total{api=\"s3\",reason=\"limit\"}");
    assert!((VISITORS - CONNECTIONS..VISITORS).contains(&(cuts as usize)), "{cuts} cuts");
}
