//! Lifecycle rules: expiration of objects, versions and uploads.

use super::*;
use crate::{
    s3::date,
    testing::{Ask, Reply},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn rule(filter: &str, actions: &str) -> String {
    format!("<Rule><Filter>{filter}</Filter><Status>Enabled</Status>{actions}</Rule>")
}

const EXPIRE: &str = "<Expiration><Days>1</Days></Expiration>";

fn done(host: &mut Host, ask: Ask) -> Reply {
    let reply = host.ask(ask);
    assert!(reply.status < 300, "{}", reply.text());
    reply
}

fn keys(host: &mut Host) -> Vec<String> {
    done(host, Ask::get("/bucket")).elements("Key").into_iter().map(str::to_owned).collect()
}

/// The versions of all objects, newest first: delete markers, and the bodies of the others.
fn versions(host: &mut Host) -> Vec<String> {
    let listed = done(host, Ask::get("/bucket?versions"));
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
        host.ask(Ask::get(&target)).text().to_owned()
    });
    entries.collect()
}

#[test]
fn objects_are_removed_once_their_rule_is_due() {
    let mut host = Host::new();
    let tag = rule("<Tag><Key>a</Key><Value>b</Value></Tag>", EXPIRE);
    done(&mut host, Ask::lifecycle(&format!("{}{tag}", rule("<Prefix>logs/</Prefix>", EXPIRE))));
    for key in ["a", "logs/1", "logs/2", "z"] {
        done(&mut host, Ask::put(&format!("/bucket/{key}"), "x"));
    }
    done(&mut host, Ask::put("/bucket/tagged", vec![0; 5000]).header("x-amz-tagging", "a=b"));
    // Due at midnight after 24 hours.
    host.pass(DAY);
    assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
    assert_eq!(keys(&mut host).len(), 5);
    host.pass(DAY);
    done(&mut host, Ask::put("/bucket/logs/2", "new"));
    assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
    assert_eq!(keys(&mut host), ["a", "logs/2", "z"]);
    // A second run on the same day reads no objects.
    host.trace.clear();
    assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
    assert_eq!(host.trace, ["Read scan meta", "Read meta"]);
    // The expired objects leave no rows.
    host.settle();
    assert_eq!((host.count(Table::Object), host.count(Table::BlockRef)), (3, 0));
}

#[test]
fn noncurrent_versions_and_lone_delete_markers_are_removed() {
    let mut host = Host::new();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    done(&mut host, Ask::put("/bucket/k", "old"));
    done(&mut host, Ask::put("/bucket?versioning", enabled));
    done(&mut host, Ask::put("/bucket/k", "middle"));
    done(&mut host, Ask::put("/bucket/k", "new"));
    let next_day = |host: &mut Host, actions: &str| {
        done(host, Ask::lifecycle(&rule("", actions)));
        host.pass(DAY * 3);
        assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
        versions(host)
    };
    assert_eq!(next_day(&mut host, EXPIRE), ["marker", "new", "middle", "old"]);
    let hidden = host.ask(Ask::get("/bucket/k"));
    assert_eq!((hidden.status, hidden.header("x-amz-delete-marker")), (404, Some("true")));
    let noncurrent = |kept: &str| {
        format!(
            "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>{kept}</NoncurrentVersionExpiration>"
        )
    };
    let kept = noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>");
    assert_eq!(next_day(&mut host, &kept), ["marker", "new"]);
    let marker =
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    assert_eq!(next_day(&mut host, marker), ["marker", "new"]);
    assert_eq!(next_day(&mut host, &noncurrent("")), ["marker"]);
    assert!(next_day(&mut host, marker).is_empty());
    done(&mut host, Ask::new("DELETE", "/bucket"));
}

