//! Plays the table on one cluster.

use std::{collections::BTreeMap, fmt, time::Duration};

use mews_core::{
    acme::Authority,
    placement::layout::CAPACITY_MIN,
    s3::request::parse_unchecked,
    view::{Config, EncryptionKey},
};
use serde_json::Value;

use super::{
    request::{self, BLOCK_SIZE, Variables},
    table::{Limit, Row, Step, StepKind, Table},
};
use crate::{
    database::Engine,
    host::{ADMIN_TOKEN, Crash, HostOptions, HttpResponse},
    net::NetConditions,
    sim::access_key,
    stress::Stress,
    swarm::RunPlan,
};

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(50);

/// The console asks for a further page of a list after one with this many entries.
const CONSOLE_PAGE_MIN: usize = 100;

#[derive(Clone, Copy)]
pub(super) enum Moment {
    Start,
    Return,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "from the start",
            Self::Return => "after a return",
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub nodes: usize,
    pub size: usize,
    pub moment: Moment,
}

/// Returns the round trips of each row by its name. Steps that fail are added to `violations`
/// instead.
pub(super) fn play_table(
    table: &Table,
    setting: Setting,
    violations: &mut Vec<String>,
) -> Result<BTreeMap<String, u32>, String> {
    let Setting { nodes, size, moment } = setting;
    let parts = match moment {
        Moment::Start => vec![&table.small, &table.fill, &table.rest],
        Moment::Return => vec![&table.fill, &table.absence, &table.small, &table.rest],
    };
    let mut player = Player::start_cluster(setting)?;
    for step in parts.into_iter().flatten().flatten() {
        if let Err(error) = player.play_step(step) {
            let name = step.row().map_or(&step.text, |row| &row.name);
            violations.push(format!("{name}: on {nodes} nodes at size {size} {moment}: {error}"));
        }
    }
    violations.append(&mut player.stress.clients.errors);
    Ok(player.trips)
}

/// A cluster that supports all requests of the table.
pub(crate) fn build_plan(nodes: usize) -> RunPlan {
    let authority = Authority {
        directory: "https://acme.example/directory".to_owned(),
        email: None,
        external_account: None,
        domains: vec!["s3.example".to_owned()],
    };
    let config = Config {
        block_size: BLOCK_SIZE,
        inline_max: 64,
        part_min: 1,
        compression: None,
        encryption_keys: vec![EncryptionKey::new([1; 32])],
        webhooks: vec!["sim".to_owned()],
        acme: Some(authority),
        ..Config::default()
    };
    let one_way = ROUND_TRIP.subsec_micros() / 2;
    RunPlan {
        options: HostOptions {
            config,
            engine: Engine::Map,
            data_dirs: Some(1),
            is_single_node: false,
            ..HostOptions::default()
        },
        zones: (0..nodes).map(|host| host % 3).collect(),
        spare_hosts: 1,
        gateways: 0,
        replication: 3,
        network: NetConditions {
            far_us: one_way.into(),
            late_every: 0,
            ..NetConditions::default()
        },
        disasters: Vec::new(),
        ..RunPlan::from_seed(1, 0)
    }
}

struct Player {
    stress: Stress,
    setting: Setting,
    variables: Variables,
    trips: BTreeMap<String, u32>,
}

impl Player {
    fn start_cluster(setting: Setting) -> Result<Self, String> {
        // Each message takes as long as one between zones, so no two hosts share a zone. Otherwise,
        // the local call to a held neighbour would count as a round trip between homes.
        let plan = RunPlan { zones: (0..setting.nodes).collect(), ..build_plan(setting.nodes) };
        let mut stress = Stress::new(1, plan);
        stress.cluster.world.has_exact_timing = true;
        stress.create_empty_cluster(|_| CAPACITY_MIN)?;
        let ids: Vec<String> = stress.cluster.hosts.iter().map(|it| it.node.to_string()).collect();
        let mut variables = Variables::new(setting.size);
        variables.set("token", vec![ADMIN_TOKEN.to_owned()]);
        variables.set("nodetoken", vec![ADMIN_TOKEN.to_owned()]);
        variables.set("key", vec![access_key().id]);
        variables.set("node0", vec![ids[0].clone()]);
        variables.set("short0", vec![format!("{:.16}", ids[0])]);
        variables.set("node1", vec![ids[1].clone()]);
        variables.set("others", vec![Value::from(&ids[1..setting.nodes]).to_string()]);
        variables.set("spare", vec![ids[setting.nodes].clone()]);
        Ok(Self { stress, setting, variables, trips: BTreeMap::new() })
    }

    fn play_step(&mut self, step: &Step) -> Result<(), String> {
        if let Some(view) = self.stress.cluster.hosts[step.host].view() {
            self.variables.set("layout", vec![view.ring.version().to_string()]);
            self.variables.set("nextlayout", vec![(view.ring.version() + 1).to_string()]);
        }
        let mut responses = Vec::new();
        match &step.kind {
            StepKind::Event => self.cause_event(&step.text)?,
            StepKind::Prepare => responses.push(self.send(step, &step.text, step.host, 0)?.0),
            StepKind::PrepareEach => {
                for turn in 0..self.setting.size {
                    responses.push(self.send(step, &step.text, step.host, turn)?.0);
                }
            }
            StepKind::Measure(row) => {
                let trips = self.measure_row(step, row, &mut responses)?;
                self.trips.insert(row.name.clone(), trips);
            }
        }
        for (name, selector) in &step.kept {
            let values = responses.iter().flat_map(|it| request::select_values(it, selector));
            self.variables.set(name, values.collect());
        }
        Ok(())
    }

