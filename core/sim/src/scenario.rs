//! Scenario files: the setup of a run, and the seeds that once found a bug.
//!
//! They contain lines of `name = value`; `#` begins a comment. A file with the line `cluster = yes`
//! describes a cluster, and the seed chooses all values that it does not set. Other files describe
//! a single machine, with the defaults of [`SingleNodeScenario::default`].
//!
//! The line `any_seed = yes` changes no run. It says that each seed must pass, so `.ci/seeds` tries
//! fresh ones.

use std::time::Duration;

use mews_core::{level::Level, view::Consistency};

use crate::{
    disaster::Disaster,
    disk_faults::DiskFaultChoice,
    fault::PlantedFault,
    operator::{Move, careful::Mishap},
    scripts::{damaged_rows, disks, forks, holds, lines, rot, seams, sites, undo},
    stress,
    swarm::{self, Disruption, RunPlan},
    workload::{self, RunReport, SingleNodeScenario},
};

#[derive(Clone, Debug, Default)]
pub struct ScenarioFile {
    pub setup: RunSetup,
    /// The seeds to run.
    pub seeds: Vec<u64>,
}

#[derive(Clone, Debug)]
pub enum RunSetup {
    /// A single machine.
    SingleNode(Box<SingleNodeScenario>),
    /// A cluster, with the values that the seed does not choose.
    Cluster(PlanOverrides),
}

impl Default for RunSetup {
    fn default() -> Self {
        Self::Cluster(PlanOverrides::default())
    }
}

/// The values of a cluster's plan that the seed does not choose.
#[derive(Clone, Debug, Default)]
pub struct PlanOverrides {
    lines: Vec<(String, String)>,
    ops: Option<u64>,
    fault: Option<PlantedFault>,
    keep_trace: bool,
}

/// The default number of requests per seed.
const DEFAULT_OPS: u64 = 1000;

impl PlanOverrides {
    /// Sets a value that the seed would choose otherwise.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.lines.push((name.to_owned(), value.to_owned()));
        self
    }

    #[must_use]
    pub fn with_fault(mut self, fault: PlantedFault) -> Self {
        self.fault = Some(fault);
        self
    }

    /// The plan of a seed.
    ///
    /// # Errors
    /// Which name or value is wrong.
    pub fn build_plan(&self, seed: u64) -> Result<RunPlan, String> {
        let mut plan =
            RunPlan::from_seed(seed, self.ops.unwrap_or(DEFAULT_OPS)).with_fault(self.fault);
        plan.options.keep_trace = self.keep_trace;
        for (name, value) in &self.lines {
            set_plan_value(&mut plan, seed, name, value)?;
        }
        Ok(plan)
    }
}

impl RunSetup {
    /// Sets the number of requests, overriding earlier values.
    pub fn set_ops(&mut self, ops: u64) {
        match self {
            Self::SingleNode(scenario) => scenario.ops = ops,
            Self::Cluster(overrides) => overrides.ops = Some(ops),
        }
    }

    /// Keeps the trace's text.
    pub fn keep_trace(&mut self) {
        match self {
            Self::SingleNode(scenario) => scenario.options.keep_trace = true,
            Self::Cluster(overrides) => overrides.keep_trace = true,
        }
    }

    pub fn run(&self, seed: u64) -> RunReport {
        match self {
            Self::SingleNode(scenario) => workload::run(seed, scenario),
            Self::Cluster(overrides) => match overrides.build_plan(seed) {
                Ok(plan) => stress::run(seed, &plan),
                Err(error) => RunReport::failed(seed, error),
            },
        }
    }
}

