//! Reads beside a write that has not reached a quorum.

use mews_core::{effect::Effect, id::NodeId};

use super::{
    KEY, SECOND, Script, THREE_HOSTS, partition_hosts, release_effects, send_put, send_request,
    sites::wait, wait_for_response, writes_object_row,
};
use crate::{
    client::{ClientRequest, TestContent},
    stress::Stress,
};

/// A write has reached only host 0. One read sees it there, and the next one asks the other two
/// hosts.
pub(crate) const READS_OF_UNFINISHED_WRITE: Script =
    Script { lines: THREE_HOSTS, run: read_unfinished_write_twice };

fn read_unfinished_write_twice(stress: &mut Stress) -> Result<(), String> {
    let first = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, first)?;
    wait(stress, SECOND)?;
    stress.cluster.hosts[0].hold_effects(Some(writes_row_to_peer));
    let second = send_put(stress, 0, TestContent { number: 1_002, len: 22 });
    wait(stress, SECOND)?;
    read_without_host(stress, 2, [0, 1])?;
    read_without_host(stress, 0, [1, 2])?;
    release_effects(stress);
    wait_for_response(stress, second)
}

/// A read completes a write, and a later write replaces it. Only then does the first writer reach
/// the other hosts.
pub(crate) const OVERTAKEN_WRITE: Script = Script { lines: THREE_HOSTS, run: overtake_write };

fn overtake_write(stress: &mut Stress) -> Result<(), String> {
    wait(stress, SECOND)?;
    stress.cluster.hosts[0].hold_effects(Some(writes_row_to_peer));
    let first = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait(stress, SECOND)?;
    read_without_host(stress, 2, [0, 1])?;
    let second = send_put(stress, 1, TestContent { number: 1_002, len: 22 });
    wait_for_response(stress, second)?;
    wait(stress, SECOND)?;
    release_effects(stress);
    wait_for_response(stress, first)?;
    read_without_host(stress, 0, [1, 2])
}

/// Of two copies, one has been disconnected for a while. A write at the other one gets 503.
pub(crate) const READS_OF_REFUSED_WRITE: Script = Script {
    lines: &[
        ("replication", "2"),
        ("hosts", "2"),
        ("zones", "1"),
        ("gateways", "0"),
        ("spare", "0"),
    ],
    run: read_refused_write,
};

fn read_refused_write(stress: &mut Stress) -> Result<(), String> {
    let first = send_put(stress, 0, TestContent { number: 1_001, len: 21 });
    wait_for_response(stress, first)?;
    partition_hosts(stress, &[0], &[1]);
    wait(stress, 30 * SECOND)?;
    let refused = send_put(stress, 0, TestContent { number: 1_002, len: 22 });
    wait_for_response(stress, refused)?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    wait(stress, 60 * SECOND)?;
    let read = send_request(stress, 0, ClientRequest::Get(KEY.to_owned()));
    wait_for_response(stress, read)
}

/// Reads at host 1, which must be one of the `others`.
fn read_without_host(stress: &mut Stress, away: usize, others: [usize; 2]) -> Result<(), String> {
    partition_hosts(stress, &[away], &others);
    let read = send_request(stress, 1, ClientRequest::Get(KEY.to_owned()));
    wait_for_response(stress, read)?;
    stress.cluster.net.heal(&mut stress.cluster.world);
    Ok(())
}

fn writes_row_to_peer(effect: &Effect, me: NodeId) -> bool {
    matches!(effect, Effect::At(at, _) if *at != me) && writes_object_row(effect)
}
