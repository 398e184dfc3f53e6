//! The cost of a large cluster: messages, bytes and memory per node, without faults.
//!
//! The nodes have equal capacities and the default configuration. They are in five zones, with a
//! round trip of 100 ms between any two. One bucket has all objects, in three copies.

use std::time::Duration;

use mews_core::{
    id::ClusterId,
    placement::layout::CAPACITY_MIN,
    store::{Snapshot, StoreError, Table},
    view::Config,
};

use crate::{
    client::{ClientRequest, TestContent, xml_texts},
    database::Engine,
    host::{ClientEvent, Host, HostOptions, HttpResponse},
    net::{NetConditions, Traffic},
    stress::{SYNC_TIME, Stress},
    swarm::RunPlan,
};

const ZONES: usize = 5;

/// The size of each object, in bytes. With so few, the traffic is that of the protocol.
const OBJECT_SIZE: usize = 16;

/// Requests in flight. With so many, background jobs cause a negligible part of the traffic
/// meanwhile.
const CLIENTS: u64 = 1024;

/// The number of keys in a page of a listing.
const PAGE_KEYS: u64 = 1000;

/// How long an idle cluster is observed: the interval of anti-entropy, so that each node runs it
/// about once.
const IDLE_PERIOD: Duration = Duration::from_mins(10);

/// Messages between nodes, with their bytes. A request and its answer are two messages.
#[derive(Clone, Copy, Debug)]
pub struct TrafficCost {
    pub messages: f64,
    pub bytes: f64,
}

impl TrafficCost {
    fn per(traffic: Traffic, divisor: u64) -> Self {
        let divisor = divisor as f64;
        Self { messages: traffic.messages as f64 / divisor, bytes: traffic.bytes as f64 / divisor }
    }
}

/// The measurements of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterCosts {
    /// Per request.
    pub put: TrafficCost,
    pub get: TrafficCost,
    /// Per page of 1,000 keys.
    pub list: TrafficCost,
    /// Per node and second, without clients.
    pub idle: TrafficCost,
    /// Per node, from a layout with one more node until the old layout has retired.
    pub join: TrafficCost,
    pub join_took: Duration,
    /// The objects on the node with most, relative to the average.
    pub imbalance: f64,
}

/// Fills a cluster, and measures it. Calls `on_ready` once the cluster works and is still empty.
///
/// # Errors
/// The request that has failed or was answered wrongly, or the step that did not end.
pub fn run(nodes: usize, objects: u64, on_ready: impl FnOnce()) -> Result<ClusterCosts, String> {
    let mut stress = Stress::new(1, build_plan(nodes));
    stress.create_empty_cluster(|_| CAPACITY_MIN)?;
    // Waits for the access key to reach all nodes: they look up only a few unknown keys.
    stress.run_until(stress.cluster.world.now.after(Duration::from_secs(5)))?;
    on_ready();
    let put = |number| ClientRequest::Put(object_key(number), object_content(number));
    let put = measure_requests(&mut stress, objects, put, |_, _| true)?;
    let imbalance = measure_imbalance(&stress.cluster.hosts[..nodes], objects)?;

    let before = stress.cluster.net.traffic();
    stress.run_until(stress.cluster.world.now.after(IDLE_PERIOD))?;
    let idle = TrafficCost::per(
        stress.cluster.net.traffic() - before,
        nodes as u64 * IDLE_PERIOD.as_secs(),
    );

    let (get, list) = measure_reads(&mut stress, objects)?;

    let before = stress.cluster.net.traffic();
    let began = stress.cluster.world.now;
    add_spare_host(&mut stress)?;
    let join = TrafficCost::per(stress.cluster.net.traffic() - before, nodes as u64);
    let join_took = stress.cluster.world.now.since(began);
    // The objects must have survived their move.
    measure_reads(&mut stress, objects)?;
    Ok(ClusterCosts { put, get, list, idle, join, join_took, imbalance })
}

fn build_plan(nodes: usize) -> RunPlan {
    let config = Config::default();
    let engine = Engine::Map;
    RunPlan {
        options: HostOptions { config, engine, is_single_node: false, ..HostOptions::default() },
        zones: (0..nodes).map(|host| host % ZONES).collect(),
        spare_hosts: 1,
        gateways: 0,
        replication: 3,
        // Each message takes up to a quarter longer.
        network: NetConditions {
            far_us: 45_000,
            near_us: 200,
            late_every: 0,
            ..NetConditions::default()
        },
        disasters: Vec::new(),
        ..RunPlan::from_seed(1, 0)
    }
}

