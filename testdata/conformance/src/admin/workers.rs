//! Background jobs and their settings.

use std::path::Path;

use serde_json::{Value, json};

use super::{call_admin, call_ok, root_token, single_node_result};
use crate::daemon::Daemon;

test_both_daemons! {
    only_valid_worker_variables_are_stored,
    every_worker_is_found_by_its_id,
    the_scrub_pauses_and_resumes,
}

fn only_valid_worker_variables_are_stored(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    assert_eq!(get_variable(&daemon, "pace"), "normal");
    set_variable(&daemon, "pace", "fast");
    set_variable(&daemon, "scrub-interval", "10 days");
    assert_invalid_variables_are_refused(&daemon);
    daemon.kill_and_restart();
    assert_eq!(get_variable(&daemon, "pace"), "fast", "it outlives the process");
    assert_eq!(get_variable(&daemon, "scrub-interval"), "10d");
}

fn get_variable(daemon: &Daemon, name: &str) -> String {
    let values =
        call_ok(daemon, "POST GetWorkerVariable?node=self", Some(json!({ "variable": name })));
    single_node_result(&values)[name].as_str().expect("a text").to_owned()
}

fn set_variable(daemon: &Daemon, variable: &str, value: &str) {
    let body = json!({ "variable": variable, "value": value });
    let response = call_ok(daemon, "POST SetWorkerVariable?node=self", Some(body.clone()));
    assert_eq!(single_node_result(&response), body);
}

fn every_worker_is_found_by_its_id(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let workers =
        single_node_result(&call_ok(daemon, "POST ListWorkers?node=self", Some(json!({}))));
    let workers = workers.as_array().expect("a list");
    let names: Vec<&str> = workers.iter().filter_map(|worker| worker["name"].as_str()).collect();
    for name in ["queue", "uploads", "orphans", "scrub", "fetch", "sync"] {
        assert!(names.contains(&name), "no {name} among {names:?}");
    }
    for worker in workers {
        let body = json!({ "id": worker["id"] });
        let one = single_node_result(&call_ok(daemon, "POST GetWorkerInfo?node=self", Some(body)));
        assert_eq!(one["name"], worker["name"]);
        assert!(["busy", "idle"].contains(&one["state"].as_str().expect("a state")));
    }
    let body = Some(json!({ "id": 1000 }));
    let (status, response) =
        call_admin(daemon, Some(&root_token(daemon)), "POST GetWorkerInfo", body);
    assert_eq!((status, &response["code"]), (404, &json!("NoSuchWorker")));
}

fn get_scrub_worker(daemon: &Daemon) -> Value {
    let workers = single_node_result(&call_ok(daemon, "POST ListWorkers", None));
    let found = workers.as_array().expect("a list").iter().find(|w| w["name"] == "scrub").cloned();
    found.expect("there is a scrub")
}

fn the_scrub_pauses_and_resumes(binary: &Path) {
    let daemon = &Daemon::start(binary);
    let control = |mut body: Value, command: &str| {
        body["repairType"] = json!({ "scrub": command });
        call_admin(
            daemon,
            Some(&root_token(daemon)),
            "POST LaunchRepairOperation?node=self",
            Some(body),
        )
    };
    assert_eq!(control(json!({ "pauseSecs": 600 }), "start").0, 400, "nothing pauses");
    let (status, response) = control(json!({ "pauseSecs": 7200 }), "pause");
    assert_eq!(status, 200, "{response}");
    let text = get_scrub_worker(daemon)["freeform"].to_string();
    assert!(text.contains("paused for 119 min") || text.contains("paused for 120 min"), "{text}");
    assert_eq!(control(json!({}), "resume").0, 200);
    assert!(!get_scrub_worker(daemon)["freeform"].to_string().contains("paused"));
    assert_eq!(control(json!({}), "resume").0, 400, "it is not paused");
}

fn assert_invalid_variables_are_refused(daemon: &Daemon) {
    let ask = |text: &str, body: Value| {
        let (status, response) = call_admin(daemon, Some(&root_token(daemon)), text, Some(body));
        (status, response["message"].as_str().expect("a message").to_owned())
    };
    let (status, message) = ask("POST GetWorkerVariable", json!({ "variable": "pase" }));
    assert!(status == 404 && message.contains("did you mean pace?"), "{status} {message}");
    let body = json!({ "variable": "pace", "value": "quick" });
    let (status, message) = ask("POST SetWorkerVariable", body);
    assert!(status == 400 && message.contains("idle, normal, fast"), "{status} {message}");
}
