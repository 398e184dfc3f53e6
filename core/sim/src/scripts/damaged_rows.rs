//! The row of one object rots in a cluster with three copies. A scenario names a script with
//! `script =`.

use mews_core::{store::Table, table::key};

use super::{
    KEY, SCRIPT_TIMEOUT, SECOND, ScriptFn, forks::run_for, partition_hosts, replace_host,
    send_request, wait_for_response,
};
use crate::{
    client::{ClientRequest, TestContent},
    stress::Stress,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "write-over-a-damaged-row" => write_over_damaged_row,
        "list-without-the-sound-row" => list_without_sound_row,
        _ => return None,
    })
}

/// No read meets the row before a write replaces it. Its host then leaves, and must be able to
/// remove all its rows.
fn write_over_damaged_row(stress: &mut Stress) -> Result<(), String> {
    const SPARE: usize = 3;
    let victim = stress.list_victims()[0];
    put_object(stress, 1)?;
    rot_row(stress, victim)?;
    put_object(stress, 60)?;
    replace_host(stress, victim, SPARE)?;
    stress.wait_for_layout(2, 5 * SCRIPT_TIMEOUT, SECOND)?;
    stress.heal_faults()?;
    stress.converge()?;
    stress.read_all()
}

/// Two hosts have a damaged row. A client lists the bucket and asks for the object, and lists again
/// without the third host.
fn list_without_sound_row(stress: &mut Stress) -> Result<(), String> {
    let victims = stress.list_victims();
    let sound: Vec<usize> = (0..3).filter(|host| !victims.contains(host)).collect();
    put_object(stress, 21)?;
    victims.iter().try_for_each(|host| rot_row(stress, *host))?;
    list_bucket(stress, victims[0])?;
    // One sound row is no quorum, because it may have missed a write.
    let head = ClientRequest::Head(KEY.to_owned());
    let request = stress.send(victims[0], &head);
    stress.clients.record_request(request, 0, head, true);
    wait_for_response(stress, request)?;
    partition_hosts(stress, &victims, &sound);
    list_bucket(stress, victims[0])?;
    stress.heal_faults()
}

fn list_bucket(stress: &mut Stress, host: usize) -> Result<(), String> {
    let listing = send_request(stress, host, ClientRequest::List(1000, None));
    wait_for_response(stress, listing)
}

/// Also waits for the third copy.
fn put_object(stress: &mut Stress, len: usize) -> Result<(), String> {
    let content = TestContent { number: 1_000 + len as u64, len };
    stress.retry_until_ok(&ClientRequest::Put(KEY.to_owned(), content))?;
    run_for(stress, 5 * SECOND)
}

/// The restart empties the cache, which would hide the damage.
fn rot_row(stress: &mut Stress, host: usize) -> Result<(), String> {
    let is_wanted = |row_key: &[u8]| key::parse_object_key(row_key) == KEY.as_bytes();
    let planned = stress.cluster.hosts[host].plan_row_rot(Table::Object, is_wanted)?;
    stress.inflict_damage(host, planned);
    stress.restart_host(host)?;
    run_for(stress, 20 * SECOND)?;
    stress.wait_until("a host has not returned", SCRIPT_TIMEOUT, SECOND, Stress::check_mesh)
}
