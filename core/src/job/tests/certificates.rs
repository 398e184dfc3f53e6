//! TLS certificates by ACME: who orders them, and when.

use super::*;
use crate::{
    acme::{AcmeError, AcmeErrorKind, Authority, Certificate, Method},
    domain::certificate::{CERTIFICATE_PREFIX, decode_value, row_key},
    http::RequestHead,
    service::Service,
    table::access::{Lww, Website},
    testing::Req,
};

const DOMAIN: &str = "s3.example.org";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn test_authority() -> Option<Authority> {
    Some(Authority {
        directory: "https://ca.example.org".to_owned(),
        email: None,
        external_account: None,
        domains: vec![DOMAIN.to_owned()],
    })
}

fn acme_host() -> Host {
    let mut host = Host::new();
    host.view_mut().config.acme = test_authority();
    host
}

/// The certificate of a domain in a node's database.
fn stored_chain(host: &Host, name: &str) -> Option<String> {
    let row = host.store.get(Table::Setting, &row_key(CERTIFICATE_PREFIX, name)).expect("a map");
    decode_value::<Certificate>(row.as_deref()).expect("a certificate").map(|found| found.chain)
}

fn count_orders(host: &Host) -> usize {
    host.authority.orders.len()
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_life() {
    let mut host = acme_host();
    assert_eq!(host.run(Job::Certificates), JobOutcome::Done);
    let first = stored_chain(&host, DOMAIN).expect("a certificate");
    assert_eq!((count_orders(&host), host.order_state(DOMAIN).challenge), (1, None));
    host.elapse(59 * DAY);
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), stored_chain(&host, DOMAIN)), (1, Some(first.clone())));
    host.elapse(2 * DAY);
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), host.authority.accounts), (2, 1));
    assert_ne!(stored_chain(&host, DOMAIN), Some(first));
}

#[test]
fn failed_orders_back_off_and_are_reported() {
    let mut host = acme_host();
    let error = AcmeError::new(AcmeErrorKind::Refused, "no such host");
    host.authority.order_error = Some(error.clone());
    for _ in 0..120 {
        host.run(Job::Certificates);
        host.elapse(MINUTE);
    }
    let methods: Vec<Method> = host.authority.orders.iter().map(|(_, method)| *method).collect();
    let (first, second) = (Method::TlsAlpn, Method::Http);
    assert_eq!(methods, [first, second, first, second, first, second]);
    let told = host.authority.reported.as_ref().expect("the missing certificate");
    assert!(told.needs_attention(host.now.wall));
    assert_eq!(
        told.describe(host.now.wall),
        "The TLS certificate s3.example.org is missing. Last error: no such host"
    );
    host.authority.order_error = Some(AcmeError { retry_after: Some(7 * DAY), ..error });
    host.elapse(DAY);
    host.run(Job::Certificates);
    host.authority.order_error = None;
    host.elapse(6 * DAY);
    host.run(Job::Certificates);
    assert_eq!(
        (count_orders(&host), stored_chain(&host, DOMAIN)),
        (7, None),
        "the authority wants a week"
    );
    host.elapse(2 * DAY);
    host.run(Job::Certificates);
    assert_eq!(host.order_state(DOMAIN).failures, 0);
    assert!(stored_chain(&host, DOMAIN).is_some());
    assert!(!host.authority.reported.as_ref().expect("it").needs_attention(host.now.wall));
}

#[test]
fn website_domains_get_certificates_on_demand_within_hourly_limit() {
    let mut host = acme_host();
    host.view_mut().config.acme.as_mut().expect("it is set").domains.clear();
    let site = |host: &mut Host, name: &str| {
        assert_eq!(host.send(Req::put(&format!("/{name}"), "")).status, 200);
        let row = host.store.get(Table::Alias, name.as_bytes()).expect("a map").expect("a row");
        let alias: table::access::AliasRow = table::decode(Table::Alias, &row).expect("an alias");
        let id = alias.bucket.value.expect("a bucket");
        let at = Stamp::from_wall(host.now.wall);
        let index = "index.html".to_owned();
        let website = Lww { at, value: Some(Website { index, ..Website::default() }) };
        let row = host.store.get(Table::Bucket, &id.0).expect("a map").expect("a row");
        let row: table::access::BucketRow = table::decode(Table::Bucket, &row).expect("a bucket");
        let row = table::access::BucketRow { website, ..row };
        host.merge(Table::Bucket, &id.0, table::encode(&row));
    };
    site(&mut host, "www.example.com");
    host.run(Job::Certificates);
    assert_eq!(count_orders(&host), 0, "nobody has asked");
    host.authority.wanted_domains =
        vec!["www.example.com".to_owned(), "www.example.net".to_owned()];
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), host.authority.wanted_domains.len()), (1, 0));
    assert!(stored_chain(&host, "www.example.com").is_some());
    let names: Vec<String> = (0..30).map(|n| format!("{n}.example.com")).collect();
    names.iter().for_each(|name| site(&mut host, name));
    for expected in [20, 31] {
        host.authority.wanted_domains = names.clone();
        host.run(Job::Certificates);
        assert_eq!(count_orders(&host), expected);
        host.elapse(61 * MINUTE);
    }
    host.run(Job::Certificates);
    assert_eq!(count_orders(&host), 31, "all have theirs");
}