#[test]
fn a_version_is_removed_once_its_retention_has_ended() {
    let mut host = Host::new();
    let create = Ask::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true");
    done(&mut host, create);
    let until = date::iso8601(host.now.wall.after(DAY * 5));
    let put = Ask::put("/locked/k", "old").digested();
    let put = put.header("x-amz-object-lock-mode", "GOVERNANCE");
    done(&mut host, put.header("x-amz-object-lock-retain-until-date", until));
    done(&mut host, Ask::put("/locked/k", "new"));
    let due = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
    let rules = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rule("", due));
    done(&mut host, Ask::put("/locked?lifecycle", rules).digested());
    for left in [2, 1] {
        host.pass(DAY * 3);
        assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
        let listed = done(&mut host, Ask::get("/locked?versions"));
        assert_eq!(listed.elements("VersionId").len(), left);
        assert_eq!(host.count(Table::Claim), 2 - left, "a locked version costs no agreement");
    }
}

#[test]
fn versions_are_counted_from_page_to_page() {
    let mut host = Host::new();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    done(&mut host, Ask::put("/bucket?versioning", enabled));
    let noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>100</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
    done(&mut host, Ask::lifecycle(&rule("", noncurrent)));
    for _ in 0..PAGE + 10 {
        done(&mut host, Ask::put("/bucket/k", "x"));
    }
    host.pass(DAY * 3);
    assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
    let listed = done(&mut host, Ask::get("/bucket?versions"));
    assert_eq!(listed.elements("VersionId").len(), 101);
}

/// Writes versions of one object, which are due three days later. Each call between the nodes then takes a second.
fn slow_cluster_with_versions(count: usize, is_locked: bool) -> Cluster {
    let mut cluster = Cluster::replicated(3);
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>30</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let due = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
    let mut asks = vec![Ask::put("/bucket?versioning", enabled), Ask::lifecycle(&rule("", due))];
    asks.extend(is_locked.then(|| Ask::put("/bucket?object-lock", lock).digested()));
    asks.extend(vec![Ask::put("/bucket/k", "x").digested(); count]);
    for ask in asks {
        assert_eq!(cluster.ask(0, ask).outcome(), "200");
    }
    cluster.pass(DAY * 3);
    cluster.network(|_| Fate::Slow(Duration::from_secs(1)));
    cluster
}

#[test]
fn many_locked_versions_of_one_object_do_not_stall_the_pass() {
    let mut cluster = slow_cluster_with_versions(PAGE + 10, true);
    for at in 0..3 {
        assert_eq!(cluster.run(at, Job::Lifecycle), Verdict::Done);
    }
}

#[test]
fn a_run_that_begins_at_an_object_finishes_it() {
    let mut cluster = slow_cluster_with_versions(2 * PAGE + 10, false);
    for at in 0..3 {
        cluster.run(at, Job::Lifecycle);
    }
    for at in 0..3 {
        cluster.run(at, Job::Lifecycle);
    }
    assert_eq!(cluster.ask(0, Ask::get("/bucket?versions")).elements("VersionId").len(), 1);
}

#[test]
fn a_node_that_has_missed_the_deletion_of_a_rule_removes_nothing() {
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    for away in 0..3 {
        let mut cluster = Cluster::replicated(3);
        let rules = Ask::lifecycle(&rule("", &format!("{EXPIRE}{abort}")));
        for ask in [rules, Ask::put("/bucket/k", "x"), Ask::new("POST", "/bucket/open?uploads")] {
            assert_eq!(cluster.ask(0, ask).outcome(), "200");
        }
        cluster.down(&[away]);
        let other = (away + 1) % 3;
        assert_eq!(cluster.ask(other, Ask::new("DELETE", "/bucket?lifecycle")).outcome(), "204");
        cluster.down(&[]);
        cluster.pass(DAY * 3);
        for job in [Job::Lifecycle, Job::Uploads] {
            assert_eq!(cluster.run(away, job), Verdict::Done);
        }
        for list in ["/bucket", "/bucket?uploads"] {
            assert_eq!(cluster.ask(other, Ask::get(list)).elements("Key").len(), 1, "{list}");
        }
    }
}

