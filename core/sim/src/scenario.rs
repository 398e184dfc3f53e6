//! Scenario files: the setup of a run, and the seeds that once found a bug.
//!
//! They contain lines of `name = value`; `#` begins a comment. A file with the line `cluster = yes` describes a
//! cluster, and the seed chooses all values that it does not set. Other files describe a single machine, with the
//! defaults of [`Scenario::default`].

use std::time::Duration;

use mews_core::view::Consistency;

use crate::{
    disaster::Disaster,
    fault::Fault,
    scripts::{lines, seams},
    stress,
    swarm::{Disruption, Plan},
    workload::{self, Report, Scenario},
};

#[derive(Clone, Debug, Default)]
pub struct Kept {
    pub setup: Setup,
    /// The seeds to run.
    pub seeds: Vec<u64>,
}

#[derive(Clone, Debug)]
pub enum Setup {
    /// A single machine.
    One(Box<Scenario>),
    /// A cluster, with the values that the seed does not choose.
    Cluster(Fixed),
}

impl Default for Setup {
    fn default() -> Self {
        Self::Cluster(Fixed::default())
    }
}

/// The values of a cluster's plan that the seed does not choose.
#[derive(Clone, Debug, Default)]
pub struct Fixed {
    lines: Vec<(String, String)>,
    ops: Option<u64>,
    fault: Option<Fault>,
    keep_trace: bool,
}

/// The default number of requests per seed.
const OPS: u64 = 1000;

impl Fixed {
    /// Sets a value that the seed would choose otherwise.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.lines.push((name.to_owned(), value.to_owned()));
        self
    }

    #[must_use]
    pub fn planted(mut self, fault: Fault) -> Self {
        self.fault = Some(fault);
        self
    }

    /// The plan of a seed.
    ///
    /// # Errors
    /// Which name or value is wrong.
    pub fn plan(&self, seed: u64) -> Result<Plan, String> {
        let mut plan = Plan::of(seed, self.ops.unwrap_or(OPS)).with(self.fault);
        plan.options.keep_trace = self.keep_trace;
        for (name, value) in &self.lines {
            set_plan(&mut plan, seed, name, value)?;
        }
        Ok(plan)
    }
}

impl Setup {
    /// Sets the number of requests, overriding earlier values.
    pub fn set_ops(&mut self, ops: u64) {
        match self {
            Self::One(scenario) => scenario.ops = ops,
            Self::Cluster(fixed) => fixed.ops = Some(ops),
        }
    }

    /// Keeps the trace's text.
    pub fn keep_trace(&mut self) {
        match self {
            Self::One(scenario) => scenario.options.keep_trace = true,
            Self::Cluster(fixed) => fixed.keep_trace = true,
        }
    }

    pub fn run(&self, seed: u64) -> Report {
        match self {
            Self::One(scenario) => workload::run(seed, scenario),
            Self::Cluster(fixed) => match fixed.plan(seed) {
                Ok(plan) => stress::run(seed, &plan),
                Err(error) => Report::failed(seed, error),
            },
        }
    }
}

/// Parses a scenario file.
///
/// # Errors
/// The line that is invalid, and the reason.
pub fn parse(text: &str) -> Result<Kept, String> {
    let mut lines = Vec::new();
    let mut seeds = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let (name, value) = line
            .split_once('=')
            .ok_or_else(|| format!("line {number}: not of the form `name = value`"))?;
        let (name, value) = (name.trim().to_owned(), value.trim().to_owned());
        if name == "seeds" {
            let numbers = value.split(',').map(|seed| seed.trim().parse::<u64>());
            let numbers: Result<Vec<u64>, _> = numbers.collect();
            seeds = numbers.map_err(|error| format!("line {number}: {error}"))?;
        } else {
            lines.push((number, name, value));
        }
    }
    let cluster = lines.iter().any(|(_, name, value)| name == "cluster" && value == "yes");
    let setup = if cluster {
        let mut fixed = Fixed::default();
        for (number, name, value) in lines.into_iter().filter(|(_, name, _)| name != "cluster") {
            let tried = set_plan(&mut Plan::of(1, OPS), 1, &name, &value);
            tried.map_err(|error| format!("line {number}: {error}"))?;
            fixed = fixed.with(&name, &value);
        }
        Setup::Cluster(fixed)
    } else {
        let mut scenario = Scenario::default();
        for (number, name, value) in lines {
            let set = set(&mut scenario, &name, &value);
            set.map_err(|error| format!("line {number}: {error}"))?;
        }
        Setup::One(Box::new(scenario))
    };
    Ok(Kept { setup, seeds })
}

