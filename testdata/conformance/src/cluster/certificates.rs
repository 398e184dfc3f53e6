//! TLS certificates by ACME, from Pebble, the test server of Let's Encrypt. Its packages have the
//! name `pebble`.

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::json;
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::ServerName;

use super::{Cluster, ExtraConfig, NODES_MAX, Subnet, mixed_nodes};
use crate::tls::{TlsStream, tls_handshake};

/// The domain of the S3 API in clusters with TLS.
pub(super) const DOMAIN: &str = "s3.example.org";

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Enough for three attempts. The layout change of a new cluster may cancel the first, and the
/// second needs port 80.
const ORDER_TIMEOUT: Duration = Duration::from_mins(3);

/// The authority, and a name server for it that gives all domains the address of the third node.
struct Pebble {
    dir: TempDir,
    /// The HTTPS addresses of the ACME directory, and of the endpoint that serves the root
    /// certificate.
    addresses: [SocketAddr; 2],
    processes: Vec<Child>,
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It may have ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// A port that is free at the addresses of the first three nodes.
fn find_shared_port(subnet: Subnet) -> u16 {
    loop {
        let port = subnet.free_ports::<1>(0)[0].port();
        if [1, 2].iter().all(|node| TcpListener::bind((subnet.address(*node), port)).is_ok()) {
            return port;
        }
    }
}

impl Pebble {
    /// Starts the authority, which checks domains at this port for TLS.
    fn start(subnet: Subnet, port: u16) -> Self {
        // At an address that no node has.
        let [directory, roots, names, control] = subnet.free_ports(NODES_MAX);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let own =
            rcgen::generate_simple_self_signed([directory.ip().to_string()]).expect("its own");
        let file = |name: &str| dir.path().join(name);
        fs::write(file("own.pem"), own.cert.pem()).expect("written");
        fs::write(file("own.key"), own.signing_key.serialize_pem()).expect("written");
        let config = json!({ "pebble": {
            "listenAddress": directory.to_string(),
            "managementListenAddress": roots.to_string(),
            "certificate": file("own.pem"),
            "privateKey": file("own.key"),
            "httpPort": 80,
            "tlsPort": port,
        }});
        fs::write(file("config.json"), config.to_string()).expect("written");
        let start = |command: &mut Command| {
            let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            started.unwrap_or_else(|error| panic!("{error}; install it: apt install pebble"))
        };
        let mut dns = Command::new("pebble-challtestsrv");
        dns.args(["-dns01", &names.to_string()]);
        dns.args(["-management", &control.to_string()]);
        dns.args(["-defaultIPv4", &subnet.address(2).to_string(), "-defaultIPv6", ""]);
        dns.args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
        let mut pebble = Command::new("pebble");
        pebble.arg("-config").arg(file("config.json"));
        pebble.args(["-strict", "-dnsserver", &names.to_string()]);
        pebble.env("PEBBLE_VA_NOSLEEP", "1");
        let processes = vec![start(&mut dns), start(&mut pebble)];
        let pebble = Self { dir, addresses: [directory, roots], processes };
        let began = Instant::now();
        while TcpStream::connect(directory).is_err() {
            assert!(began.elapsed() < WAIT_TIMEOUT, "pebble does not start");
            thread::sleep(Duration::from_millis(20));
        }
        pebble
    }

    /// Its own certificate, which the daemons have to trust.
    fn own_certificate_path(&self) -> String {
        self.dir.path().join("own.pem").display().to_string()
    }

    /// The certificate that signs all others.
    fn fetch_root_certificate(&self) -> String {
        let own = fs::read_to_string(self.own_certificate_path()).expect("it is written");
        let stream = TcpStream::connect(self.addresses[1]).expect("pebble runs");
        let mut stream =
            tls_handshake(stream, self.addresses[1].ip().into(), &own).expect("its certificate");
        stream.write_all(b"GET /roots/0 HTTP/1.0\r\n\r\n").expect("it is open");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("an answer");
        response.split_once("\r\n\r\n").expect("a body").1.to_owned()
    }
}

fn server_name(name: &str) -> ServerName<'static> {
    ServerName::try_from(name.to_owned()).expect("a name")
}

/// The leaf certificate that the server has presented.
fn peer_certificate(stream: &TlsStream) -> Vec<u8> {
    stream.conn.peer_certificates().expect("it is open")[0].to_vec()
}

/// One of three nodes orders a certificate, another one answers the authority, and all have it.
#[test]
#[ignore = "needs the package pebble"]
fn nodes_share_their_acme_certificates() {
    let subnet = Subnet::default();
    let port = find_shared_port(subnet);
    let pebble = Pebble::start(subnet, port);
    let directory = format!("https://{}/dir", pebble.addresses[0]);
    let more = ExtraConfig {
        subnet,
        tls_port: Some(port),
        sections: format!("[tls.acme]\ndomains = [\"{DOMAIN}\"]\ndirectory = \"{directory}\"\n"),
        env_vars: vec![("SSL_CERT_FILE".to_owned(), pebble.own_certificate_path())],
        ..ExtraConfig::default()
    };
    let cluster = Cluster::start_with(&mixed_nodes(), more);
    let root = pebble.fetch_root_certificate();
    let connect = |node: usize, domain: &str| {
        let stream = TcpStream::connect((cluster.nodes[node].s3().ip(), port))?;
        tls_handshake(stream, server_name(domain), &root)
    };
    let began = Instant::now();
    let certificates = [0, 1, 2].map(|node| {
        loop {
            match connect(node, DOMAIN) {
                Ok(stream) => return peer_certificate(&stream),
                Err(error) => assert!(began.elapsed() < ORDER_TIMEOUT, "node {node}: {error}"),
            }
            thread::sleep(Duration::from_millis(100));
        }
    });
    assert!(certificates.iter().all(|other| *other == certificates[0]), "they differ");

    // The first client of another domain waits for its certificate.
    let public = format!("conformance.{DOMAIN}");
    let error = connect(1, &public).expect_err("the bucket is private");
    assert!(error.to_string().contains("not valid for name"), "{error}");
    cluster.run_cli(0, &["bucket", "public", "conformance", "--read"]);
    let certificate = peer_certificate(&connect(1, &public).expect("a certificate"));
    assert_eq!(peer_certificate(&connect(0, &public).expect("the same")), certificate);

    cluster.run_cli(0, &["tls", "renew", DOMAIN]);
    assert_ne!(peer_certificate(&connect(0, DOMAIN).expect("a new one")), certificates[0]);
    cluster.run_cli(0, &["tls", "renew", "--new-keys", "--yes"]);
    assert_ne!(peer_certificate(&connect(0, &public).expect("a new one")), certificate);

    let mut plain = TcpStream::connect((cluster.nodes[0].s3().ip(), port)).expect("it listens");
    plain.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").expect("it is open");
    let mut response = String::new();
    plain.read_to_string(&mut response).expect("an answer");
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("https://"), "{response}");
}
