//! Lifecycle rules: expiration of objects, versions and uploads.

use mews_base::date;
use mews_core::testing::{Reply, Req};

use super::*;
use crate::lifecycle::encode_nearly_finished_pass;

const DAY: Duration = Duration::from_hours(24);

fn rule_xml(filter: &str, actions: &str) -> String {
    format!("<Rule><Filter>{filter}</Filter><Status>Enabled</Status>{actions}</Rule>")
}

const EXPIRE: &str = "<Expiration><Days>1</Days></Expiration>";

fn expect_success(host: &mut Host, ask: Req) -> Reply {
    let reply = host.send(ask);
    assert!(reply.status < 300, "{}", reply.text());
    reply
}

fn list_keys(host: &mut Host) -> Vec<String> {
    expect_success(host, Req::get("/bucket"))
        .elements("Key")
        .into_iter()
        .map(str::to_owned)
        .collect()
}

/// The versions of all objects, newest first: delete markers, and the bodies of the others.
fn list_versions(host: &mut Host) -> Vec<String> {
    let listed = expect_success(host, Req::get("/bucket?versions"));
    let text = listed.text().replace("<DeleteMarker>", "<Version>marker");
    let entries = text.split("<Version>").skip(1).map(|entry| {
        let of = |name: &str| {
            let (_, rest) = entry.split_once(&format!("<{name}>")).expect("an element");
            rest.split_once('<').expect("its end").0.to_owned()
        };
        if entry.starts_with("marker") {
            return "marker".to_owned();
        }
        let target = format!("/bucket/{}?versionId={}", of("Key"), of("VersionId"));
        host.send(Req::get(&target)).text().to_owned()
    });
    entries.collect()
}

#[test]
fn objects_are_removed_once_their_rule_is_due() {
    let mut host = Host::new();
    let tag = rule_xml("<Tag><Key>a</Key><Value>b</Value></Tag>", EXPIRE);
    expect_success(
        &mut host,
        Req::put_lifecycle(&format!("{}{tag}", rule_xml("<Prefix>logs/</Prefix>", EXPIRE))),
    );
    for key in ["a", "logs/1", "logs/2", "z"] {
        expect_success(&mut host, Req::put(&format!("/bucket/{key}"), "x"));
    }
    expect_success(
        &mut host,
        Req::put("/bucket/tagged", vec![0; 5000]).header("x-amz-tagging", "a=b"),
    );
    // Due at midnight after 24 hours.
    host.elapse(DAY);
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
    assert_eq!(list_keys(&mut host).len(), 5);
    host.elapse(DAY);
    expect_success(&mut host, Req::put("/bucket/logs/2", "new"));
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
    assert_eq!(list_keys(&mut host), ["a", "logs/2", "z"]);
    // A second run on the same day reads no objects.
    host.trace.clear();
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
    assert_eq!(host.trace, ["Read scan meta", "Read meta"]);
    // The expired objects leave no rows.
    host.run_jobs_for_days();
    assert_eq!((host.count(Table::Object), host.count(Table::BlockRef)), (3, 0));
}

#[test]
fn noncurrent_versions_and_lone_delete_markers_are_removed() {
    let mut host = Host::new();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    expect_success(&mut host, Req::put("/bucket/k", "old"));
    expect_success(&mut host, Req::put("/bucket?versioning", enabled));
    expect_success(&mut host, Req::put("/bucket/k", "middle"));
    expect_success(&mut host, Req::put("/bucket/k", "new"));
    let next_day = |host: &mut Host, actions: &str| {
        expect_success(host, Req::put_lifecycle(&rule_xml("", actions)));
        host.elapse(DAY * 3);
        assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
        list_versions(host)
    };
    assert_eq!(next_day(&mut host, EXPIRE), ["marker", "new", "middle", "old"]);
    let hidden = host.send(Req::get("/bucket/k"));
    assert_eq!((hidden.status, hidden.header("x-amz-delete-marker")), (404, Some("true")));
    let noncurrent = |kept: &str| {
        format!(
            "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>{kept}</\
             NoncurrentVersionExpiration>"
        )
    };
    let kept = noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>");
    assert_eq!(next_day(&mut host, &kept), ["marker", "new"]);
    let marker =
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    assert_eq!(next_day(&mut host, marker), ["marker", "new"]);
    assert_eq!(next_day(&mut host, &noncurrent("")), ["marker"]);
    assert!(next_day(&mut host, marker).is_empty());
    expect_success(&mut host, Req::new("DELETE", "/bucket"));
}

