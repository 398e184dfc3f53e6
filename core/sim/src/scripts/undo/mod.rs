//! The checker of `mews undo`. Clients delete and overwrite objects, and the operator undoes that
//! at any node.
//!
//! **The property:** each object comes back for four days after its deletion, unless the undo
//! reports a gap that has a cause. Overwritten contents can be brought back in turn, and nobody
//! gets access without a confirmation. With `until`, deliberate changes after the accident stay.
//!
//! The verdict rests on S3, the Admin API and the checker's own ledger. A scenario selects a script
//! with `undo =`.
//!
//! | `undo =` | story |
//! |---|---|
//! | `yes` | an accident, up to four days with faults, and an undo amid further faults |
//! | `until` | the same, with deliberate changes after the accident (`aftermath`) |
//! | `menu` | a slow wipe, whose undo takes its times from the menu (`menu`) |
//! | `attacks` | ransomware (`attacks`) |
//! | `four-hosts`, `speed` | undos without faults (`fixed`) |

mod aftermath;
mod attacks;
mod fixed;
mod gaps;
mod ledger;
mod leftovers;
mod meanwhile;
mod menu;
mod mishaps;
mod operator;
mod requests;
mod story;
mod strain;
mod verdict;

use std::time::Duration;

use mews_core::view::{Config, EncryptionKey, Resharding};

use super::ScriptFn;
use crate::{database::Engine, host::HostOptions, net::NetConditions, rng::Rng, swarm::RunPlan};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// A stamp can be this far ahead of its clock, because it follows that of the previous write.
const STAMP_LEAD: Duration = Duration::from_millis(5);

const BLOCK_SIZE: u32 = 4096;
const INLINE_MAX: u32 = 64;

/// Replaces the plan of a seed by that of a script.
pub(crate) fn enable_undo(plan: &mut RunPlan, seed: u64, name: &str) -> Result<(), String> {
    match name {
        "yes" => draw_plan(plan, seed, story::play),
        "until" => draw_plan(plan, seed, story::play_with_until),
        "menu" => {
            draw_plan(plan, seed, menu::play);
            // The trash has room for everything, so no gap excuses an object.
            plan.options.config.trash_budget = Config::default().trash_budget;
            plan.options.history_lines = Some(Rng::new(seed ^ 0x6d65_6e75).pick(&[3, 6, 300]));
        }
        "attacks" => {
            draw_plan(plan, seed, attacks::play);
            plan.options.history_lines = Some(300);
        }
        "four-hosts" => set_plan(plan, seed, 4, fixed::undo_with_four_hosts),
        "speed" => set_plan(plan, seed, 3, fixed::undo_many_objects),
        other => return Err(format!("no undo `{other}`")),
    }
    Ok(())
}

/// Three zones that are 30 ms apart, and a bucket without versioning.
fn set_plan(plan: &mut RunPlan, seed: u64, hosts: usize, script: ScriptFn) {
    let config = Config {
        block_size: BLOCK_SIZE,
        inline_max: INLINE_MAX,
        part_min: 1,
        index_shards: 4,
        resharding: None,
        // Short, so that a block depends on its hold a moment after its deletion.
        block_delay: Duration::from_secs(2),
        encryption_keys: vec![EncryptionKey::new([1; 32])],
        ..Config::default()
    };
    let options = HostOptions {
        config,
        engine: Engine::Map,
        data_dirs: Some(1),
        is_single_node: false,
        fault: plan.options.fault,
        keep_trace: plan.options.keep_trace,
        ..HostOptions::default()
    };
    *plan = RunPlan {
        options,
        zones: (0..hosts).map(|host| host % 3).collect(),
        spare_hosts: 0,
        gateways: 0,
        replication: 3,
        network: NetConditions { far_us: 15_000, late_every: 0, ..NetConditions::default() },
        bucket_clients: 0,
        disasters: Vec::new(),
        script: Some(script),
        ..RunPlan::base_plan(seed, 0)
    };
    plan.workload.versions = false;
    plan.workload.legal_holds = false;
    plan.workload.events = false;
    plan.workload.lifecycle = false;
}

/// Three to five hosts and a spare. A third of the buckets has versioning, and a third moves to
/// more shards.
fn draw_plan(plan: &mut RunPlan, seed: u64, script: ScriptFn) {
    let mut rng = Rng::new(seed ^ 0x756e_646f);
    set_plan(plan, seed, 3 + rng.index(3), script);
    plan.spare_hosts = 1;
    if rng.one_in(2) {
        plan.zones.fill(0);
    }
    plan.network.far_us = rng.pick(&[500, 2_000, 15_000]);
    plan.network.late_every = rng.pick(&[0, 200]);
    plan.workload.versions = rng.one_in(3);
    let config = &mut plan.options.config;
    config.trash_budget = strain::TRASH_BUDGET;
    config.compression = rng.pick(&[None, Some(1)]);
    if rng.one_in(3) {
        config.index_shards = rng.pick(&[1, 3]);
        config.resharding = Some(Resharding {
            // More than a new cluster has, so that the story chooses when the move begins.
            objects_min: 3,
            shards: 4,
            page_rows: rng.pick(&[2, 64]),
            interval: Duration::from_secs(1),
        });
    }
}
