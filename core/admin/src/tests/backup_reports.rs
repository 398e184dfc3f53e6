//! The reports of backups, and the problem of an overdue one.

use std::time::Duration;

use mews_admin_api::api::ReportBackupRequest;
use mews_base::date;
use mews_core::testing::{Host, cluster::Cluster};
use mews_domain::backup::LAST_RUNS;
use mews_store::{Op, table::access::SettingRow};
use serde_json::{Value, json};

use super::backup_access::create_token;
use crate::{backup::BACKUPS_MAX, backup_folder::FOLDERS_MAX, metrics};

const DAY: u64 = 86_400;

fn build_run(name: &str, failure: Option<&str>, overdue_after: Option<u64>) -> Value {
    let objects = if failure.is_some() { 1 } else { 7 };
    json!({ "name": name, "failure": failure, "objects": objects, "bytes": 9, "overdueAfterSecs": overdue_after })
}

fn list_problems(host: &mut Host) -> Vec<Value> {
    let status = host.admin("GetClusterStatus", &Value::Null).ok();
    status["problems"].as_array().unwrap().clone()
}

#[test]
fn reports_reach_the_cluster_and_a_failure_keeps_the_last_success() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    let first = cluster.admin(0, "ReportBackup", &build_run("pi:/usb", None, Some(DAY))).ok();
    assert_eq!((&first["lastSuccess"], &first["overdue"]), (&first["lastRun"], &json!(false)));
    let other = cluster.admin(1, "ReportBackup", &build_run("pi:/usb2", None, None)).ok();
    cluster.elapse(Duration::from_secs(DAY + 60));
    cluster.set_down(&[0]);
    let failed = cluster.admin(2, "ReportBackup", &build_run("pi:/usb", Some("full"), None)).ok();
    let expected = json!({
        "name": "pi:/usb", "lastRun": failed["lastRun"], "failure": "full", "lastSuccess": first["lastSuccess"],
        "objects": 7, "bytes": 9, "overdueAfterSecs": DAY, "overdue": true,
    });
    assert!(failed == expected && failed["lastRun"] != first["lastRun"], "{failed}");
    cluster.set_down(&[1]);
    assert_eq!(cluster.admin(0, "ListBackups", &Value::Null).ok(), json!([failed, other]));

    let never = cluster.admin(0, "ReportBackup", &build_run("pi:/usb", Some("full"), Some(0))).ok();
    assert_eq!((&never["overdueAfterSecs"], &never["overdue"]), (&Value::Null, &json!(false)));
    cluster.admin(0, "ForgetBackup?name=pi:/usb", &Value::Null).ok();
    let again = cluster.admin(2, "ForgetBackup?name=pi:/usb", &Value::Null);
    assert_eq!(again.error(), "404 NoSuchBackup");
    cluster.set_down(&[0, 1]);
    assert_eq!(cluster.admin(2, "ListBackups", &Value::Null).error(), "503 ServiceUnavailable");
    let status = cluster.admin(2, "GetClusterStatus", &Value::Null).ok();
    assert!(status["backups"].is_array(), "the status needs no quorum");
}

#[test]
fn a_name_belongs_to_its_token_while_that_is_valid() {
    let mut cluster = Cluster::replicated(3);
    let expiration = date::to_iso8601(cluster.now.wall.after(Duration::from_secs(DAY)));
    let expiring = json!({ "scope": ["Backup"], "expiration": expiration });
    let first = create_token(&mut cluster, &expiring);
    let [second, third] =
        [(); 2].map(|()| create_token(&mut cluster, &json!({ "scope": ["Backup"] })));
    let report = |cluster: &mut Cluster, token: &str, name: &str| {
        cluster.admin_as(token, "ReportBackup", &build_run(name, None, None)).status
    };
    assert_eq!(report(&mut cluster, &first, "usb"), 200);
    assert_eq!(report(&mut cluster, &second, "usb"), 403);
    assert_eq!(report(&mut cluster, "token", "usb"), 200, "an administrator");
    assert_eq!(report(&mut cluster, &first, "usb"), 200, "it keeps its name");
    cluster.elapse(Duration::from_secs(DAY));
    assert_eq!(report(&mut cluster, &second, "usb"), 200, "the first has expired");
    assert_eq!(report(&mut cluster, &third, "usb"), 403);
    let id = second.split('.').next().unwrap();
    cluster.admin(0, &format!("DeleteAdminToken?id={id}"), &Value::Null).ok();
    assert_eq!(report(&mut cluster, &third, "usb"), 200, "the second is deleted");

    assert_eq!(report(&mut cluster, "token", "nas"), 200);
    assert_eq!(report(&mut cluster, &third, "nas"), 403, "the configured token has it");
    cluster.admin(0, "ForgetBackup?name=nas", &Value::Null).ok();
    assert_eq!(report(&mut cluster, &third, "nas"), 200);
}