#[test]
fn a_version_is_removed_once_its_retention_has_ended() {
    let mut host = Host::new();
    let create = Req::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true");
    expect_success(&mut host, create);
    let until = date::to_iso8601(host.now.wall.after(DAY * 5));
    let put = Req::put("/locked/k", "old").with_md5();
    let put = put.header("x-amz-object-lock-mode", "GOVERNANCE");
    expect_success(&mut host, put.header("x-amz-object-lock-retain-until-date", until));
    expect_success(&mut host, Req::put("/locked/k", "new"));
    let due = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></\
               NoncurrentVersionExpiration>";
    let rules = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rule_xml("", due));
    expect_success(&mut host, Req::put("/locked?lifecycle", rules).with_md5());
    for left in [2, 1] {
        host.elapse(DAY * 3);
        assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
        let listed = expect_success(&mut host, Req::get("/locked?versions"));
        assert_eq!(listed.elements("VersionId").len(), left);
        assert_eq!(host.count(Table::Claim), 2 - left, "a locked version costs no agreement");
    }
}

#[test]
fn newer_noncurrent_versions_are_counted_across_pages() {
    let mut host = Host::new();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    expect_success(&mut host, Req::put("/bucket?versioning", enabled));
    let noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
         <NewerNoncurrentVersions>100</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
    expect_success(&mut host, Req::put_lifecycle(&rule_xml("", noncurrent)));
    for _ in 0..PAGE_ROWS + 10 {
        expect_success(&mut host, Req::put("/bucket/k", "x"));
    }
    host.elapse(DAY * 3);
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
    let listed = expect_success(&mut host, Req::get("/bucket?versions"));
    assert_eq!(listed.elements("VersionId").len(), 101);
}

/// Writes versions of one object, which are due three days later. Each call between the nodes then
/// takes a second.
fn slow_cluster_with_versions(count: usize, is_locked: bool) -> Cluster {
    let mut cluster = Cluster::replicated(3);
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                <DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule>\
                </ObjectLockConfiguration>";
    let due = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></\
               NoncurrentVersionExpiration>";
    let mut asks =
        vec![Req::put("/bucket?versioning", enabled), Req::put_lifecycle(&rule_xml("", due))];
    asks.extend(is_locked.then(|| Req::put("/bucket?object-lock", lock).with_md5()));
    asks.extend(vec![Req::put("/bucket/k", "x").with_md5(); count]);
    for ask in asks {
        assert_eq!(cluster.send(0, ask).outcome(), "200");
    }
    cluster.elapse(DAY * 3);
    cluster.set_network(|_| Delivery::Slow(Duration::from_secs(1)));
    cluster
}

#[test]
#[ignore = "left to .ci/run"]
fn many_locked_versions_of_one_object_do_not_stall_the_pass() {
    let mut cluster = slow_cluster_with_versions(PAGE_ROWS + 10, true);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Lifecycle), JobOutcome::Done);
    }
}

#[test]
#[ignore = "left to .ci/run"]
fn lifecycle_run_finishes_object_with_many_versions() {
    let mut cluster = slow_cluster_with_versions(2 * PAGE_ROWS + 10, false);
    for at in 0..3 {
        cluster.run(at, Job::Lifecycle);
    }
    for at in 0..3 {
        cluster.run(at, Job::Lifecycle);
    }
    assert_eq!(cluster.send(0, Req::get("/bucket?versions")).elements("VersionId").len(), 1);
}

#[test]
fn a_node_that_has_missed_the_deletion_of_a_rule_removes_nothing() {
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></\
                 AbortIncompleteMultipartUpload>";
    for away in 0..3 {
        let mut cluster = Cluster::replicated(3);
        let rules = Req::put_lifecycle(&rule_xml("", &format!("{EXPIRE}{abort}")));
        for ask in [rules, Req::put("/bucket/k", "x"), Req::new("POST", "/bucket/open?uploads")] {
            assert_eq!(cluster.send(0, ask).outcome(), "200");
        }
        cluster.set_down(&[away]);
        let other = (away + 1) % 3;
        assert_eq!(cluster.send(other, Req::new("DELETE", "/bucket?lifecycle")).outcome(), "204");
        cluster.set_down(&[]);
        cluster.elapse(DAY * 3);
        for job in [Job::Lifecycle, Job::Uploads] {
            assert_eq!(cluster.run(away, job), JobOutcome::Done);
        }
        for list in ["/bucket", "/bucket?uploads"] {
            assert_eq!(cluster.send(other, Req::get(list)).elements("Key").len(), 1, "{list}");
        }
    }
}

