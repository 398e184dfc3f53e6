//! Keys are deleted on both sides of a complete cut, and at both ends of a broken line that no node
//! can relay. No host may serve a key whose deletion was confirmed, once it has had the time to
//! notice the fault.

use std::time::Duration;

use mews_core::{admin_api::call::Call, daemon::identity::KeyPair};
use serde_json::{Value, json};

use super::{
    SCRIPT_TIMEOUT, SECOND, Script, ScriptFn, partition_hosts,
    sites::{set_primary_zone, wait},
};
use crate::{
    client::{BUCKET, ClientRequest, SigningClient, TestContent},
    host::Crash,
    stress::Stress,
};

const HOSTS: [usize; 5] = [0, 1, 2, 3, 4];

/// The hosts of `zone-1`.
const SMALL_ZONE: [usize; 2] = [1, 3];

/// A silent connection ends after 15 seconds.
const DETECTION_TIME: Duration = Duration::from_secs(17);

/// After that, a node waits seven seconds for its peers to lose the member too.
const BROKEN_LINE_DETECTION_TIME: Duration = Duration::from_secs(25);

/// A lost connection causes a sync, which would also bring a revocation.
const SYNC_TIME: Duration = Duration::from_mins(1);

/// After a cut, a relayed connection may come first. It stays for a minute beside the direct one.
const RELAY_LIFETIME: Duration = Duration::from_mins(2);

const CUTS: usize = 3;

/// Enough for several replica sets.
const OBJECTS: u64 = 8;

pub(crate) const REVOKED_DURING_CUTS: Script = Script {
    lines: &[
        ("replication", "3"),
        ("hosts", "5"),
        ("zones", "2"),
        ("gateways", "0"),
        ("spare", "0"),
        ("nat", "no"),
    ],
    run: revoke_during_cuts,
};

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    (name == "revoke-during-cuts").then_some(revoke_during_cuts)
}

fn revoke_during_cuts(stress: &mut Stress) -> Result<(), String> {
    let has_primary_zone = stress.rng.one_in(2);
    if has_primary_zone {
        set_primary_zone(stress, "zone-1")?;
    }
    for number in 0..OBJECTS {
        let put = ClientRequest::Put(name_object(number), TestContent { number, len: 21 });
        stress.expect_status(0, &put, 200)?;
    }
    for cut in 0..CUTS {
        let mut minority = SMALL_ZONE.to_vec();
        if cut > 0 {
            minority = vec![stress.rng.pick(&HOSTS), stress.rng.pick(&HOSTS)];
            minority.dedup();
        }
        revoke_during_cut(stress, &minority)?;
        if has_primary_zone && minority == SMALL_ZONE {
            for host in SMALL_ZONE {
                stress.expect_status(host, &ClientRequest::Get(name_object(0)), 200)?;
            }
        }
        stress.cluster.net.heal(&mut stress.cluster.world);
        stress.wait_until("the cut does not heal", SCRIPT_TIMEOUT, SECOND, Stress::check_mesh)?;
        wait(stress, 30 * SECOND)?;
    }
    revoke_beyond_broken_line(stress)
}

/// Two hosts lose their line, and both reach all others.
fn revoke_beyond_broken_line(stress: &mut Stress) -> Result<(), String> {
    let one = stress.rng.pick(&HOSTS);
    let others: Vec<usize> = HOSTS.into_iter().filter(|host| *host != one).collect();
    let ends = [one, stress.rng.pick(&others)];
    let kept = create_reader(stress)?;
    let early = [create_reader(stress)?, create_reader(stress)?];
    let late = [create_reader(stress)?, create_reader(stress)?];
    let unused = create_reader(stress)?;
    wait(stress, RELAY_LIFETIME)?;
    // The present connections stay, but nobody can open a new one, as a relay would need.
    stress.cluster.net.do_names_fail = true;
    partition_hosts(stress, &ends[..1], &ends[1..]);
    for (keys, detection_time) in [(early, BROKEN_LINE_DETECTION_TIME), (late, Duration::ZERO)] {
        let detected = stress.cluster.world.now.after(detection_time);
        for (host, key) in ends.into_iter().zip(&keys) {
            delete_key(stress, host, key)?;
        }
        stress.run_until(detected.max(stress.cluster.world.now))?;
        for key in &keys {
            ends.into_iter().try_for_each(|host| check_refusal(stress, host, key))?;
        }
        wait(stress, SYNC_TIME)?;
    }
    HOSTS.into_iter().try_for_each(|host| check_access(stress, host, &kept))?;
    // No request fetches this deletion, so the other end must catch up when the line returns.
    delete_key(stress, ends[0], &unused)?;
    let view = stress.cluster.hosts[ends[0]].view().ok_or("the host is down")?;
    if view.is_up(stress.cluster.hosts[ends[1]].node) {
        return Err(format!("the hosts {ends:?} have found a relay"));
    }
    stress.cluster.net.do_names_fail = false;
    stress.cluster.net.heal(&mut stress.cluster.world);
    stress.wait_until("the line does not return", SCRIPT_TIMEOUT, SECOND, Stress::check_mesh)?;
    HOSTS.into_iter().try_for_each(|host| check_refusal(stress, host, &unused))
}

