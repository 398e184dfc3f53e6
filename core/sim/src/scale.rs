//! The cost of a large cluster: messages, bytes and memory per node, without faults.
//!
//! The nodes have equal capacities and the default configuration. They are in five zones, with a round trip of 100 ms
//! between any two. One bucket has all objects, in three copies.

use std::time::Duration;

use mews_core::{
    id::ClusterId,
    placement::layout::CAPACITY_MIN,
    store::{Snapshot, StoreError, Table},
    view::Config,
};

use crate::{
    client::{ClientRequest, Content, texts},
    database::Engine,
    host::{Happened, Host, Options, Received},
    net::{Traffic, Weather},
    stress::{SYNC, Stress},
    swarm::Plan,
};

const ZONES: usize = 5;

/// The size of each object, in bytes. With so few, the traffic is that of the protocol.
const OBJECT: usize = 16;

/// Requests in flight. With so many, background jobs cause a negligible part of the traffic meanwhile.
const CLIENTS: u64 = 1024;

/// The number of keys in a page of a listing.
const PAGE: u64 = 1000;

/// How long an idle cluster is observed: the interval of anti-entropy, so that each node runs it about once.
const IDLE: Duration = Duration::from_secs(600);

/// Messages between nodes, with their bytes. A request and its answer are two messages.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    pub messages: f64,
    pub bytes: f64,
}

impl Cost {
    fn per(traffic: Traffic, divisor: u64) -> Self {
        let divisor = divisor as f64;
        Self { messages: traffic.messages as f64 / divisor, bytes: traffic.bytes as f64 / divisor }
    }
}

/// The measurements of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Costs {
    /// Per request.
    pub put: Cost,
    pub get: Cost,
    /// Per page of 1,000 keys.
    pub list: Cost,
    /// Per node and second, without clients.
    pub idle: Cost,
    /// Per node, from a layout with one more node until the old layout has retired.
    pub join: Cost,
    pub join_took: Duration,
    /// The objects on the node with most, relative to the average.
    pub imbalance: f64,
}

/// Fills a cluster, and measures it. Calls `founded` once the cluster works and is still empty.
///
/// # Errors
/// The request that has failed or was answered wrongly, or the step that did not end.
pub fn run(nodes: usize, objects: u64, founded: impl FnOnce()) -> Result<Costs, String> {
    let mut stress = Stress::new(1, plan(nodes));
    stress.found_empty(|_| CAPACITY_MIN)?;
    // Waits for the access key to reach all nodes: they look up only a few unknown keys.
    stress.pass(stress.cluster.world.now.after(Duration::from_secs(5)))?;
    founded();
    let put = |number| ClientRequest::Put(key(number), content(number));
    let put = serve(&mut stress, objects, put, |_, _| true)?;
    let imbalance = imbalance(&stress.cluster.hosts[..nodes], objects)?;

    let before = stress.cluster.net.traffic();
    stress.pass(stress.cluster.world.now.after(IDLE))?;
    let idle = Cost::per(stress.cluster.net.traffic() - before, nodes as u64 * IDLE.as_secs());

    let (get, list) = read(&mut stress, objects)?;

    let (before, began) = (stress.cluster.net.traffic(), stress.cluster.world.now);
    join(&mut stress)?;
    let join = Cost::per(stress.cluster.net.traffic() - before, nodes as u64);
    let join_took = stress.cluster.world.now.since(began);
    // The objects must have survived their move.
    read(&mut stress, objects)?;
    Ok(Costs { put, get, list, idle, join, join_took, imbalance })
}

fn plan(nodes: usize) -> Plan {
    let (config, engine) = (Config::default(), Engine::Map);
    Plan {
        options: Options { config, engine, alone: false, ..Options::default() },
        zones: (0..nodes).map(|host| host % ZONES).collect(),
        spare: 1,
        gateways: 0,
        replication: 3,
        // Each message takes up to a quarter longer.
        weather: Weather { far: 45_000, near: 200, late_every: 0, ..Weather::default() },
        disasters: Vec::new(),
        ..Plan::of(1, 0)
    }
}

fn key(number: u64) -> String {
    format!("objects/{number:010}")
}

fn content(number: u64) -> Content {
    Content { number, len: OBJECT }
}

/// Reads and verifies some objects and some pages of the listing. Returns the cost of each.
fn read(stress: &mut Stress, objects: u64) -> Result<(Cost, Cost), String> {
    let (gets, pages) = (objects.min(10_000), (objects / PAGE).clamp(1, 100));
    let nth = |number| number * (objects / gets);
    let get = |number| ClientRequest::Get(key(nth(number)));
    let get = serve(stress, gets, get, |number, got| got.body == content(nth(number)).bytes())?;
    let after = |number| number * (objects / pages);
    let page = |number| ClientRequest::Page(key(after(number)), PAGE as usize, String::new());
    let list = serve(stress, pages, page, |number, page| {
        let keys = (after(number) + 1..objects).take(PAGE as usize).map(key);
        keys.eq(texts(&String::from_utf8_lossy(&page.body), "Key"))
    })?;
    Ok((get, list))
}

/// Sends `count` requests, each to a random node. Returns the traffic of tasks per request.
fn serve(
    stress: &mut Stress,
    count: u64,
    request: impl Fn(u64) -> ClientRequest,
    is_right: impl Fn(u64, &Received) -> bool,
) -> Result<Cost, String> {
    let before = stress.cluster.net.tasks;
    let (mut first, mut sent, mut answered) = (None, 0, 0);
    while answered < count {
        while sent < count.min(answered + CLIENTS) {
            let host = stress.rng.pick(&stress.members);
            first.get_or_insert(stress.send(host, &request(sent)));
            sent += 1;
        }
        for happened in stress.cluster.step().ok_or("nothing happens any more")? {
            let Happened::Answered(id, received) = happened else { continue };
            stress.routes.remove(&id);
            let number = id - first.unwrap_or_default();
            let status = received.as_ref().map_or(0, |received| received.head.status);
            if status != 200 || !received.is_some_and(|received| is_right(number, &received)) {
                return Err(format!("wrong answer to {:?}, with {status}", request(number)));
            }
            answered += 1;
        }
    }
    // The last replicas answer after the client has its answer.
    stress.pass(stress.cluster.world.now.after(Duration::from_secs(1)))?;
    Ok(Cost::per(stress.cluster.net.tasks - before, count))
}

fn imbalance(hosts: &[Host], objects: u64) -> Result<f64, String> {
    let count = |rows: &dyn Snapshot| -> Result<u64, StoreError> { rows.count(Table::Object) };
    let counts: Vec<u64> = hosts.iter().filter_map(|host| host.peek(count)).collect();
    let (copies, most) = (counts.iter().sum::<u64>(), counts.iter().max().unwrap_or(&0));
    if copies != 3 * objects {
        return Err(format!("{objects} objects have {copies} copies"));
    }
    Ok((most * hosts.len() as u64) as f64 / copies as f64)
}

/// Gives the spare host a role, and waits until the old layout has retired on all hosts.
fn join(stress: &mut Stress) -> Result<(), String> {
    let host = stress.members.len();
    let (node, role) = (stress.cluster.hosts[host].node, stress.role_of(host, Some(CAPACITY_MIN)));
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |history| {
        history.stage(node, Some(role), now).map_err(|error| error.to_string())?;
        let draft = history.draft().map_err(|error| error.to_string())?;
        history.apply(draft, ClusterId([7; 16]), now).map(drop).map_err(|error| error.to_string())
    })?;
    stress.members.push(host);
    stress.until_in_force(2, 4 * SYNC, Duration::from_secs(1))
}
