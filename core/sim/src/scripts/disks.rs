//! Data disks that hang, fill, die, vanish and rot, one at a time.
//!
//! Every request must succeed within seconds at every node, and every node must blame that disk
//! alone.

use std::time::Duration;

use mews_core::{
    block::disk::Disk,
    problem::{Severity, Subject},
};

use super::{SECOND, ScriptFn, content_of_blocks, sites::wait};
use crate::{
    client::{ClientRequest, TestContent},
    disk::DirFault,
    stress::{MONTH, Stress, holds::DAY},
};

const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

const FAULTS: [(DirFault, &str); 4] = [
    (DirFault::Hung, "disk-hung"),
    (DirFault::Full, "disk-full"),
    (DirFault::Dead, "disk-unwritable"),
    (DirFault::Vanished, "disk-missing"),
];

pub(crate) fn find_script(name: &str) -> Option<ScriptFn> {
    Some(match name {
        "break-each-disk" => break_each_disk,
        "fill-a-hidden-quota" => super::hidden_quota::fill_hidden_quota,
        "misdate-an-orphan" => misdate_orphan,
        _ => return None,
    })
}

/// A clock that is a month ahead dates an orphaned file to the day on which the run looks for
/// leftovers.
fn misdate_orphan(stress: &mut Stress) -> Result<(), String> {
    wait(stress, 10 * SECOND)?;
    let host = &stress.cluster.hosts[0];
    let (mut block, path) = host.list_block_files(None).pop().ok_or("there is no block")?;
    let name = block.to_string();
    // The first bytes of a hash choose the folder.
    block.0[31] ^= 1;
    let orphan = path.replace(&name, &block.to_string());
    let disk = host.disk();
    disk.mem.set_clock(stress.cluster.world.true_time().after(MONTH + DAY / 2).0);
    disk.mem.create(&orphan, b"orphan").map_err(|error| error.to_string())?;
    let (folder, _) = path.rsplit_once('/').ok_or("a block has no folder")?;
    disk.mem.sync(&[orphan]).map_err(|error| error.to_string())?;
    disk.mem.sync_dirs(&[folder.to_owned()]).map_err(|error| error.to_string())?;
    stress.check_after_downtime()
}

fn break_each_disk(stress: &mut Stress) -> Result<(), String> {
    let mut objects = Vec::new();
    use_every_node(stress, &mut objects)?;
    let host = stress.rng.pick(&[0, 1, 2]);
    let disk = stress.cluster.hosts[host].disk();
    let dirs = stress.cluster.hosts[host].list_data_dirs();
    let dir = &dirs[stress.rng.pick(&[0, dirs.len() - 1])].path;
    let first = stress.rng.pick(&[0, 1, 2, 3]);
    wait(stress, 10 * SECOND)?;
    for file in
        disk.mem.list_files().iter().filter(|file| file.starts_with(&format!("{dir}/blocks/")))
    {
        disk.mem.damage_file(file, |bytes| bytes[0] ^= 1);
    }
    use_every_node(stress, &mut objects)?;
    wait(stress, 120 * SECOND)?;
    check_views(stress, (host, dir), None)?;
    for (fault, code) in FAULTS.into_iter().cycle().skip(first).take(FAULTS.len()) {
        let with_fault = |error| format!("{dir} of host {host} is {fault:?}: {error}");
        disk.set_dir_fault(dir, Some(fault));
        for _ in 0..2 {
            use_every_node(stress, &mut objects).map_err(with_fault)?;
            wait(stress, 45 * SECOND)?;
            check_views(stress, (host, dir), Some(code)).map_err(with_fault)?;
        }
        disk.set_dir_fault(dir, None);
        wait(stress, 180 * SECOND)?;
        check_views(stress, (host, dir), None).map_err(with_fault)?;
    }
    for key in objects.into_iter().map(|(key, _)| key).chain(["copy".to_owned()]) {
        stress.expect_status(0, &ClientRequest::Delete(key), 204)?;
    }
    Ok(())
}

/// Each node reads all objects, copies one and adds one.
fn use_every_node(
    stress: &mut Stress,
    objects: &mut Vec<(String, TestContent)>,
) -> Result<(), String> {
    for host in 0..stress.cluster.hosts.len() {
        let number = objects.len() as u64;
        let content = TestContent { number: 2 * (1_000 + number), ..content_of_blocks(stress, 6) };
        let mut send = |request: ClientRequest| {
            let began = stress.cluster.world.now;
            let response = stress.expect_status(host, &request, 200)?;
            let took = stress.cluster.world.now.since(began);
            if took > REQUEST_TIME_MAX {
                return Err(format!("{request:?} to host {host} took {took:?}"));
            }
            Ok(response.body)
        };
        let key = format!("disks/{number}");
        send(ClientRequest::Put(key.clone(), content))?;
        objects.push((key, content));
        send(ClientRequest::Copy(objects[0].0.clone(), "copy".to_owned()))?;
        for (key, content) in &*objects {
            if send(ClientRequest::Get(key.clone()))? != content.bytes() {
                return Err(format!("host {host} serves wrong bytes for {key}"));
            }
        }
    }
    Ok(())
}

/// All nodes show this fault of the directory, and its errors on record. None claims that data is
/// unavailable.
fn check_views(
    stress: &Stress,
    (host, dir): (usize, &str),
    code: Option<&str>,
) -> Result<(), String> {
    let node = Some(stress.cluster.hosts[host].node);
    let subject = Subject::Disk(dir.to_owned());
    for viewer in &stress.cluster.hosts {
        let problems =
            viewer.status(&stress.cluster.world).ok_or("a host is down")?.list_problems();
        let of_disks: Vec<_> =
            problems.iter().filter(|it| matches!(it.subject, Subject::Disk(_))).collect();
        let faults = of_disks.iter().filter(|it| it.severity > Severity::Warning);
        if of_disks.is_empty()
            || of_disks.iter().any(|it| it.node != node || it.subject != subject)
            || !faults.map(|it| it.code.as_str()).eq(code)
            || problems
                .iter()
                .any(|it| it.severity == Severity::Critical || it.code == "failed-blocks")
        {
            return Err(format!(
                "host {} should show {code:?}, but shows {problems:?}",
                viewer.number
            ));
        }
    }
    Ok(())
}
