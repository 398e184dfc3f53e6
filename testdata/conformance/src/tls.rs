//! TLS: a certificate that the daemon creates, and one that replaces it.

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use rustix::net::{AddressFamily, SocketType, socket, sockopt::set_socket_recv_buffer_size};
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};

use crate::{
    daemon::{BUCKET, Daemon},
    programs, signed,
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

test_both_daemons! {
    mews_connects_only_with_a_trusted_certificate,
    #[ignore = "left to .ci/run"]
    a_replaced_certificate_is_used_without_a_restart,
    shutdown_flushes_buffered_tls_responses,
    websites_and_the_s3_api_have_a_shared_port,
}

/// Starts a daemon with a self-signed certificate and the object `kept`. Returns it, and its
/// address for HTTPS.
fn start_with_tls(binary: &Path) -> (Daemon, SocketAddr) {
    let mut daemon = Daemon::start(binary);
    let dir = daemon.dir().display().to_string();
    let with_tls = format!(
        r#"
        tls_bind_addr = "127.0.0.1:0"
        [admin]
        tls_bind_addr = "127.0.0.1:0"
        admin_token_file = "{dir}/admin.token"
        [tls]
        self_signed = true
        "#
    );
    daemon.restart_with("", &with_tls);
    assert_eq!(signed::put(&daemon, "kept", b"over plain HTTP").status, 200);
    let address = wait_for_https_address(&daemon, "endpoint").parse().expect("an address");
    (daemon, address)
}

fn websites_and_the_s3_api_have_a_shared_port(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let site = "<WebsiteConfiguration><IndexDocument><Suffix>kept</Suffix></IndexDocument></\
                WebsiteConfiguration>";
    assert_eq!(signed::put(&daemon, "?website=", site.as_bytes()).status, 200);
    assert_eq!(signed::put(&daemon, "kept", b"over plain HTTP").status, 200);
    // Port 0 cannot be shared. This listener keeps other tests from its number.
    let reserved = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mut address = reserved.local_addr().expect("bound");
    if cfg!(target_os = "linux") {
        address.set_ip([127, 0, 0, 2].into());
    } else {
        // Other systems have only one loopback address.
        drop(reserved);
    }
    let section = |name| format!("tls_bind_addr = '{address}'\nroot_domain = '{name}.localhost'");
    let s3 = section("s3");
    let web = section("web");
    daemon.restart_with("", &format!("{s3}\n[s3_web]\n{web}\n[tls]\nself_signed = true"));
    let mut stream = connect_tls(address, &read_certificate(&daemon)).expect("a connection");
    assert_eq!(get_object(&mut stream, &daemon, address), "over plain HTTP");
    // A proxy sends requests for both over one connection.
    write!(stream, "GET / HTTP/1.0\r\nhost: {BUCKET}.web.localhost\r\n\r\n").expect("it is open");
    let page = std::io::read_to_string(stream).expect("an answer");
    assert!(page.ends_with("\r\n\r\nover plain HTTP"), "{page}");
}

#[test]
fn files_with_a_byte_order_mark_and_a_trailing_space_keep_their_meaning() {
    let (mut daemon, _) = start_with_tls(&programs::mewsd());
    let rule = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></\
                ApplyServerSideEncryptionByDefault>";
    let rule = format!(
        "<ServerSideEncryptionConfiguration><Rule>{rule}</Rule></ServerSideEncryptionConfiguration>"
    );
    assert_eq!(signed::put(&daemon, "?encryption=", rule.as_bytes()).status, 200);
    assert_eq!(signed::put(&daemon, "encrypted", b"secret").status, 200);
    let secrets = ["../admin.token", "encryption_key", "rpc_secret", "node_key", "tls-key.pem"];
    for name in secrets.into_iter().chain(["../mews.toml", "tls-certificate.pem"]) {
        let path = daemon.dir().join("meta").join(name);
        let text = fs::read_to_string(&path).expect(name).replace('\n', " \r\n");
        fs::write(path, format!("\u{feff}{text}")).expect(name);
    }
    daemon.restart_as_configured(&daemon.dir().join("mews.toml"));
    assert_eq!(signed::get(&daemon, "encrypted").body, b"secret");
    let admin = format!("https://{}", wait_for_https_address(&daemon, "admin"));
    let mut mews = Command::new(programs::mews());
    mews.args(["key", "list", "--admin", &admin, "--dir"]).arg(daemon.dir());
    let output = mews.env("SSL_CERT_FILE", certificate_file(&daemon)).output().expect("mews runs");
    assert!(output.status.success(), "{output:?}");
}

fn certificate_file(daemon: &Daemon) -> PathBuf {
    daemon.dir().join("meta/tls-certificate.pem")
}

pub(crate) fn read_certificate(daemon: &Daemon) -> String {
    fs::read_to_string(certificate_file(daemon)).expect("the daemon has written it")
}

fn mews_connects_only_with_a_trusted_certificate(binary: &Path) {
    let (daemon, _) = start_with_tls(binary);
    let dir = daemon.dir().display().to_string();
    let ask = |trusted: &str| {
        let mut mews = Command::new(programs::mews());
        mews.args([
            "--admin",
            &format!("https://{}", wait_for_https_address(&daemon, "admin")),
            "--dir",
            &dir,
        ]);
        mews.arg("status").env("SSL_CERT_FILE", trusted).output().expect("mews runs")
    };
    let status = ask(&certificate_file(&daemon).display().to_string());
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    let unknown = ask("/dev/null");
    let text = String::from_utf8_lossy(&unknown.stderr);
    assert!(!unknown.status.success() && text.contains("SSL_CERT_FILE"), "{text}");
}

fn a_replaced_certificate_is_used_without_a_restart(binary: &Path) {
    let (daemon, address) = start_with_tls(binary);
    let first = read_certificate(&daemon);
    let mut open = connect_tls(address, &first).expect("the certificate is valid for the address");
    assert_eq!(get_object(&mut open, &daemon, address), "over plain HTTP");

    let next = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::write(daemon.dir().join("meta/tls-key.pem"), next.signing_key.serialize_pem())
        .expect("written");
    fs::write(certificate_file(&daemon), next.cert.pem()).expect("written");
    let began = Instant::now();
    let mut second = loop {
        match connect_tls(address, &next.cert.pem()) {
            Ok(stream) => break stream,
            Err(error) => assert!(began.elapsed() < WAIT_TIMEOUT, "{error}:\n{}", daemon.output()),
        }
        thread::sleep(Duration::from_millis(200));
    };
    assert_eq!(get_object(&mut second, &daemon, address), "over plain HTTP");
    assert_eq!(get_object(&mut open, &daemon, address), "over plain HTTP", "it has stayed open");
    assert!(connect_tls(address, &first).is_err(), "the old certificate is still in use");
}

/// TLS buffers bytes that hyper considers sent. Also, a connection without a handshake must not
/// delay the shutdown.
fn shutdown_flushes_buffered_tls_responses(binary: &Path) {
    let (mut daemon, address) = start_with_tls(binary);
    let trusted = &read_certificate(&daemon);
    let lengths = [530_000, 534_000, 540_000, 545_000, 560_000];
    let clients = lengths.map(|length| {
        let key = format!("of-{length}");
        assert_eq!(signed::put(&daemon, &key, &vec![b'x'; length]).status, 200);
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
        set_socket_recv_buffer_size(&socket, 4096).expect("a small buffer");
        rustix::net::connect(&socket, &address).expect("the daemon listens");
        let mut stream = handshake_by_ip(socket.into(), address, trusted).expect("a connection");
        let target = signed::DEFAULT_ACCESS.presign_at(address, "GET", &key, &[]);
        write!(stream, "GET {target} HTTP/1.1\r\nhost: {address}\r\n\r\n").expect("it is open");
        (length, stream)
    });
    let _silent = TcpStream::connect(address).expect("the daemon listens");
    thread::sleep(Duration::from_millis(500));
    let readers = clients.map(|(length, mut stream)| {
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(300));
            let mut response = Vec::new();
            let mut piece = [0; 1 << 14];
            let body = |response: &[u8]| {
                let head = response.windows(4).position(|end| end == b"\r\n\r\n")?;
                Some(response.len() - head - 4)
            };
            while body(&response) < Some(length) {
                match stream.read(&mut piece) {
                    Ok(count @ 1..) => response.extend_from_slice(&piece[..count]),
                    ended => panic!("{ended:?} after {} of {length} bytes", response.len()),
                }
            }
        })
    });
    let began = Instant::now();
    assert!(daemon.terminate().success(), "{}", daemon.output());
    assert!(began.elapsed() < Duration::from_secs(8), "a silent connection delayed the stop");
    for reader in readers {
        reader.join().expect("a complete answer");
    }
}

