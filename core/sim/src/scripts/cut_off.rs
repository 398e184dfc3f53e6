//! A host that is cut off keeps its deleted blocks until it has synced with a quorum. The other
//! hosts free theirs.

use std::collections::BTreeSet;

use super::{SECOND, ScriptFn, forks::put_object, partition_hosts, sites::wait};
use crate::{
    client::ClientRequest,
    stress::{SYNC_TIME, Stress},
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    match name {
        "delete-before-a-long-cut" => Some(delete_before_long_cut),
        _ => None,
    }
}

fn delete_before_long_cut(stress: &mut Stress) -> Result<(), String> {
    put_object(stress, 0, 0)?;
    wait(stress, 60 * SECOND)?;
    stress.expect_status(0, &ClientRequest::Delete("fork/0".to_owned()), 204)?;
    stress.wait_until("no reference is dropped", 3 * SYNC_TIME, SECOND, |stress| {
        let unreferenced = stress.list_unreferenced_blocks()?;
        if unreferenced.iter().any(BTreeSet::is_empty) {
            return Err("not on all hosts".to_owned());
        }
        Ok(())
    })?;
    let blocks = stress.list_unreferenced_blocks()?.remove(2);
    let count_files = |stress: &Stress| {
        let hosts = &stress.cluster.hosts;
        [0, 1, 2].map(|at| blocks.iter().filter(|it| hosts[at].has_sound_file(**it)).count())
    };
    partition_hosts(stress, &[0, 1], &[2]);
    // Meanwhile, the lone host ends several syncs with success.
    wait(stress, 3 * SYNC_TIME)?;
    let during = count_files(stress);
    stress.cluster.net.heal(&mut stress.cluster.world);
    wait(stress, 180 * SECOND)?;
    let after = count_files(stress);
    if during != [0, 0, blocks.len()] || after != [0; 3] {
        return Err(format!("the hosts have {during:?} files during the cut, and {after:?} after"));
    }
    Ok(())
}