/// Parses a scenario file.
///
/// # Errors
/// The line that is invalid, and the reason.
pub fn parse(text: &str) -> Result<ScenarioFile, String> {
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
        let name = name.trim().to_owned();
        let value = value.trim().to_owned();
        if name == "seeds" {
            let numbers = value.split(',').map(|seed| seed.trim().parse::<u64>());
            let numbers: Result<Vec<u64>, _> = numbers.collect();
            seeds = numbers.map_err(|error| format!("line {number}: {error}"))?;
        } else if name == "any_seed" {
            if value != "yes" {
                return Err(format!("line {number}: write `any_seed = yes`, or remove the line"));
            }
        } else {
            lines.push((number, name, value));
        }
    }
    let cluster = lines.iter().any(|(_, name, value)| name == "cluster" && value == "yes");
    let setup = if cluster {
        let mut overrides = PlanOverrides::default();
        // One plan for all lines, because a line may need an earlier one.
        let mut trial = RunPlan::from_seed(1, DEFAULT_OPS);
        for (number, name, value) in lines.into_iter().filter(|(_, name, _)| name != "cluster") {
            let tried = set_plan_value(&mut trial, 1, &name, &value);
            tried.map_err(|error| format!("line {number}: {error}"))?;
            overrides = overrides.with(&name, &value);
        }
        RunSetup::Cluster(overrides)
    } else {
        let mut scenario = SingleNodeScenario::default();
        for (number, name, value) in lines {
            let set = set_scenario_value(&mut scenario, &name, &value);
            set.map_err(|error| format!("line {number}: {error}"))?;
        }
        RunSetup::SingleNode(Box::new(scenario))
    };
    Ok(ScenarioFile { setup, seeds })
}