/// Three nodes that get certificates.
fn acme_cluster() -> Cluster {
    let mut cluster = Cluster::replicated(3);
    cluster.hosts.iter_mut().for_each(|host| host.view_mut().config.acme = test_authority());
    cluster
}

/// Runs the job on these nodes at the same time.
fn run_concurrently(cluster: &mut Cluster, nodes: &[usize]) {
    let mut sessions: Vec<_> =
        nodes.iter().map(|at| cluster.begin_job(*at, Job::Certificates)).collect();
    loop {
        let steps: Vec<bool> = sessions.iter_mut().map(|session| session.step(cluster)).collect();
        if !steps.contains(&true) {
            return;
        }
    }
}

#[test]
fn one_node_orders_certificate_and_another_takes_over_on_failure() {
    let mut cluster = acme_cluster();
    let ordered = |cluster: &Cluster| cluster.hosts.iter().map(count_orders).sum::<usize>();
    run_concurrently(&mut cluster, &[0, 1, 2]);
    assert_eq!(ordered(&cluster), 1);
    let chains: BTreeSet<_> = cluster.hosts.iter().map(|host| stored_chain(host, DOMAIN)).collect();
    assert!(chains.len() == 1 && !chains.contains(&None), "{chains:?}");

    // The node that begins the renewal dies. Another one takes over after the delay of a failure.
    cluster.elapse(61 * DAY);
    let mut session = cluster.begin_job(0, Job::Certificates);
    while ordered(&cluster) < 2 {
        assert!(session.step(&mut cluster), "no renewal");
    }
    drop(session);
    let before = ordered(&cluster);
    run_concurrently(&mut cluster, &[1]);
    assert_eq!(ordered(&cluster), before, "the other node is up");
    cluster.set_down(&[0]);
    cluster.elapse(MINUTE);
    for at in [1, 2] {
        cluster.hosts[at].view_mut().peers.get_mut(&node_id(0)).expect("a peer").up = false;
    }
    run_concurrently(&mut cluster, &[1, 2]);
    assert_eq!(ordered(&cluster), before + 1);
    assert_eq!(stored_chain(&cluster.hosts[1], DOMAIN), stored_chain(&cluster.hosts[2], DOMAIN));
    assert!(!chains.contains(&stored_chain(&cluster.hosts[1], DOMAIN)), "it is new");
}

#[test]
fn every_node_serves_only_pending_acme_challenges() {
    let mut cluster = acme_cluster();
    // The first attempt uses the other method.
    cluster.hosts[0].authority.order_error = Some(AcmeError::new(AcmeErrorKind::Refused, "no"));
    cluster.run(0, Job::Certificates);
    cluster.hosts[0].authority.order_error = None;
    cluster.elapse(2 * MINUTE);
    let mut session = cluster.begin_job(0, Job::Certificates);
    while cluster.hosts[2].order_state(DOMAIN).challenge.is_none() {
        assert!(session.step(&mut cluster), "no challenge");
    }
    let mut ask = |path: &str, host: &str| {
        let head = RequestHead {
            method: "GET".to_owned(),
            target: path.as_bytes().to_vec(),
            headers: vec![("host".to_owned(), host.to_owned().into())],
            body_len: Some(0),
            peer: "192.0.2.1:1".to_owned(),
            is_secure: false,
        };
        let view = Arc::clone(&cluster.hosts[2].view);
        let service = Service::default();
        let service: &dyn crate::node::Service = &service;
        let api = crate::api::Api::S3;
        let task =
            service.create_request_task(api, view, crate::seed::Seed::new([3; 32]), head, None);
        let mut running = cluster.hosts[2].start_task(task.with_request_id());
        while running.step(&mut cluster.hosts[2]) {}
        (running.reply.status, running.reply.text().to_owned())
    };
    let path = "/.well-known/acme-challenge/token-2";
    assert_eq!(ask(path, "s3.example.org:80"), (200, "answer".to_owned()));
    for (path, host) in [(path, "other.example.org"), ("/.well-known/acme-challenge/x", DOMAIN)] {
        let (status, text) = ask(path, host);
        assert!(status == 404 && text.contains("NoSuchBucket"), "{status} {text}");
    }
}