/// The same holder reads a shard for a day, unless it is away.
#[test]
fn each_holder_stands_in_for_the_others() {
    for away in 0..3 {
        let mut cluster = Cluster::replicated(3);
        let rules = Ask::lifecycle(&rule("", EXPIRE));
        assert_eq!(cluster.ask(0, rules).outcome(), "200");
        for key in 0..20 {
            let put = Ask::put(&format!("/bucket/{key}"), "x");
            assert_eq!(cluster.ask(0, put).outcome(), "200");
        }
        cluster.pass(DAY * 2);
        cluster.down(&[away]);
        for host in &mut cluster.hosts {
            if let Some(peer) = host.view_mut().peers.get_mut(&node(away)) {
                peer.up = false;
            }
        }
        let others: Vec<usize> = (0..3).filter(|at| *at != away).collect();
        let left = |cluster: &mut Cluster| {
            cluster.ask(others[0], Ask::get("/bucket")).elements("Key").len()
        };
        let mut counts = vec![left(&mut cluster)];
        for at in &others {
            assert_eq!(cluster.run(*at, Job::Lifecycle), Verdict::Done);
            counts.push(left(&mut cluster));
        }
        assert!([[20, 0, 0], [20, 20, 0]].contains(&counts[..].try_into().unwrap()), "{counts:?}");
    }
}

#[test]
fn objects_without_a_quorum_wait_for_the_next_day() {
    let mut cluster = Cluster::replicated(3);
    assert_eq!(cluster.ask(0, Ask::lifecycle(&rule("", EXPIRE))).outcome(), "200");
    assert_eq!(cluster.ask(0, Ask::put("/bucket/k", "x")).outcome(), "200");
    for (down, outcome) in [(&[1, 2][..], "200"), (&[], "404 NoSuchKey")] {
        cluster.pass(DAY * 2);
        cluster.down(down);
        for at in cluster.up() {
            assert_eq!(cluster.run(at, Job::Lifecycle) == Verdict::Done, down.is_empty());
        }
        cluster.down(&[]);
        assert_eq!(cluster.ask(0, Ask::get("/bucket/k")).outcome(), outcome, "{down:?}");
    }
}

#[test]
fn a_pass_that_was_broken_off_is_completed() {
    for after in 0..15 {
        let mut host = Host::new();
        done(&mut host, Ask::lifecycle(&rule("", EXPIRE)));
        done(&mut host, Ask::put("/bucket/a", "x"));
        done(&mut host, Ask::put("/bucket/b", vec![0; 5000]));
        host.pass(DAY * 2);
        host.break_off(Job::Lifecycle, after * 20);
        assert_eq!(host.run(Job::Lifecycle), Verdict::Done);
        assert!(keys(&mut host).is_empty(), "after {after}");
    }
}

fn create(host: &mut Host) -> String {
    let created = done(host, Ask::new("POST", "/bucket/k?uploads"));
    created.element("UploadId").expect("an id").to_owned()
}

fn part(host: &mut Host, upload: &str, number: u16) -> u16 {
    let target = format!("/bucket/k?partNumber={number}&uploadId={upload}");
    host.ask(Ask::put(&target, "x")).status
}

#[test]
fn an_upload_without_a_new_part_for_a_week_is_aborted() {
    let mut host = Host::new();
    let upload = create(&mut host);
    for number in 1..4 {
        host.pass(DAY * 6);
        assert_eq!(host.run(Job::Uploads), Verdict::Done);
        assert_eq!(part(&mut host, &upload, number), 200, "{number}");
    }
    host.pass(DAY * 7);
    host.view_mut().config.upload_idle_max = None;
    assert_eq!(host.run(Job::Uploads), Verdict::Done);
    assert_eq!(part(&mut host, &upload, 3), 200, "the operator has turned it off");
    host.pass(DAY * 7);
    host.view_mut().config.upload_idle_max = Some(DAY * 7);
    assert_eq!(host.run(Job::Uploads), Verdict::Done);
    assert_eq!(part(&mut host, &upload, 4), 404);
}

#[test]
fn a_rule_aborts_uploads_however_busy_they_are() {
    let mut host = Host::new();
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    done(&mut host, Ask::lifecycle(&rule("<Prefix>k</Prefix>", abort)));
    let upload = create(&mut host);
    for expected in [200, 200, 404] {
        assert_eq!(host.run(Job::Uploads), Verdict::Done);
        assert_eq!(part(&mut host, &upload, 1), expected);
        host.pass(DAY);
    }
}