#[test]
fn reports_are_bounded() {
    let mut host = Host::new();
    let long_name = "n".repeat(ReportBackupRequest::NAME_MAX + 1);
    let long_failure = "f".repeat(ReportBackupRequest::FAILURE_MAX + 1);
    for (name, failure) in
        [("", None), ("a\nb", None), ("a`b", None), (&long_name, None), ("a", Some(&*long_failure))]
    {
        let refused = host.admin("ReportBackup", &build_run(name, failure, None));
        assert_eq!(refused.error(), "400 InvalidRequest", "{name}");
    }
    let report = |host: &mut Host, number: usize| {
        host.admin("ReportBackup", &build_run(&number.to_string(), None, Some(u64::MAX))).status
    };
    assert!((0..BACKUPS_MAX).all(|number| report(&mut host, number) == 200));
    assert_eq!((report(&mut host, BACKUPS_MAX), report(&mut host, 0)), (400, 200));
    host.admin("ForgetBackup?name=0", &Value::Null).ok();
    assert_eq!(report(&mut host, BACKUPS_MAX), 200);
    assert_eq!(list_problems(&mut host), [Value::Null; 0]);
}

#[test]
fn an_overdue_backup_is_a_warning_in_status_health_and_metrics() {
    let mut host = Host::new();
    let read_metrics = |host: &mut Host| {
        host.run_flow(|cx| async move { metrics::get_page(&cx, false).await }).unwrap()
    };
    let done = host.admin("ReportBackup", &build_run("usb", None, Some(2 * DAY))).ok();
    let success = date::parse_iso8601(done["lastSuccess"].as_str().unwrap().as_bytes()).unwrap();
    host.elapse(Duration::from_secs(DAY));
    host.admin("ReportBackup", &build_run("usb", Some("the disk\nis full."), None)).ok();
    assert_eq!(list_problems(&mut host), [Value::Null; 0]);
    host.elapse(Duration::from_secs(2 * DAY));

    let [problem] = &list_problems(&mut host)[..] else { panic!("one problem") };
    assert_eq!(
        (&problem["code"], &problem["severity"]),
        (&json!("backup-overdue"), &json!("warning"))
    );
    assert_eq!(
        (&problem["subject"]["kind"], &problem["subject"]["name"]),
        (&json!("backup"), &json!("usb"))
    );
    assert_eq!(problem["since"], date::to_iso8601(success.after(Duration::from_secs(2 * DAY))));
    assert_eq!(
        problem["seen"],
        "The backup usb is overdue: its last success was 3 d ago. Its last run failed 2 d ago: the \
         disk is full."
    );
    assert!(problem["advice"].as_str().unwrap().starts_with("Check its schedule"));
    let health = host.admin("GetClusterHealth", &Value::Null).ok();
    assert_eq!(health["status"], "healthy");
    assert!(health["message"].as_str().unwrap().ends_with(" The backup usb is overdue."));
    let page = read_metrics(&mut host);
    assert!(page.contains("mews_problems{code=\"backup-overdue\",severity=\"warning\"} 1\n"));
    let sample = "mews_backup_last_success_timestamp_seconds{name=\"usb\"}";
    assert!(page.contains(&format!("{sample} {}\n", success.seconds())), "{page}");

    host.admin("ReportBackup", &build_run("usb", None, None)).ok();
    assert_eq!(list_problems(&mut host), [Value::Null; 0]);
}