/// The address of an API with TLS, from the daemon's output.
pub(crate) fn wait_for_https_address(daemon: &Daemon, api: &str) -> String {
    let began = Instant::now();
    loop {
        let output = daemon.output();
        let mut lines = output.lines().filter_map(|line| line.trim().strip_prefix(api));
        if let Some(address) = lines.find_map(|line| line.trim().strip_prefix("https://")) {
            return address.to_owned();
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "no {api} with TLS:\n{output}");
        thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// Connects to a server that must have this certificate.
fn connect_tls(address: SocketAddr, certificate: &str) -> Result<TlsStream, std::io::Error> {
    handshake_by_ip(TcpStream::connect(address)?, address, certificate)
}

pub(crate) fn handshake_by_ip(
    stream: TcpStream,
    address: SocketAddr,
    certificate: &str,
) -> Result<TlsStream, std::io::Error> {
    tls_handshake(stream, ServerName::from(address.ip()), certificate)
}

/// Begins TLS with a server that must have this name, and this certificate or one that it has
/// signed.
pub(crate) fn tls_handshake(
    stream: TcpStream,
    name: ServerName<'static>,
    certificate: &str,
) -> Result<TlsStream, std::io::Error> {
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM");
    roots.add(certificate).expect("a certificate");
    #[expect(deprecated, reason = "its provider is the daemon's")]
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let client = ClientConnection::new(Arc::new(config), name).expect("a client");
    let mut stream = StreamOwned::new(client, stream);
    stream.sock.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.conn.complete_io(&mut stream.sock)?;
    Ok(stream)
}

/// The object `kept`, over an open connection.
fn get_object(stream: &mut TlsStream, daemon: &Daemon, address: SocketAddr) -> String {
    let target = signed::DEFAULT_ACCESS.presign_at(address, "GET", "kept", &[]);
    write!(stream, "GET {target} HTTP/1.1\r\nhost: {address}\r\n\r\n").expect("it is open");
    let mut text = String::new();
    let mut piece = [0; 4096];
    loop {
        let count = match stream.read(&mut piece) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            read => read.unwrap_or_else(|error| panic!("{error}: {text}\n{}", daemon.output())),
        };
        assert!(count > 0, "closed after {text:?}");
        text.push_str(&String::from_utf8_lossy(&piece[..count]));
        let body = text.split_once("\r\n\r\n").map(|(_, body)| body);
        if let Some(body) = body.filter(|body| body.len() >= "over plain HTTP".len()) {
            return body.to_owned();
        }
    }
}
