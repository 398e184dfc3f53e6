//! The certificates of websites, and the problems that tell of their failures.

use mews_cluster::problem::Problem;

use super::*;

const SITE: &str = "www.example.com";

fn visit_website(host: &mut Host, name: &str) {
    host.authority.wanted_domains = vec![name.to_owned()];
    host.run(Job::Certificates);
}

fn host_with_website() -> Host {
    let mut host = acme_host();
    host.run(Job::Certificates);
    create_website(&mut host, SITE);
    host
}

fn refuse_orders(host: &mut Host) {
    host.authority.order_error = Some(AcmeError::new(AcmeErrorKind::Refused, "no such host"));
}

fn list_problems_after(host: &mut Host, time: Duration) -> Vec<String> {
    host.elapse(time);
    host.run(Job::Certificates);
    host.problems.iter().map(Problem::name).collect()
}

#[test]
fn node_that_does_not_serve_a_website_keeps_its_certificate_until_it_expires() {
    let mut host = acme_host();
    host.view_mut().config.web.root_domain = Some("web.example.com".to_owned());
    create_website(&mut host, "blog");
    let name = "blog.web.example.com";
    visit_website(&mut host, name);
    host.view_mut().config.web.root_domain = None;
    assert_eq!(list_problems_after(&mut host, 89 * DAY), [""; 0]);
    assert!(stored_chain(&host, name).is_some() && describe_reported(&host).is_none());
    list_problems_after(&mut host, 2 * DAY);
    assert_eq!(stored_chain(&host, name), None);
}

#[test]
fn new_keys_replace_more_certificates_than_an_hour_allows_to_visitors() {
    let mut host = acme_host();
    for number in 0..25 {
        let name = format!("{number}.example.com");
        create_website(&mut host, &name);
        visit_website(&mut host, &name);
        host.elapse(10 * MINUTE);
    }
    for round in [2, 3] {
        host.admin("ReplaceCertificateKeys", &Value::Null).ok();
        list_problems_after(&mut host, MINUTE);
        assert_eq!(count_orders(&host), round * 26);
    }
}

#[test]
fn failed_first_order_is_a_problem_for_two_days_and_an_operator_can_repeat_it() {
    let mut host = host_with_website();
    refuse_orders(&mut host);
    visit_website(&mut host, SITE);
    assert_eq!(host.problems, [], "the other kind of challenge follows");
    assert_eq!(list_problems_after(&mut host, MINUTE), ["certificate-renewal:www.example.com"]);
    let listed = host.admin("ListCertificates", &Value::Null).ok();
    assert_eq!(listed[1]["nextOrderInSecs"], 60, "{listed}");
    assert_eq!(list_problems_after(&mut host, 2 * DAY + MINUTE), [""; 0]);
    visit_website(&mut host, SITE);
    host.authority.order_error = None;
    host.admin("RenewCertificate", &json!({ "domain": SITE })).ok();
    assert_eq!(list_problems_after(&mut host, Duration::from_secs(1)), [""; 0]);
    assert!(stored_chain(&host, SITE).is_some());
}

#[test]
fn website_beyond_the_hourly_limit_is_a_problem() {
    let mut host = acme_host();
    for number in 0..21 {
        let name = format!("{number}.example.com");
        create_website(&mut host, &name);
        visit_website(&mut host, &name);
    }
    assert_eq!(list_problems_after(&mut host, MINUTE), ["certificate-renewal:20.example.com"]);
    assert!(host.problems[0].seen.contains("within an hour"), "{:?}", host.problems);
}

#[test]
fn lapsed_domain_does_not_hide_the_expiry_of_a_configured_one() {
    let mut host = acme_host();
    let configured =
        std::mem::take(&mut host.view_mut().config.acme.as_mut().expect("set").domains);
    create_website(&mut host, SITE);
    visit_website(&mut host, SITE);
    host.view_mut().config.acme.as_mut().expect("it is set").domains = configured;
    list_problems_after(&mut host, 10 * DAY);
    refuse_orders(&mut host);
    let names = list_problems_after(&mut host, 77 * DAY);
    assert_eq!(names, ["certificate-renewal", "certificate-renewal:www.example.com"]);
    let warning = describe_reported(&host).expect("13 days are left");
    assert!(warning.contains(DOMAIN) && warning.ends_with("no such host"), "{warning}");
}

#[test]
fn one_failed_renewal_is_no_problem() {
    let mut host = host_with_website();
    visit_website(&mut host, SITE);
    refuse_orders(&mut host);
    assert_eq!(list_problems_after(&mut host, 60 * DAY + MINUTE), [""; 0]);
    assert_eq!((count_orders(&host), describe_reported(&host)), (4, None));
}

#[test]
fn certificate_that_is_due_at_once_is_not_ordered_again_for_two_days() {
    let mut host = acme_host();
    host.authority.clock_lag = 61 * DAY;
    for _ in 0..10 {
        list_problems_after(&mut host, MINUTE);
    }
    assert_eq!(count_orders(&host), 1);
}