#[test]
fn regular_runs_make_a_backup_overdue_when_they_stop() {
    const HOUR: u64 = 3600;
    let rows = [
        ("daily", &[DAY, DAY - HOUR][..], None, Some(2 * DAY)),
        ("weekly", &[7 * DAY, 7 * DAY], None, Some(14 * DAY)),
        ("hourly", &[HOUR; 10], None, Some(2 * DAY)),
        ("twice a day", &[16 * HOUR, 8 * HOUR], None, Some(2 * DAY)),
        ("monthly", &[30 * DAY, 30 * DAY], None, Some(60 * DAY)),
        ("weekdays", &[DAY, DAY, 3 * DAY, DAY, DAY, DAY, DAY], None, Some(4 * DAY)),
        (
            "every other week",
            &[DAY, DAY, 8 * DAY, DAY, DAY, DAY, DAY, DAY, DAY],
            None,
            Some(13 * DAY),
        ),
        ("late once", &[DAY, DAY, 2 * DAY, DAY, DAY, DAY, DAY], None, Some(2 * DAY)),
        ("a year by a wrong clock", &[DAY, DAY, 365 * DAY], None, Some(16 * DAY)),
        ("trial runs", &[2 * HOUR; 3], None, None),
        ("twice", &[DAY], None, None),
        ("no warning", &[DAY, DAY], Some(0), None),
        ("own time", &[DAY, DAY], Some(5 * DAY), Some(5 * DAY)),
    ];
    for (name, pauses, explicit, expected) in rows {
        let mut host = Host::new();
        host.admin("ReportBackup", &build_run(name, None, explicit)).ok();
        for pause in pauses {
            host.elapse(Duration::from_secs(*pause));
            host.admin("ReportBackup", &build_run(name, None, None)).ok();
        }
        host.elapse(Duration::from_secs(expected.unwrap_or(196 * DAY) - HOUR));
        let report = &host.admin("ListBackups", &Value::Null).ok()[0];
        assert_eq!(report["overdueAfterSecs"].as_u64(), expected, "{name}");
        assert_eq!(list_problems(&mut host).len(), 0, "{name}");
        host.elapse(Duration::from_secs(2 * HOUR));
        assert_eq!(list_problems(&mut host).len(), usize::from(expected.is_some()), "{name}");
    }
}

#[test]
fn a_failing_backup_is_overdue_after_two_days_unless_it_has_its_own_time() {
    let mut host = Host::new();
    host.admin("ReportBackup", &build_run("by hand", None, None)).ok();
    for (name, time) in [("failing", None), ("never", Some(0)), ("weekly", Some(8 * DAY))] {
        host.admin("ReportBackup", &build_run(name, None, time)).ok();
        host.admin("ReportBackup", &build_run(name, Some("unplugged"), None)).ok();
    }
    host.elapse(Duration::from_secs(DAY));
    assert_eq!(list_problems(&mut host), [Value::Null; 0]);
    host.elapse(Duration::from_secs(2 * DAY));
    let [problem] = &list_problems(&mut host)[..] else { panic!("one problem") };
    assert_eq!(problem["code"], "backup-overdue");
    assert_eq!(problem["subject"]["name"], "failing");
}

#[test]
fn a_backup_without_a_success_is_overdue_from_its_first_report() {
    let mut host = Host::new();
    for _ in 0..3 {
        assert_eq!(list_problems(&mut host), [Value::Null; 0]);
        host.admin("ReportBackup", &build_run("Jo's disk", Some("no"), Some(5 * DAY / 2))).ok();
        host.elapse(Duration::from_secs(DAY));
    }
    let [problem] = &list_problems(&mut host)[..] else { panic!("one problem") };
    assert!(
        problem["seen"].as_str().unwrap().contains("not succeeded since its first run 3 d ago")
    );
    let command = problem["remedy"]["choices"][1]["command"].as_str().unwrap();
    assert!(command.ends_with(r"Jo'\''s disk' forgetBackup"), "{command}");
}

