//! TLS certificates by ACME: who orders them, and when.

use mews_cluster::acme::{
    AcmeError, AcmeErrorKind, Authority, Certificate, LETS_ENCRYPT_DIRECTORY, Method, RenewalInfo,
};
use mews_core::{
    service::Service,
    testing::{Req, START, YEAR},
};
use mews_domain::certificate::CERTIFICATES;
use mews_http::RequestHead;
use mews_store::table::access::{Lww, SettingRow, Website};
use serde_json::{Value, json};

use super::*;

mod websites;

const DOMAIN: &str = "s3.example.org";
const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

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
    let row = host.store.get(Table::Setting, &CERTIFICATES.key(name)).expect("a map");
    CERTIFICATES.decode(row.as_ref()).expect("a certificate").map(|found| found.chain)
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
fn stolen_keys_are_revoked_and_replaced() {
    let mut host = acme_host();
    host.run(Job::Certificates);
    let first = stored_chain(&host, DOMAIN).expect("a certificate");
    let replace = |host: &mut Host, error: Option<AcmeErrorKind>| {
        host.authority.order_error = error.map(|kind| AcmeError::new(kind, "no"));
        host.authority.revoked.clear();
        host.admin("ReplaceCertificateKeys", &Value::Null)
    };
    assert_eq!(replace(&mut host, Some(AcmeErrorKind::Unavailable)).status, 503);
    assert_eq!(replace(&mut host, None).ok()["refusals"], json!([]));
    assert_eq!(host.authority.revoked, ["account/1", &first], "an outage loses no old key");
    host.run(Job::Certificates);
    assert_ne!(stored_chain(&host, DOMAIN), Some(first));
    let answer = replace(&mut host, Some(AcmeErrorKind::Refused)).ok();
    assert_eq!(host.authority.revoked[0], "account/3");
    assert_eq!(answer["refusals"], json!(["the account: no", "s3.example.org: no"]));
    assert_eq!(answer["renewals"][0]["domain"], DOMAIN);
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
    let first = Method::TlsAlpn;
    let second = Method::Http;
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
fn a_renewal_that_fails_for_a_day_is_a_problem() {
    let mut host = acme_host();
    host.run(Job::Certificates);
    let error = AcmeError::new(AcmeErrorKind::Refused, "no such host");
    for (time, fails, is_problem) in
        [(60 * DAY + DAY / 2, true, false), (DAY, true, true), (DAY, false, false)]
    {
        host.authority.order_error = fails.then(|| error.clone());
        host.elapse(time);
        host.run(Job::Certificates);
        assert_eq!(host.problems.iter().any(|it| it.code == "certificate-renewal"), is_problem);
    }
}

fn create_website(host: &mut Host, name: &str) {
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
}

#[test]
fn website_domains_get_certificates_on_demand_within_hourly_limit() {
    let mut host = acme_host();
    host.view_mut().config.acme.as_mut().expect("it is set").domains.clear();
    create_website(&mut host, "www.example.com");
    host.run(Job::Certificates);
    assert_eq!(count_orders(&host), 0, "nobody has asked");
    host.authority.wanted_domains =
        vec!["www.example.com".to_owned(), "www.example.net".to_owned()];
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), host.authority.wanted_domains.len()), (1, 0));
    assert!(stored_chain(&host, "www.example.com").is_some());
    let names: Vec<String> = (0..30).map(|n| format!("{n}.example.com")).collect();
    names.iter().for_each(|name| create_website(&mut host, name));
    for expected in [20, 31] {
        host.authority.wanted_domains = names.clone();
        host.run(Job::Certificates);
        assert_eq!(count_orders(&host), expected);
        host.elapse(61 * MINUTE);
    }
    host.run(Job::Certificates);
    assert_eq!(count_orders(&host), 31, "all have theirs");
}

#[test]
fn new_websites_stay_within_the_weekly_limit_of_lets_encrypt() {
    let mut host = acme_host();
    restart_with_authority(&mut host, LETS_ENCRYPT_DIRECTORY);
    let mut names: Vec<String> = (0..45).map(|n| format!("{n}.example.org")).collect();
    names.push("www.example.net".to_owned());
    names.iter().for_each(|name| create_website(&mut host, name));
    let visit_for_hours = |host: &mut Host| {
        for _ in 0..4 {
            host.authority.wanted_domains = names.clone();
            host.run(Job::Certificates);
            host.elapse(61 * MINUTE);
        }
        count_orders(host)
    };
    assert_eq!(visit_for_hours(&mut host), 1 + 40 + 1, "configured, limited, and another domain");
    host.elapse(7 * DAY);
    assert_eq!(visit_for_hours(&mut host), 47);
    host.elapse(61 * DAY);
    assert_eq!(visit_for_hours(&mut host), 2 * 47, "renewals do not count");
}