fn set_plan_value(plan: &mut RunPlan, seed: u64, name: &str, value: &str) -> Result<(), String> {
    let number = || value.parse::<u64>().map_err(|error| format!("`{value}`: {error}"));
    let small = || u16::try_from(number()?).map_err(|error| format!("`{value}`: {error}"));
    let size = || number().map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    let millis = || number().map(Duration::from_millis);
    match name {
        "ops" => plan.ops = number()?,
        "clients" => plan.clients = number()?.max(1),
        "founders" => plan.bucket_clients = number()?,
        "fill" => plan.fill_blocks = size()?,
        "block_size" => {
            plan.options.config.block_size =
                number()?.max(1).try_into().map_err(|error| format!("`{value}`: {error}"))?
        }
        "keys" => plan.workload.keys = number()?.max(1),
        "blocks_max" => plan.workload.blocks_max = number()?.max(2),
        "small_only" => plan.workload.small_only = value == "yes",
        "conditional" => plan.workload.conditional = value == "yes",
        "tags" => plan.workload.tags = value == "yes",
        "versions" => {
            plan.workload.versions = value == "yes";
            plan.workload.null_versions = false;
            plan.workload.legal_holds &= plan.workload.versions;
        }
        "deletes_current_versions" => plan.workload.deletes_current_versions = value == "yes",
        "counts" => plan.workload.uses_counter = value == "yes",
        "holds" => plan.workload.legal_holds = value == "yes",
        "null_versions" if value == "yes" => plan.toggle_versioning(),
        "lifecycle" => plan.workload.lifecycle = value == "yes",
        "twice_every" => plan.workload.duplicate_every = number()?,
        "all_features" if value == "yes" => plan.enable_all_features(seed),
        "independent_features" if value == "yes" => plan.draw_independent_features(seed),
        "small_steps" if value == "yes" => plan.shrink_job_steps(),
        "long_sleep" => plan.sleeps_long = value == "yes",
        "script" => {
            let script = seams::find_script(value).or_else(|| lines::find_script(value));
            let script = script.or_else(|| sites::find_script(value));
            let script = script.or_else(|| crate::scripts::addresses::find_script(value));
            let script = script.or_else(|| crate::scripts::bans::find_script(value));
            let script = script.or_else(|| crate::scripts::alerts::find_script(value));
            let script = script.or_else(|| forks::find_script(value));
            let script = script.or_else(|| disks::find_script(value));
            let script = script.or_else(|| holds::find_script(value));
            let script = script.or_else(|| crate::scripts::cut_off::find_script(value));
            let script = script.or_else(|| crate::scripts::revocations::find_script(value));
            let script = script.or_else(|| crate::scripts::upgrades::find_script(value));
            let script = script.or_else(|| rot::find_script(value));
            let script = script.or_else(|| damaged_rows::find_script(value));
            let script = script.or_else(|| crate::operator::scripts::find_script(value));
            plan.script = Some(script.ok_or_else(|| format!("no script `{value}`"))?);
        }
        "liveness" => crate::liveness::enable_liveness(plan, seed, value)?,
        "operator" if value == "yes" => plan.enable_operator(seed),
        "moves" => {
            let find = |name| Move::from_name(name).ok_or_else(|| format!("no move `{name}`"));
            plan.moves = value.split(',').map(str::trim).map(find).collect::<Result<_, _>>()?;
        }
        "operator_client" => crate::operator::set_client(plan, seed, value)?,
        "recoveries" if value == "yes" => plan.enable_recoveries(seed)?,
        "wrong_drops" if value == "yes" => plan.enable_wrong_drops(seed)?,
        "bad_day" if value == "yes" => plan.enable_bad_day(seed),
        "bad_day" if value == "random" => {
            if swarm::has_bad_day(seed) {
                plan.enable_bad_day(seed);
            }
        }
        "theft" if value == "yes" || value == "random" => {
            if value == "yes" || crate::scripts::theft::has_theft(seed) {
                crate::scripts::theft::enable_theft(plan, seed);
            }
        }
        "rotten_growth" if value == "yes" || value == "random" => {
            if value == "yes" || rot::has_rotten_growth(seed) {
                rot::enable_rotten_growth(plan, seed);
            }
        }
        "partial_reads" if value == "yes" || value == "random" => {
            let has_random_clients = plan.script.is_none() && plan.bad_day.is_none();
            if value == "yes" || (has_random_clients && swarm::has_partial_reads(seed)) {
                plan.enable_partial_reads(seed);
            }
        }
        "undo" => undo::enable_undo(plan, seed, value)?,
        "mishaps" => {
            let day = plan.bad_day.as_mut().ok_or("`mishaps` needs `bad_day = yes` before it")?;
            let find = |name| Mishap::from_name(name).ok_or_else(|| format!("no mishap `{name}`"));
            let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
            day.mishaps = names.map(find).collect::<Result<_, _>>()?;
            day.later_mishaps.clear();
        }
        "sites" => plan.set_sites(value)?,
        "open_sites" => plan.open_sites(value)?,
        "events" => plan.workload.events = value == "yes",
        "all_operations" => plan.workload.all_operations = value == "yes",
        "repeat_every" => plan.workload.repeat_every = number()?,
        "pause_ms" => plan.pause_max = millis()?,
        "leave_every" => plan.disconnect_every = number()?,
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
        "index_shards" => plan.options.config.index_shards = small()?.max(1),
        "data_dirs" => plan.options.data_dirs = Some(size()?.max(1)),
        "spare" => plan.spare_hosts = size()?,
        "gateways" => plan.gateways = size()?,
        "far_us" => plan.network.far_us = number()?,
        "household_lines" if value == "yes" => plan.use_household_lines(seed),
        "uplink_kbit" => {
            plan.network.uplink_rate = Some(number()?.max(1) * 125);
            plan.network.lines.clear();
        }
        "nat" => plan.network.has_nat = value == "yes",
        "late_every" => plan.network.late_every = number()?,
        "reset_every" => plan.network.reset_every = number()?,
        "fault_every_ms" => plan.fault_every = millis()?,
        "down_ms" => plan.downtime_max = millis()?,
        "down_max" => plan.down_hosts_max = size()?,
        "skew_ms" => plan.skew_ms = number()?,
        "frees_unclaimed" => plan.frees_unclaimed = value == "yes",
        "night" => plan.ends_with_downtime = value == "yes",
        "tombstone_delay_ms" => plan.options.config.tombstone_delay = millis()?,
        "block_delay_ms" => plan.options.config.block_delay = millis()?,
        "faults" => {
            let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
            let faults = names.map(|name| {
                Disruption::from_name(name).ok_or_else(|| format!("no trouble `{name}`"))
            });
            plan.faults = faults.collect::<Result<_, _>>()?;
        }
        "disk_faults" => plan.enable_disk_faults(seed, &DiskFaultChoice::parse(value)?),
        "daily_snapshots" if value == "yes" => plan.enable_holds(),
        "daily_snapshots" if value == "random" => plan.enable_holds_at_random(seed),
        "aims" => plan.enable_aims(value)?,
        "delayed_commits" => plan.options.delays_commits = value == "yes",
        "crashes_after_jobs" => plan.options.crashes_after_jobs = value == "yes",
        "snapshot_hold_ms" => plan.options.config.tuning.snapshot_hold = millis()?,
        "reshard" if value == "yes" => plan.enable_resharding(seed),
        "reshard" if value == "no" => plan.options.config.resharding = None,
        "upgrade" if value == "no" => {
            plan.options.level = Level::CURRENT;
            plan.faults.retain(|fault| *fault != Disruption::Upgrade);
        }
        "upgrade" if value == "yes" => plan.enable_upgrade(),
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
            let fault = PlantedFault::from_name(value);
            plan.options.fault = Some(fault.ok_or_else(|| format!("no fault `{value}`"))?);
        }
        other => return Err(format!("unknown name `{other}`")),
    }
    Ok(())
}

