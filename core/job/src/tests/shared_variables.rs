//! Variables that were set for all nodes.

use mews_cluster::view::Pace;

use super::*;
use crate::variables::{Variable, adopt_shared_values, set, share_value};

#[test]
fn a_node_adopts_a_missed_value_unless_its_own_is_newer() {
    let mut host = bare_host(1);
    // A value for all nodes arrives, with its age in seconds. Without an age, it is set for this
    // node.
    for (value, age, expected) in [
        ("fast", Some(60), Pace::Fast),
        ("idle", None, Pace::Idle),
        ("normal", Some(30), Pace::Idle),
        ("normal", Some(0), Pace::Normal),
        ("of a later release", Some(0), Pace::Normal),
    ] {
        host.run_flow(move |cx| async move {
            cx.sleep(Duration::from_secs(1), mews_cluster::task::Reason("the next change")).await;
            match age.map(|age| cx.now().wall.before(Duration::from_secs(age))) {
                Some(at) => share_value(&cx, Variable::Pace, value.into(), at).await.unwrap(),
                None => drop(set(&cx, Variable::Pace, value).await.unwrap()),
            }
            adopt_shared_values(&cx).await.unwrap();
        });
        assert_eq!(host.view.config.tuning.pace, expected, "{value}, {age:?}");
    }
}
