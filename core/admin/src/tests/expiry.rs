//! Keys and tokens that are about to expire.

use std::time::Duration;

use mews_base::date;
use mews_core::testing::Host;

use super::*;

const DAY: Duration = Duration::from_hours(24);

fn list_warnings(host: &mut Host) -> Vec<String> {
    host.admin("GetClusterStatus", &Value::Null).ok();
    host.problems.iter().map(|problem| problem.seen.clone()).collect()
}

#[test]
fn only_long_term_keys_and_tokens_warn_in_their_last_two_weeks() {
    let mut host = Host::new();
    for (name, days) in [("short", 30), ("long", 31)] {
        let expiration = date::to_iso8601(host.now.wall.after(days * DAY));
        host.admin("CreateKey", &json!({ "name": name, "expiration": expiration })).ok();
        let token = json!({ "name": name, "expiration": expiration, "scope": ["*"] });
        host.admin("CreateAdminToken", &token).ok();
    }
    host.elapse(16 * DAY);
    assert_eq!(list_warnings(&mut host), [""; 0]);
    host.elapse(2 * DAY);
    let expected = ["The key long expires on 2023-12-15.", "The token long expires on 2023-12-15."];
    assert_eq!(list_warnings(&mut host), expected);
    let problem = host.problems[0].clone();
    assert!(problem.extent.is_some());
    assert_eq!(problem.clone().on(ME).name(), problem.name(), "an acceptance holds at all nodes");

    let id = problem.subject.describe().1.expect("an ID");
    host.admin(&format!("UpdateKey?id={id}"), &json!({ "neverExpires": true })).ok();
    host.elapse(14 * DAY);
    assert_eq!(list_warnings(&mut host), ["The token long has expired on 2023-12-15."]);
    host.elapse(14 * DAY);
    assert_eq!(list_warnings(&mut host), [""; 0]);
}