fn set_plan(plan: &mut Plan, seed: u64, name: &str, value: &str) -> Result<(), String> {
    let number = || value.parse::<u64>().map_err(|error| format!("`{value}`: {error}"));
    let small = || u16::try_from(number()?).map_err(|error| format!("`{value}`: {error}"));
    let size = || number().map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    let millis = || number().map(Duration::from_millis);
    match name {
        "ops" => plan.ops = number()?,
        "clients" => plan.clients = number()?.max(1),
        "founders" => plan.founders = number()?,
        "fill" => plan.fill = size()?,
        "block_size" => {
            plan.options.config.block_size =
                number()?.max(1).try_into().map_err(|error| format!("`{value}`: {error}"))?
        }
        "keys" => plan.habits.keys = number()?.max(1),
        "blocks_max" => plan.habits.blocks_max = number()?.max(2),
        "small_only" => plan.habits.small_only = value == "yes",
        "conditional" => plan.habits.conditional = value == "yes",
        "tags" => plan.habits.tags = value == "yes",
        "versions" => (plan.habits.versions, plan.habits.null_versions) = (value == "yes", false),
        "counts" => plan.habits.counts = value == "yes",
        "holds" => plan.habits.holds = value == "yes",
        "null_versions" if value == "yes" => plan.toggle_versioning(),
        "lifecycle" => plan.habits.lifecycle = value == "yes",
        "twice_every" => plan.habits.twice_every = number()?,
        "all_features" if value == "yes" => plan.enable_all_features(seed),
        "script" => {
            let script = seams::find_script(value).or_else(|| lines::find_script(value));
            plan.script = Some(script.ok_or_else(|| format!("no script `{value}`"))?);
        }
        "events" => plan.habits.events = value == "yes",
        "all_operations" => plan.habits.all = value == "yes",
        "repeat_every" => plan.habits.repeat_every = number()?,
        "pause_ms" => plan.pause = millis()?,
        "leave_every" => plan.leave_every = number()?,
        "slow_every" => plan.slow_every = number()?,
        "replication" => plan.replication = small()?,
        "hosts" => {
            let hosts = size()?.max(1);
            let zones = plan.zones.iter().max().map_or(1, |zone| zone + 1);
            plan.zones = (0..hosts).map(|host| host % zones).collect();
            plan.gateways = plan.gateways.min(hosts.saturating_sub(usize::from(plan.replication)));
        }
        "zones" => {
            let zones = size()?.max(1);
            plan.zones = (0..plan.zones.len()).map(|host| host % zones).collect();
        }
        "spare" => plan.spare = size()?,
        "gateways" => plan.gateways = size()?,
        "far_us" => plan.weather.far = number()?,
        "household_lines" if value == "yes" => plan.use_household_lines(seed),
        "uplink_kbit" => plan.weather.uplink = Some(number()?.max(1) * 125),
        "nat" => plan.weather.has_nat = value == "yes",
        "late_every" => plan.weather.late_every = number()?,
        "reset_every" => plan.weather.reset_every = number()?,
        "fault_every_ms" => plan.fault_every = millis()?,
        "down_ms" => plan.down = millis()?,
        "down_max" => plan.down_max = size()?,
        "skew_ms" => plan.skew = number()?,
        "night" => plan.night = value == "yes",
        "tombstone_delay_ms" => plan.options.config.tombstone_delay = millis()?,
        "block_delay_ms" => plan.options.config.block_delay = millis()?,
        "faults" => {
            let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
            let faults = names.map(|name| {
                Disruption::from_name(name).ok_or_else(|| format!("no trouble `{name}`"))
            });
            plan.faults = faults.collect::<Result<_, _>>()?;
        }
        "reshard" if value == "yes" => plan.reshard(seed),
        "upgrade" if value == "yes" => plan.upgrade(),
        "degraded" if value == "yes" => {
            plan.options.config.consistency = Consistency::Degraded;
        }
        "disasters" => {
            let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
            let disasters = names.map(|name| {
                Disaster::from_name(name).ok_or_else(|| format!("no disaster `{name}`"))
            });
            plan.disasters = disasters.collect::<Result<_, _>>()?;
        }
        "fault" => {
            let fault = Fault::from_name(value);
            plan.options.fault = Some(fault.ok_or_else(|| format!("no fault `{value}`"))?);
        }
        other => return Err(format!("unknown name `{other}`")),
    }
    Ok(())
}