#[test]
fn failing_domains_are_tried_daily_before_the_authority_pauses_them() {
    let mut host = acme_host();
    host.authority.order_error = Some(AcmeError::new(AcmeErrorKind::Refused, "no such host"));
    let mut run_for_days = |days: u32| {
        let before = count_orders(&host);
        for _ in 0..days * 24 {
            host.run(Job::Certificates);
            host.elapse(60 * MINUTE);
        }
        count_orders(&host) - before
    };
    assert_eq!([run_for_days(10), run_for_days(3)], [240, 3]);
}

fn set_directory(host: &mut Host, directory: &str) {
    host.view_mut().config.acme.as_mut().expect("it is set").directory = directory.to_owned();
}

fn restart_with_authority(host: &mut Host, directory: &str) {
    host.elapse(MINUTE);
    host.now.mono = mews_base::time::Instant(0);
    host.elapse(Duration::from_secs(5));
    set_directory(host, directory);
}

const OTHER_DIRECTORY: &str = "https://other.example.org";

fn describe_reported(host: &Host) -> Option<String> {
    let info = host.authority.reported.as_ref().filter(|info| info.needs_attention(host.now.wall));
    info.map(|info| info.describe(host.now.wall))
}

#[test]
fn another_authority_replaces_the_certificate_at_once() {
    let mut host = acme_host();
    host.run(Job::Certificates);
    let first = stored_chain(&host, DOMAIN);
    restart_with_authority(&mut host, "https://wrong.example.org");
    let error = AcmeError::new(AcmeErrorKind::Refused, "go away");
    host.authority.order_error = Some(AcmeError { retry_after: Some(7 * DAY), ..error });
    host.run(Job::Certificates);
    assert_eq!(stored_chain(&host, DOMAIN), first, "clients get the old one meanwhile");
    let warning = describe_reported(&host).expect("a warning");
    assert!(warning.ends_with("another authority: go away"), "{warning}");

    host.authority.order_error = None;
    restart_with_authority(&mut host, OTHER_DIRECTORY);
    host.run(Job::Certificates);
    assert_ne!(stored_chain(&host, DOMAIN), first, "the delay was that of the wrong authority");
    assert_eq!(host.authority.directories.last(), Some(&(OTHER_DIRECTORY.to_owned(), false)));
    restart_with_authority(&mut host, OTHER_DIRECTORY);
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), describe_reported(&host)), (3, None));
}

#[test]
fn certificate_that_names_no_authority_is_replaced_once_if_the_authority_has_changed() {
    for (directory, orders) in [("https://ca.example.org", 1), (OTHER_DIRECTORY, 2)] {
        let mut host = acme_host();
        host.run(Job::Certificates);
        host.store.rewrite_rows(Table::Setting, |row: &mut SettingRow| {
            // The other settings are no certificates.
            if let Ok(Some(certificate)) = CERTIFICATES.parse(row) {
                let stored = Certificate { issuance: None, ..certificate };
                CERTIFICATES.set(row, Some(&stored), START);
            }
        });
        let row = host.store.get(Table::Setting, &CERTIFICATES.key(DOMAIN)).expect("a map");
        assert_eq!(CERTIFICATES.decode(row.as_ref()).unwrap().unwrap().issuance, None);
        restart_with_authority(&mut host, directory);
        for _ in 0..3 {
            host.elapse(MINUTE);
            host.run(Job::Certificates);
        }
        assert_eq!(count_orders(&host), orders, "{directory}");
    }
}

#[test]
fn nodes_with_different_authorities_do_not_order_in_turn() {
    // The rows as another node with another authority leaves them, after this one has started.
    let mut host = acme_host();
    restart_with_authority(&mut host, OTHER_DIRECTORY);
    host.run(Job::Certificates);
    host.view_mut().config.acme = test_authority();
    host.elapse(DAY);
    host.run(Job::Certificates);
    assert_eq!(count_orders(&host), 1);
    let warning = describe_reported(&host).expect("a warning");
    assert!(warning.contains("set the same directory"), "{warning}");
}

