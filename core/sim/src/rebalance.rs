//! A layout change in a full cluster: it must move as much data over the network as the plan had announced, and no
//! more. Blocks of a few bytes stand for blocks of a MiB, because the comparison counts blocks.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    block::encoding,
    id::{ClusterId, Position},
    placement::{explain::Plan, layout::CAPACITY_MIN},
};

use crate::{
    client::{ClientRequest, Content},
    stress::Stress,
};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The default number of partitions of a layout.
const PARTITIONS: usize = 256;

/// The number of blocks in an object. Fewer than fit into a page of its list.
const OBJECT: usize = 128;

/// Fills the cluster evenly, lets the first spare host join, and counts the moved blocks.
pub(crate) fn run(stress: &mut Stress) -> Result<(), String> {
    stress.found()?;
    let objects = fill(stress)?;
    let stored = objects.values().flatten().map(|block| block.len as u64).sum();
    stress.converge()?;
    stress.cluster.net.blocks.clear();

    let plan = apply(stress)?;
    stress.until_in_force(plan.version, HOUR, MINUTE)?;
    stress.converge()?;
    let moved = std::mem::take(&mut stress.cluster.net.blocks);
    compare(stress, &plan, stored, &moved)?;
    for (key, blocks) in objects {
        let received = stress.call(stress.members[0], &ClientRequest::Get(key.clone()))?;
        if received.body != blocks.iter().flat_map(|block| block.bytes()).collect::<Vec<u8>>() {
            return Err(format!("{key} is not what it was: {} bytes", received.body.len()));
        }
    }
    Ok(())
}

/// Writes the planned number of blocks into each partition. Returns the objects that contain them.
fn fill(stress: &mut Stress) -> Result<BTreeMap<String, Vec<Content>>, String> {
    let per_partition = stress.plan.fill;
    let len = stress.plan.options.config.block_size as usize;
    let mut room = vec![per_partition; PARTITIONS];
    let even = (1..).map(|number| Content { number: 2 * number, len }).filter(|block| {
        let hash = encoding::encode_block(block.bytes().into(), None).hash();
        let room = &mut room[(usize::from(Position::of_block(hash).0) * PARTITIONS) >> 16];
        let fits = *room > 0;
        *room -= usize::from(fits);
        fits
    });
    let blocks: Vec<Content> = even.take(per_partition * PARTITIONS).collect();
    let mut objects = BTreeMap::new();
    for (number, blocks) in blocks.chunks(OBJECT).enumerate() {
        let key = format!("fill/{number}");
        let received = stress.call(0, &ClientRequest::Join(key.clone(), blocks.to_vec()))?;
        if received.head.status != 200 {
            return Err(format!("{key} was answered {}", received.head.status));
        }
        objects.insert(key, blocks.to_vec());
    }
    Ok(objects)
}

/// Gives the first spare host a role, and the same capacity to all. Returns the plan.
fn apply(stress: &mut Stress) -> Result<Plan, String> {
    let joins = stress.members.len();
    stress.cluster.hosts.get(joins).ok_or("there is no spare host")?;
    stress.members.push(joins);
    let role = |host: usize| stress.role_of(host, Some(2 * CAPACITY_MIN));
    let roles = stress.members.iter().map(|host| (stress.cluster.hosts[*host].node, role(*host)));
    let roles: Vec<_> = roles.collect();
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |history| {
        for (node, role) in roles {
            history.stage(node, Some(role), now).map_err(|error| error.to_string())?;
        }
        let draft = history.draft().map_err(|error| error.to_string())?;
        let said = draft.plan.clone();
        history.apply(draft, ClusterId([7; 16]), now).map_err(|error| error.to_string())?;
        Ok(said)
    })
}

/// Compares the moved data with the plan. A job that is aborted for the next step of the change requests its few blocks
/// in flight again.
fn compare(
    stress: &Stress,
    plan: &Plan,
    stored: u64,
    moved: &BTreeMap<(usize, usize), u64>,
) -> Result<(), String> {
    if plan.moved() == 0 {
        return Err("the plan moves nothing".to_owned());
    }
    // Includes nodes without a role.
    for host in &stress.cluster.hosts {
        let said = plan.nodes.iter().find(|part| part.node == host.node);
        let said = said.map_or(0, |part| stored / plan.partitions * part.gained);
        let taken = moved.iter().filter(|((_, to), _)| *to == host.number);
        let taken: u64 = taken.map(|(_, bytes)| bytes).sum();
        if taken > said + said / 100 {
            return Err(format!(
                "host {} was sent {taken} bytes of blocks, and the plan said {said}",
                host.number
            ));
        }
    }
    let (moved, said) = (moved.values().sum::<u64>(), plan.bytes_moved(stored));
    if moved < said || moved > said + said / 100 {
        return Err(format!("{moved} bytes of blocks were sent, and the plan said {said}"));
    }
    Ok(())
}