fn set(scenario: &mut Scenario, name: &str, value: &str) -> Result<(), String> {
    let number = || value.parse::<u64>().map_err(|error| format!("`{value}`: {error}"));
    let small = || u32::try_from(number()?).map_err(|error| format!("`{value}`: {error}"));
    let config = &mut scenario.options.config;
    match name {
        "ops" => scenario.ops = number()?,
        "clients" => scenario.clients = number()?,
        "keys" => scenario.keys = number()?,
        "crash_every" => scenario.crash_every = number()?,
        "leave_every" => scenario.leave_every = number()?,
        "slow_every" => scenario.slow_every = number()?,
        "all_operations" => scenario.all = value == "yes",
        "repeat_every" => scenario.repeat_every = number()?,
        "pool" => scenario.pool = number()?.max(1),
        "blocks_max" => scenario.blocks_max = number()?.max(2),
        "skew_ms" => scenario.skew = number()?,
        "block_size" => config.block_size = small()?,
        "inline_max" => config.inline_max = small()?,
        "block_delay_ms" => config.block_delay = Duration::from_millis(number()?),
        "tombstone_delay_ms" => config.tombstone_delay = Duration::from_millis(number()?),
        "fault" => {
            let fault = Fault::from_name(value);
            scenario.options.fault = Some(fault.ok_or_else(|| format!("no fault `{value}`"))?);
        }
        other => return Err(format!("unknown name `{other}`")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_is_read_and_a_wrong_line_is_named() {
        let kept = parse("# why\nseeds = 3, 5\nops = 7 # few\n\nblock_size = 512\n").unwrap();
        assert_eq!(kept.seeds, [3, 5]);
        let Setup::One(scenario) = kept.setup else { panic!("it is about one machine") };
        assert_eq!((scenario.ops, scenario.options.config.block_size), (7, 512));
        let error = parse("ops = 7\nopps = 8\n").unwrap_err();
        assert!(error.contains("line 2") && error.contains("opps"), "{error}");
    }

    #[test]
    fn a_cluster_keeps_what_its_file_says_and_leaves_the_rest_to_the_seed() {
        let kept = parse("cluster = yes\nfaults = kill, wipe\nhosts = 4\n").unwrap();
        let Setup::Cluster(fixed) = kept.setup else { panic!("it is about a cluster") };
        for seed in 1..20 {
            let plan = fixed.plan(seed).unwrap();
            assert_eq!((plan.zones.len(), plan.faults.len()), (4, 2));
        }
        assert!(parse("cluster = yes\nfaults = rain\n").unwrap_err().contains("rain"));
    }
}