#[test]
fn renewal_follows_the_window_of_the_authority() {
    let mut host = acme_host();
    let issued = host.now.wall;
    let window = |start: u32, end: u32| {
        let start = issued.after(start * DAY);
        let end = issued.after(end * DAY);
        Some(RenewalInfo { start, end, explanation: None, retry_after: Some(120 * MINUTE) })
    };
    let run_after = |host: &mut Host, time: Duration| {
        host.elapse(time);
        (0..2).for_each(|_| assert_eq!(host.run(Job::Certificates), JobOutcome::Done));
        (count_orders(host), host.authority.renewal_checks)
    };
    host.authority.renewal_info = window(70, 72);
    assert_eq!(run_after(&mut host, Duration::ZERO), (1, 1));
    assert_eq!(run_after(&mut host, 119 * MINUTE), (1, 1), "the check follows Retry-After");
    assert_eq!(run_after(&mut host, 65 * DAY), (1, 2), "later than two thirds of the life");
    // As before a revocation.
    host.authority.renewal_info = window(1, 2);
    assert_eq!(run_after(&mut host, 120 * MINUTE).0, 2);
    assert!(host.authority.directories[1].1, "the order names the certificate that it replaces");
    assert_eq!(run_after(&mut host, 30 * MINUTE).0, 2, "the new one is at least an hour old");
    host.authority.renewal_info = window(1000, 1001);
    assert_eq!(run_after(&mut host, 30 * MINUTE).0, 3);
    assert_eq!(run_after(&mut host, 82 * DAY).0, 4, "no window lets it expire");
}

#[test]
fn operators_renew_at_once_unless_the_authority_asks_to_wait() {
    let mut host = acme_host();
    let renew = |host: &mut Host, domain: &str| {
        host.elapse(Duration::from_secs(1));
        let response = host.admin("RenewCertificate", &json!({ "domain": domain }));
        (0..2).for_each(|_| assert_eq!(host.run(Job::Certificates), JobOutcome::Done));
        response
    };
    host.run(Job::Certificates);
    let first = host.admin("ListCertificates", &Value::Null).ok();
    assert_eq!(first[0]["nextOrderInSecs"], 60 * 86_400);
    assert_eq!(renew(&mut host, "S3.example.org").ok()["replaces"], first[0]["id"]);
    assert_ne!(host.admin("ListCertificates", &Value::Null).ok()[0]["id"], first[0]["id"]);
    assert_eq!(count_orders(&host), 2);
    assert_eq!(renew(&mut host, "other.example.org").error(), "404 NoSuchCertificate");

    let error = AcmeError::new(AcmeErrorKind::Refused, "too many");
    host.authority.order_error = Some(error.clone());
    renew(&mut host, DOMAIN).ok();
    host.authority.order_error = Some(AcmeError { retry_after: Some(DAY), ..error });
    renew(&mut host, DOMAIN).ok();
    assert_eq!(count_orders(&host), 4, "the delay after a failure has ended");
    assert_eq!(renew(&mut host, DOMAIN).error(), "429 TooManyRequests");
    host.authority.order_error = None;
    host.elapse(DAY);
    host.run(Job::Certificates);
    assert_eq!((count_orders(&host), host.order_state(DOMAIN).error), (5, None));
    assert_eq!(Host::new().admin("ListCertificates", &Value::Null).error(), "400 InvalidRequest");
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
            is_http_1_0: false,
        };
        let view = Arc::clone(&cluster.hosts[2].view);
        let service = Service::default();
        let service: &dyn mews_cluster::node::Service = &service;
        let api = mews_base::api::Api::S3;
        let task =
            service.create_request_task(api, view, mews_base::seed::Seed::new([3; 32]), head, None);
        let mut running = cluster.hosts[2].start_task(task.with_request_id(false));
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

#[test]
fn order_that_failed_under_a_clock_that_was_ahead_is_repeated_after_its_correction() {
    let mut host = acme_host();
    host.authority.order_error = Some(AcmeError::new(AcmeErrorKind::Refused, "expired"));
    host.set_date(START.after(YEAR));
    host.run(Job::Certificates);
    host.authority.order_error = None;
    host.set_date(START);
    host.run(Job::Certificates);
    assert!(stored_chain(&host, DOMAIN).is_some());
}

#[test]
fn renewal_checks_continue_after_a_clock_was_ahead() {
    let mut host = acme_host();
    host.run(Job::Certificates);
    host.set_date(START.after(30 * DAY));
    host.run(Job::Certificates);
    let checks = host.authority.renewal_checks;
    host.set_date(START.after(DAY));
    (0..2).for_each(|_| assert_eq!(host.run(Job::Certificates), JobOutcome::Done));
    assert_eq!(host.authority.renewal_checks, checks + 1);
}

#[test]
fn nodes_with_different_clocks_do_not_repeat_a_failed_order_in_turn() {
    let mut cluster = acme_cluster();
    for host in &mut cluster.hosts {
        host.authority.order_error = Some(AcmeError::new(AcmeErrorKind::Refused, "expired"));
    }
    cluster.skew[0] = YEAR.as_millis() as u64;
    cluster.gossip_clocks();
    for at in [0, 1, 0, 2, 0] {
        cluster.run(at, Job::Certificates);
    }
    assert_eq!(cluster.hosts.iter().map(count_orders).sum::<usize>(), 1);
}
