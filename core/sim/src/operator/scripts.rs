//! Recoveries that random moves seldom need. A scenario names one with `script =`.

use mews_core::admin_api::call::Call;
use serde_json::json;

use super::{MINUTE, Operator, moves::MetadataLoss};
use crate::{scripts::ScriptFn, stress::Stress};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "lose-metadata-after-a-ban" => |stress| lose_metadata_after_ban(stress, true),
        "lose-keys-after-a-ban" => |stress| lose_metadata_after_ban(stress, false),
        "restore-before-joining" => super::rejoining::restore_before_joining,
        _ => return None,
    })
}

/// The data disks remember the ban. With their keys, the members lock the banned host out. Without,
/// they do not start.
fn lose_metadata_after_ban(stress: &mut Stress, keeps_keys: bool) -> Result<(), String> {
    stress.waits_for_days = true;
    let [first, second, banned] = [0, 1, 2].map(|host| stress.cluster.hosts[host].node.to_string());
    let mut operator = Operator::new(stress);
    operator.write_objects(8)?;
    operator.wait(MINUTE)?;
    operator.stop(2);
    let ban = json!({ "nodes": [banned], "members": [first, second] });
    operator.stress.call_admin(0, Call::BanNodes, "", &ban)?;
    operator.wait(MINUTE)?;
    operator.back_up()?;
    let loss = MetadataLoss { restored: vec![0, 1], is_restored_first: true, keeps_keys };
    operator.lose_all_metadata(loss)?;
    operator.set_everything_right()?;
    operator.ledger.withdraw_silent_excuses();
    operator.check_objects()
}

/// Lets the operator end another script.
pub(crate) fn set_everything_right(stress: &mut Stress) -> Result<(), String> {
    stress.waits_for_days = true;
    Operator::new(stress).set_everything_right()
}