#[test]
fn kept_deletion_is_a_question_whose_answer_covers_only_what_was_shown() {
    let mut host = Host::new();
    let report = |host: &mut Host, run: u64, bucket: &str| {
        let mut body = build_run("usb", None, None);
        body["deletions"] = json!([
            { "bucket": bucket, "objects": 300, "run": run, "noticed": "",
              "restoreRun": 1, "dir": "/mnt/my usb" },
        ]);
        host.admin("ReportBackup", &body).status
    };
    assert_eq!([report(&mut host, 2, "`reboot`"), report(&mut host, 2, "photos")], [400, 200]);
    let [problem] = &list_problems(&mut host)[..] else { panic!("one problem") };
    let command = "`mews restore '/mnt/my usb' --bucket photos --at 1`";
    assert!(problem["remedy"]["summary"].as_str().unwrap().contains(command), "{problem}");
    let health = host.admin("GetClusterHealth", &Value::Null).ok();
    assert!(!health["message"].as_str().unwrap().contains("overdue"));

    let mut answer =
        json!({ "problem": problem["remedy"]["problem"], "choice": "confirmDeletion" });
    answer["state"] = host.admin("ApplyRemedy", &answer).ok()["state"].clone();
    host.admin("ApplyRemedy", &answer).ok();
    assert_eq!(list_problems(&mut host), [Value::Null; 0]);
    let listed = host.admin("ListBackups", &Value::Null).ok();
    let given = json!([{ "bucket": "photos", "run": 2, "noticed": "", "turnsOver": false }]);
    assert_eq!(listed[0]["answers"], given);

    report(&mut host, 3, "photos");
    assert_eq!(host.admin("ApplyRemedy", &answer).status, 409);
    assert_eq!(list_problems(&mut host).len(), 1);
}

#[test]
fn question_about_purged_versions_names_them_and_a_new_bucket() {
    let mut host = Host::new();
    let mut body = build_run("usb", None, None);
    body["deletions"] = json!([
        { "bucket": "db~4f07", "objects": 0, "run": 8, "noticed": "", "restoreRun": 7, "dir": "/usb" },
    ]);
    host.admin("ReportBackup", &body).ok();
    let [problem] = &list_problems(&mut host)[..] else { panic!("one problem") };
    let summary = problem["remedy"]["summary"].as_str().unwrap();
    let command = "`mews restore /usb --bucket 'db~4f07' --at 7 --to db-4f07-run-7`";
    assert!(summary.contains("Most versions") && summary.contains(command), "{summary}");

    let answer = json!({ "problem": problem["remedy"]["problem"], "choice": "confirmDeletion" });
    let plan = host.admin("ApplyRemedy", &answer).ok().to_string();
    assert!(plan.contains("its copies of those versions in db~4f07 for good"), "{plan}");
}

fn build_folder_run(folder: usize, run: u64) -> Value {
    json!({ "id": format!("{folder:032x}"), "lastRun": run })
}

#[test]
fn last_run_of_a_folder_only_rises_and_is_read_by_a_majority() {
    let mut cluster = Cluster::replicated(3);
    let get = format!("GetBackupFolder?id={:032x}", 1);
    assert_eq!(cluster.admin(0, &get, &Value::Null).ok(), json!({ "lastRun": null }));
    cluster.set_down(&[2]);
    for run in [7, 6] {
        cluster.admin(0, "UpdateBackupFolder", &build_folder_run(1, run)).ok();
    }
    cluster.set_down(&[0]);
    assert_eq!(cluster.admin(2, &get, &Value::Null).ok(), json!({ "lastRun": 7 }));
    cluster.set_down(&[0, 1]);
    assert_eq!(cluster.admin(2, &get, &Value::Null).error(), "503 ServiceUnavailable");
}

#[test]
fn folder_beyond_the_limit_is_refused_and_evicts_no_other() {
    let mut host = Host::new();
    let mut row = SettingRow::default();
    LAST_RUNS.set(&mut row, Some(&1), host.now.wall);
    let keys = (1..FOLDERS_MAX).map(|folder| LAST_RUNS.key(&format!("{folder:032x}")));
    host.apply_ops(keys.map(|key| Op::merge(key, &row)).collect());
    host.admin("UpdateBackupFolder", &build_folder_run(0, 1)).ok();
    assert_eq!(host.admin("UpdateBackupFolder", &build_folder_run(FOLDERS_MAX, 1)).status, 400);
    host.admin("UpdateBackupFolder", &build_folder_run(0, 2)).ok();
    assert_eq!(host.admin("GetBackupFolder?id=", &Value::Null).status, 400);
}
