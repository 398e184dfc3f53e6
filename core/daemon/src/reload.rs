//! Decides which options of a changed configuration file take effect in a running node.

use mews_cluster::view::Config;

use crate::setup::Setup;

/// The names of the options that have changed. Their values may be secrets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    pub applied: Vec<&'static str>,
    pub need_restart: Vec<&'static str>,
}

/// Copies the options that tasks read anew each time from `new` to `running`. Compares the others
/// with `started`.
pub fn reload_options(running: &mut Config, started: &Setup, new: &Setup) -> Reloaded {
    let mut reloaded = Reloaded::default();
    // The pattern names all fields, so a new option does not compile until it is in one of the
    // lists.
    macro_rules! compare {
        ($kind:ident, $old:expr, $new:expr;
         apply: $($live:ident $live_name:literal),*;
         restart: $($fixed:ident $fixed_name:literal),*;
         no_option: $($other:ident),*) => {
            let $kind { $($live,)* $($fixed,)* $($other: _,)* } = $new;
            $(if running.$live != *$live {
                running.$live.clone_from($live);
                reloaded.applied.push($live_name);
            })*
            $(reloaded.need_restart.extend(($old.$fixed != *$fixed).then_some($fixed_name));)*
        };
    }
    compare! { Config, started.config, &new.config;
        apply: allow_public_access "allow_public_access", trusted_proxies "trusted_proxies",
            retention_days_max "max_retention_days", upload_idle_max "abort_idle_uploads_after",
            region "s3_region", region_strict "s3_region_strict", signature_v2 "s3_signature_v2",
            root_domain "root_domain", public_url "public_url", web "[s3_web]", console "console",
            alert_command "alert_command";
        restart: block_size "block_size", block_cache_size "block_cache_size", compression "compression_level",
            consistency "consistency_mode", snapshot_interval "metadata_auto_snapshot_interval",
            replication_factor "replication_factor", metadata_fsync "metadata_fsync",
            encryption_keys "encryption_key", acme "[tls.acme]";
        no_option: build, s3_ports, web_ports, inline_max, part_min, index_shards, resharding, sync, block_delay,
            tombstone_delay, trash_budget, list_skips_max, page_rows_max, slice_length, tuning, webhooks,
            webhook_hosts, has_snapshots_dir
    }
    compare! { Setup, started, new;
        apply: ;
        restart: metadata_dir "metadata_dir", data_dirs "data_dir", adopt_data_of "adopt_data_of",
            snapshots_dir "metadata_snapshots_dir", data_fsync "data_fsync", s3 "[s3_api] api_bind_addr",
            web "[s3_web] bind_addr", rpc "rpc_bind_addr", admin "[admin] api_bind_addr", tls "[tls] or tls_bind_addr",
            rpc_public "rpc_public_addr", bootstrap "bootstrap_peers", rpc_secret "rpc_secret",
            admin_token "admin_token", metrics_token "metrics_token", metrics_require_token "metrics_require_token",
            webhooks "[[webhook]]", memory_limit "memory_limit";
        no_option: quickstart_dir, adopt_data, config, quickstart, join, opens_rpc_on_invitation,
            last_start
    }
    reloaded
}