    fn measure_row(
        &mut self,
        step: &Step,
        row: &Row,
        responses: &mut Vec<HttpResponse>,
    ) -> Result<u32, String> {
        if row.name.starts_with("Console ") {
            return self.measure_page(step);
        }
        let is_small = matches!(row.limit, Limit::OneTrip);
        let mut most = 0;
        for host in if is_small { 0..self.setting.nodes } else { step.host..step.host + 1 } {
            let (response, trips) = self.send(step, &step.text, host, 0)?;
            responses.push(response);
            most = most.max(trips);
        }
        Ok(most)
    }

    /// A page waits for its stages in turn, and in each for its slowest request.
    fn measure_page(&mut self, step: &Step) -> Result<u32, String> {
        let mut sum = 0;
        for stage in step.text.split(" ; ") {
            let mut most = 0;
            for text in stage.split(" & ") {
                most = most.max(match text.strip_prefix("all ") {
                    Some(call) => self.measure_list(step, call)?,
                    None => self.send(step, text, step.host, 0)?.1,
                });
            }
            sum += most;
        }
        Ok(sum)
    }

    /// Reads all pages of a list, as the console's `getAll` does.
    fn measure_list(&mut self, step: &Step, call: &str) -> Result<u32, String> {
        let mut sum = 0;
        let mut offset = 0;
        loop {
            let (page, trips) =
                self.send(step, &format!("{call}?offset={offset}"), step.host, 0)?;
            let page: Vec<Value> =
                serde_json::from_slice(&page.body).map_err(|error| error.to_string())?;
            sum += trips;
            offset += page.len();
            if page.len() < CONSOLE_PAGE_MIN {
                return Ok(sum);
            }
        }
    }

    /// Returns the checked response, and its round trips.
    fn send(
        &mut self,
        step: &Step,
        text: &str,
        host: usize,
        turn: usize,
    ) -> Result<(HttpResponse, u32), String> {
        let name = step.row().map_or("", Row::subject);
        let now = self.stress.cluster.world.true_time();
        let sent = self.variables.build_request(text, &step.headers, turn, now)?;
        if let Some(operation) = name.strip_prefix("S3 ") {
            let parsed = parse_unchecked(sent.head.clone(), &self.stress.plan.options.config);
            let actual = parsed.map_err(|error| error.to_string())?.op.name();
            if actual != operation {
                return Err(format!("its request is {actual}"));
            }
        }
        let began = self.stress.cluster.world.now;
        let response = self.stress.exchange(host, sent, &text)?;
        let took = self.stress.cluster.world.now.since(began);
        request::check_response(&response, step.status)?;
        // Rounded, because saving a state file takes a few milliseconds.
        let trips = (took + ROUND_TRIP / 2).as_micros() / ROUND_TRIP.as_micros();
        Ok((response, u32::try_from(trips).unwrap_or(u32::MAX)))
    }

    fn cause_event(&mut self, text: &str) -> Result<(), String> {
        let unknown = || format!("unknown event `{text}`");
        let (verb, object) = text.split_once(' ').ok_or_else(unknown)?;
        let spare = self.setting.nodes;
        let number = if object == "spare" { Ok(spare) } else { object.parse() };
        let stress = &mut self.stress;
        let cluster = &mut stress.cluster;
        match (verb, number) {
            ("stop", Ok(host)) => cluster.crash(host, Crash::Kill),
            ("start", Ok(host)) => cluster.boot(host)?,
            ("isolate", Ok(host)) => {
                let others: Vec<usize> = (0..=spare).collect();
                cluster.net.cut(&mut cluster.world, &[host], &others);
            }
            ("heal", _) => cluster.net.heal(&mut cluster.world),
            ("wait", Ok(seconds)) => {
                let until = cluster.world.now.after(Duration::from_secs(seconds as u64));
                stress.run_until(until)?;
            }
            ("await", _) if object == "connections" => {
                let wait = Duration::from_mins(1);
                stress.wait_until(
                    "the mesh was not complete",
                    wait,
                    ROUND_TRIP,
                    Stress::check_mesh,
                )?;
            }
            ("await", _) if object == "layout" => {
                let version = cluster.hosts[0].view().ok_or("host 0 is down")?.ring.version();
                stress.wait_for_layout(version, Duration::from_mins(15), ROUND_TRIP)?;
            }
            ("damage", _) => {
                let damaged = self.variables.expand(object, 0)?;
                for host in &cluster.hosts {
                    let files = host.list_block_files(None).into_iter();
                    for (_, path) in files.filter(|(hash, _)| damaged.contains(&hash.to_string())) {
                        host.disk().mem.damage_file(&path, Vec::clear);
                    }
                }
            }
            _ => return Err(unknown()),
        }
        Ok(())
    }
}
