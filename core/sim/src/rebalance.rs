//! A layout change in a full cluster: it must move as much data over the network as the plan had
//! announced, and no more. Blocks of a few bytes stand for blocks of a MiB, because the comparison
//! counts blocks.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    block::encoding,
    id::{ClusterId, Position},
    placement::{explain::LayoutPlan, layout::CAPACITY_MIN},
};

use crate::{
    client::{ClientRequest, TestContent},
    stress::Stress,
};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// The default number of partitions of a layout.
const PARTITIONS: usize = 256;

/// The number of blocks in an object. Fewer than fit into a page of its list.
const BLOCKS_PER_OBJECT: usize = 128;

/// Fills the cluster evenly, lets the first spare host join, and counts the moved blocks.
pub(crate) fn run(stress: &mut Stress) -> Result<(), String> {
    stress.create_cluster()?;
    let objects = fill_partitions(stress)?;
    let stored = objects.values().flatten().map(|block| block.len as u64).sum();
    stress.converge()?;
    stress.cluster.net.block_bytes.clear();

    let plan = add_spare_host(stress)?;
    stress.wait_for_layout(plan.version, HOUR, MINUTE)?;
    stress.converge()?;
    let moved = std::mem::take(&mut stress.cluster.net.block_bytes);
    check_moved_bytes(stress, &plan, stored, &moved)?;
    for (key, blocks) in objects {
        let response = stress.call(stress.members[0], &ClientRequest::Get(key.clone()))?;
        if response.body != blocks.iter().flat_map(|block| block.bytes()).collect::<Vec<u8>>() {
            return Err(format!("{key} is not what it was: {} bytes", response.body.len()));
        }
    }
    Ok(())
}

/// Writes the planned number of blocks into each partition. Returns the objects that contain them.
fn fill_partitions(stress: &mut Stress) -> Result<BTreeMap<String, Vec<TestContent>>, String> {
    let per_partition = stress.plan.fill_blocks;
    let len = stress.plan.options.config.block_size as usize;
    let mut room = vec![per_partition; PARTITIONS];
    let even = (1..).map(|number| TestContent { number: 2 * number, len }).filter(|block| {
        let hash = encoding::encode_block(block.bytes().into(), None).hash();
        let room = &mut room[(usize::from(Position::of_block(hash).0) * PARTITIONS) >> 16];
        let fits = *room > 0;
        *room -= usize::from(fits);
        fits
    });
    let blocks: Vec<TestContent> = even.take(per_partition * PARTITIONS).collect();
    let mut objects = BTreeMap::new();
    for (number, blocks) in blocks.chunks(BLOCKS_PER_OBJECT).enumerate() {
        let key = format!("fill/{number}");
        let response =
            stress.call(0, &ClientRequest::PutConcatenated(key.clone(), blocks.to_vec()))?;
        if response.head.status != 200 {
            return Err(format!("{key} was answered {}", response.head.status));
        }
        objects.insert(key, blocks.to_vec());
    }
    Ok(objects)
}

/// Gives the first spare host a role, and the same capacity to all. Returns the plan.
fn add_spare_host(stress: &mut Stress) -> Result<LayoutPlan, String> {
    let joins = stress.members.len();
    stress.cluster.hosts.get(joins).ok_or("there is no spare host")?;
    stress.members.push(joins);
    let role = |host: usize| stress.build_role(host, Some(2 * CAPACITY_MIN));
    let roles = stress.members.iter().map(|host| (stress.cluster.hosts[*host].node, role(*host)));
    let roles: Vec<_> = roles.collect();
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        for (node, role) in roles {
            lineage.stage_role(node, Some(role), now).map_err(|error| error.to_string())?;
        }
        let draft = lineage.draft().map_err(|error| error.to_string())?;
        let planned = draft.plan.clone();
        lineage.apply(draft, ClusterId([7; 16]), now).map_err(|error| error.to_string())?;
        Ok(planned)
    })
}

/// Compares the moved data with the plan. A job that is aborted for the next step of the change
/// requests its few blocks in flight again.
fn check_moved_bytes(
    stress: &Stress,
    plan: &LayoutPlan,
    stored: u64,
    moved: &BTreeMap<(usize, usize), u64>,
) -> Result<(), String> {
    if plan.copies_moved() == 0 {
        return Err("the plan moves nothing".to_owned());
    }
    // Includes nodes without a role.
    for host in &stress.cluster.hosts {
        let planned = plan.nodes.iter().find(|part| part.node == host.node);
        let planned = planned.map_or(0, |part| stored / plan.partitions * part.gained);
        let taken = moved.iter().filter(|((_, to), _)| *to == host.number);
        let taken: u64 = taken.map(|(_, bytes)| bytes).sum();
        if taken > planned + planned / 100 {
            return Err(format!(
                "host {} was sent {taken} bytes of blocks, and the plan said {planned}",
                host.number
            ));
        }
    }
    let moved = moved.values().sum::<u64>();
    let planned = plan.bytes_moved(stored);
    if moved < planned || moved > planned + planned / 100 {
        return Err(format!("{moved} bytes of blocks were sent, and the plan said {planned}"));
    }
    Ok(())
}