/// The same holder reads a shard for a day, unless it is away.
#[test]
fn lifecycle_shards_of_down_holder_are_taken_over() {
    for away in 0..3 {
        let mut cluster = Cluster::replicated(3);
        let rules = Req::put_lifecycle(&rule_xml("", EXPIRE));
        assert_eq!(cluster.send(0, rules).outcome(), "200");
        for key in 0..20 {
            let put = Req::put(&format!("/bucket/{key}"), "x");
            assert_eq!(cluster.send(0, put).outcome(), "200");
        }
        cluster.elapse(DAY * 2);
        cluster.set_down(&[away]);
        for host in &mut cluster.hosts {
            if let Some(peer) = host.view_mut().peers.get_mut(&node_id(away)) {
                peer.up = false;
            }
        }
        let others: Vec<usize> = (0..3).filter(|at| *at != away).collect();
        let left = |cluster: &mut Cluster| {
            cluster.send(others[0], Req::get("/bucket")).elements("Key").len()
        };
        let mut counts = vec![left(&mut cluster)];
        for at in &others {
            assert_eq!(cluster.run(*at, Job::Lifecycle), JobOutcome::Done);
            counts.push(left(&mut cluster));
        }
        assert!([[20, 0, 0], [20, 20, 0]].contains(&counts[..].try_into().unwrap()), "{counts:?}");
    }
}

#[test]
fn expiration_without_quorum_waits_for_next_pass() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.send(0, Req::put_lifecycle(&rule_xml("", EXPIRE))).outcome(), "200");
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x")).outcome(), "200");
    for (down, outcome) in [(&[1, 2][..], "200"), (&[], "404 NoSuchKey")] {
        cluster.elapse(DAY * 2);
        cluster.set_down(down);
        for at in cluster.list_up_nodes() {
            assert_eq!(cluster.run(at, Job::Lifecycle) == JobOutcome::Done, down.is_empty());
        }
        cluster.set_down(&[]);
        assert_eq!(cluster.send(0, Req::get("/bucket/k")).outcome(), outcome, "{down:?}");
    }
}

#[test]
fn interrupted_lifecycle_pass_is_resumed() {
    for after in 0..15 {
        let mut host = Host::new();
        expect_success(&mut host, Req::put_lifecycle(&rule_xml("", EXPIRE)));
        expect_success(&mut host, Req::put("/bucket/a", "x"));
        expect_success(&mut host, Req::put("/bucket/b", vec![0; 5000]));
        host.elapse(DAY * 2);
        host.interrupt_job(Job::Lifecycle, after * 20);
        assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
        assert!(list_keys(&mut host).is_empty(), "after {after}");
    }
}

#[test]
fn lifecycle_pass_of_today_follows_the_rest_of_an_earlier_one() {
    let mut host = Host::new();
    expect_success(&mut host, Req::put_lifecycle(&rule_xml("", EXPIRE)));
    expect_success(&mut host, Req::put("/bucket/a", "x"));
    let progress = encode_nearly_finished_pass(host.now.wall);
    host.merge(Table::Meta, table::names::MetaKey::Lifecycle.bytes(), progress);
    host.elapse(DAY * 2);
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Paused);
    assert_eq!(host.run(Job::Lifecycle), JobOutcome::Done);
    assert!(list_keys(&mut host).is_empty());
}

fn create_upload(host: &mut Host) -> String {
    let created = expect_success(host, Req::new("POST", "/bucket/k?uploads"));
    created.element("UploadId").expect("an id").to_owned()
}

fn upload_part(host: &mut Host, upload: &str, number: u16) -> u16 {
    let target = format!("/bucket/k?partNumber={number}&uploadId={upload}");
    host.send(Req::put(&target, "x")).status
}

#[test]
fn an_upload_without_a_new_part_for_a_week_is_aborted() {
    let mut host = Host::new();
    let upload = create_upload(&mut host);
    for number in 1..4 {
        host.elapse(DAY * 6);
        assert_eq!(host.run(Job::Uploads), JobOutcome::Done);
        assert_eq!(upload_part(&mut host, &upload, number), 200, "{number}");
    }
    host.elapse(DAY * 7);
    host.view_mut().config.upload_idle_max = None;
    assert_eq!(host.run(Job::Uploads), JobOutcome::Done);
    assert_eq!(upload_part(&mut host, &upload, 3), 200, "the operator has turned it off");
    host.elapse(DAY * 7);
    host.view_mut().config.upload_idle_max = Some(DAY * 7);
    assert_eq!(host.run(Job::Uploads), JobOutcome::Done);
    assert_eq!(upload_part(&mut host, &upload, 4), 404);
}

#[test]
fn lifecycle_rule_aborts_active_uploads() {
    let mut host = Host::new();
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></\
                 AbortIncompleteMultipartUpload>";
    expect_success(&mut host, Req::put_lifecycle(&rule_xml("<Prefix>k</Prefix>", abort)));
    let upload = create_upload(&mut host);
    for expected in [200, 200, 404] {
        assert_eq!(host.run(Job::Uploads), JobOutcome::Done);
        assert_eq!(upload_part(&mut host, &upload, 1), expected);
        host.elapse(DAY);
    }
}