fn object_key(number: u64) -> String {
    format!("objects/{number:010}")
}

fn object_content(number: u64) -> TestContent {
    TestContent { number, len: OBJECT_SIZE }
}

/// Reads and verifies some objects and some pages of the listing. Returns the cost of each.
fn measure_reads(stress: &mut Stress, objects: u64) -> Result<(TrafficCost, TrafficCost), String> {
    let gets = objects.min(10_000);
    let pages = (objects / PAGE_KEYS).clamp(1, 100);
    let nth = |number| number * (objects / gets);
    let get = |number| ClientRequest::Get(object_key(nth(number)));
    let get = measure_requests(stress, gets, get, |number, got| {
        got.body == object_content(nth(number)).bytes()
    })?;
    let after = |number| number * (objects / pages);
    let page = |number| {
        ClientRequest::ListPage(object_key(after(number)), PAGE_KEYS as usize, String::new())
    };
    let list = measure_requests(stress, pages, page, |number, page| {
        let keys = (after(number) + 1..objects).take(PAGE_KEYS as usize).map(object_key);
        keys.eq(xml_texts(&String::from_utf8_lossy(&page.body), "Key"))
    })?;
    Ok((get, list))
}

/// Sends `count` requests, each to a random node. Returns the traffic of tasks per request.
fn measure_requests(
    stress: &mut Stress,
    count: u64,
    request: impl Fn(u64) -> ClientRequest,
    is_right: impl Fn(u64, &HttpResponse) -> bool,
) -> Result<TrafficCost, String> {
    let before = stress.cluster.net.task_traffic;
    let mut first = None;
    let mut sent = 0;
    let mut answered = 0;
    while answered < count {
        while sent < count.min(answered + CLIENTS) {
            let host = stress.rng.pick(&stress.members);
            first.get_or_insert(stress.send(host, &request(sent)));
            sent += 1;
        }
        for happened in stress.cluster.step().ok_or("nothing happens any more")? {
            let ClientEvent::Response(id, response) = happened else { continue };
            stress.request_hosts.remove(&id);
            let number = id - first.unwrap_or_default();
            let status = response.as_ref().map_or(0, |response| response.head.status);
            if status != 200 || !response.is_some_and(|response| is_right(number, &response)) {
                return Err(format!("wrong answer to {:?}, with {status}", request(number)));
            }
            answered += 1;
        }
    }
    // The last replicas answer after the client has its answer.
    stress.run_until(stress.cluster.world.now.after(Duration::from_secs(1)))?;
    Ok(TrafficCost::per(stress.cluster.net.task_traffic - before, count))
}

fn measure_imbalance(hosts: &[Host], objects: u64) -> Result<f64, String> {
    let count = |rows: &dyn Snapshot| -> Result<u64, StoreError> { rows.count(Table::Object) };
    let counts: Vec<u64> = hosts.iter().filter_map(|host| host.peek(count)).collect();
    let copies = counts.iter().sum::<u64>();
    let most = counts.iter().max().unwrap_or(&0);
    if copies != 3 * objects {
        return Err(format!("{objects} objects have {copies} copies"));
    }
    Ok((most * hosts.len() as u64) as f64 / copies as f64)
}

/// Gives the spare host a role, and waits until the old layout has retired on all hosts.
fn add_spare_host(stress: &mut Stress) -> Result<(), String> {
    let host = stress.members.len();
    let node = stress.cluster.hosts[host].node;
    let role = stress.build_role(host, Some(CAPACITY_MIN));
    let now = stress.cluster.world.true_time();
    stress.cluster.change_layout(0, |lineage| {
        lineage.stage_role(node, Some(role), now).map_err(|error| error.to_string())?;
        let draft = lineage.draft().map_err(|error| error.to_string())?;
        lineage.apply(draft, ClusterId([7; 16]), now).map(drop).map_err(|error| error.to_string())
    })?;
    stress.members.push(host);
    stress.wait_for_layout(2, 4 * SYNC_TIME, Duration::from_secs(1))
}