fn set_scenario_value(
    scenario: &mut SingleNodeScenario,
    name: &str,
    value: &str,
) -> Result<(), String> {
    let number = || value.parse::<u64>().map_err(|error| format!("`{value}`: {error}"));
    let small = || u32::try_from(number()?).map_err(|error| format!("`{value}`: {error}"));
    let config = &mut scenario.options.config;
    match name {
        "ops" => scenario.ops = number()?,
        "clients" => scenario.clients = number()?,
        "keys" => scenario.keys = number()?,
        "crash_every" => scenario.crash_every = number()?,
        "leave_every" => scenario.disconnect_every = number()?,
        "slow_every" => scenario.slow_every = number()?,
        "all_operations" => scenario.all_operations = value == "yes",
        "repeat_every" => scenario.repeat_every = number()?,
        "pool" => scenario.pool_size = number()?.max(1),
        "blocks_max" => scenario.blocks_max = number()?.max(2),
        "skew_ms" => scenario.skew_ms = number()?,
        "disk_faults" => scenario.disk_faults = DiskFaultChoice::parse(value)?,
        "block_size" => config.block_size = small()?,
        "inline_max" => config.inline_max = small()?,
        "block_delay_ms" => config.block_delay = Duration::from_millis(number()?),
        "tombstone_delay_ms" => config.tombstone_delay = Duration::from_millis(number()?),
        "fault" => {
            let fault = PlantedFault::from_name(value);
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
    fn scenario_parses_and_errors_name_the_line() {
        let file = parse("# why\nseeds = 3, 5\nops = 7 # few\n\nblock_size = 512\n").unwrap();
        assert_eq!(file.seeds, [3, 5]);
        let RunSetup::SingleNode(scenario) = file.setup else { panic!("it is about one machine") };
        assert_eq!((scenario.ops, scenario.options.config.block_size), (7, 512));
        let error = parse("ops = 7\nopps = 8\n").unwrap_err();
        assert!(error.contains("line 2") && error.contains("opps"), "{error}");
    }

    #[test]
    fn any_seed_accepts_only_yes() {
        assert!(parse("any_seed = yes\n").is_ok());
        assert!(parse("cluster = yes\nany_seed = yes\n").is_ok());
        assert!(parse("any_seed = no\n").unwrap_err().contains("line 1"));
    }

    #[test]
    fn scenario_values_override_those_chosen_by_the_seed() {
        let file = parse("cluster = yes\nfaults = kill, wipe\nhosts = 4\n").unwrap();
        let RunSetup::Cluster(overrides) = file.setup else { panic!("it is about a cluster") };
        for seed in 1..20 {
            let plan = overrides.build_plan(seed).unwrap();
            assert_eq!((plan.zones.len(), plan.faults.len()), (4, 2));
        }
        assert!(parse("cluster = yes\nfaults = rain\n").unwrap_err().contains("rain"));
    }

    #[test]
    fn scenario_fixes_the_sites_and_mishaps_of_a_bad_day() {
        let day = "sites = aabC\nmishaps = destroy, cut\n";
        let file = parse(&format!("cluster = yes\nbad_day = yes\n{day}")).unwrap();
        let RunSetup::Cluster(overrides) = file.setup else { panic!("it is about a cluster") };
        let plan = overrides.build_plan(7).unwrap();
        assert_eq!(plan.zones, [0, 0, 1, 2]);
        assert_eq!(plan.bad_day.unwrap().mishaps, [Mishap::Destroy, Mishap::Cut]);
        assert!(parse(&format!("cluster = yes\n{day}")).unwrap_err().contains("bad_day"));
    }
}