fn revoke_during_cut(stress: &mut Stress, minority: &[usize]) -> Result<(), String> {
    let majority: Vec<usize> = HOSTS.into_iter().filter(|host| !minority.contains(host)).collect();
    let missed = create_reader(stress)?;
    let keys = HOSTS.map(|_| create_reader(stress)).into_iter().collect::<Result<Vec<_>, _>>()?;
    // This host can learn of the first deletion only from its own side.
    stress.stop_host(minority[0], Crash::Kill);
    wait(stress, DETECTION_TIME)?;
    delete_key(stress, majority[0], &missed)?;
    partition_hosts(stress, minority, &majority);
    stress.boot(minority[0])?;
    let pause = stress.rng.pick(&[Duration::ZERO, DETECTION_TIME]);
    wait(stress, pause)?;
    let mut revoked = vec![missed];
    for (host, key) in majority.iter().chain(minority).zip(keys) {
        if delete_key(stress, *host, &key).is_ok() {
            revoked.push(key);
        }
    }
    wait(stress, DETECTION_TIME)?;
    for key in &revoked {
        HOSTS.into_iter().try_for_each(|host| check_refusal(stress, host, key))?;
    }
    Ok(())
}

fn name_object(number: u64) -> String {
    format!("private/{number}")
}

/// A new key that reads the bucket at every host.
fn create_reader(stress: &mut Stress) -> Result<KeyPair, String> {
    let created = stress.call_admin(0, Call::CreateKey, "", &json!({}))?;
    let read_text = |name: &str| created[name].as_str().map(str::to_owned).ok_or("no key");
    let key = KeyPair { id: read_text("accessKeyId")?, secret: read_text("secretAccessKey")? };
    let query = format!("globalAlias={BUCKET}");
    let bucket = stress.call_admin(0, Call::GetBucketInfo, &query, &Value::Null)?;
    let grant =
        json!({ "bucketId": bucket["id"], "accessKeyId": key.id, "permissions": { "read": true } });
    stress.call_admin(0, Call::AllowBucketKey, "", &grant)?;
    HOSTS.into_iter().try_for_each(|host| check_access(stress, host, &key))?;
    Ok(key)
}

fn check_access(stress: &mut Stress, host: usize, key: &KeyPair) -> Result<(), String> {
    match read_with_key(stress, host, key, 0)? {
        200 => Ok(()),
        status => Err(format!("host {host} answers a valid key with {status}")),
    }
}

fn delete_key(stress: &mut Stress, host: usize, key: &KeyPair) -> Result<(), String> {
    stress.call_admin(host, Call::DeleteKey, &format!("id={}", key.id), &Value::Null).map(drop)
}

fn check_refusal(stress: &mut Stress, host: usize, key: &KeyPair) -> Result<(), String> {
    for number in 0..OBJECTS {
        let status = read_with_key(stress, host, key, number)?;
        if !matches!(status, 403 | 503) {
            return Err(format!("host {host} answers the deleted key {} with {status}", key.id));
        }
    }
    Ok(())
}

fn read_with_key(
    stress: &mut Stress,
    host: usize,
    key: &KeyPair,
    number: u64,
) -> Result<u16, String> {
    let request = ClientRequest::Get(name_object(number));
    let now = stress.cluster.world.true_time();
    let sent = SigningClient::new(key, stress.rng.seed()).sign_request(number, &request, now);
    Ok(stress.exchange(host, sent, &request)?.head.status)
}
