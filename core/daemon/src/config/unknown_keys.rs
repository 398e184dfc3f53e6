//! Suggests corrections for unknown configuration keys.

use mews_base::spelling;

use super::keys::{SECTIONS, Section, qualify_key};

/// Keys of Garage's configuration files, with advice for each.
const GARAGE_KEYS: [(&str, &str); 26] = [
    ("replication_mode", "use replication_factor = N"),
    ("db_engine", "remove it; the database engine is fixed"),
    ("lmdb_map_size", "remove it; LMDB is not supported"),
    ("fjall_block_cache_size", "remove it; Fjall is not supported"),
    ("sled_cache_capacity", "remove it; sled is not supported"),
    ("sled_flush_every_ms", "remove it; sled is not supported"),
    ("k2v_api", "remove it; K2V is not supported"),
    ("consul_discovery", "use bootstrap_peers"),
    ("consul_host", "use bootstrap_peers"),
    ("consul_service_name", "use bootstrap_peers"),
    ("kubernetes_discovery", "use bootstrap_peers"),
    ("kubernetes_namespace", "use bootstrap_peers"),
    ("kubernetes_service_name", "use bootstrap_peers"),
    ("kubernetes_skip_crd", "use bootstrap_peers"),
    ("disable_scrub", "remove it; to limit the scrub, see `mews settings scrub-hours`"),
    ("use_local_tz", "remove it; lifecycle rules run after midnight UTC"),
    ("allow_punycode", "remove it; bucket names may always begin with xn--"),
    ("rpc_bind_outgoing", "remove it; the system chooses the address of outgoing connections"),
    ("rpc_public_addr_subnet", "use rpc_public_addr"),
    ("rpc_timeout_msec", "remove it; the timeouts between nodes cannot be configured"),
    ("rpc_ping_timeout_msec", "remove it; the timeouts between nodes cannot be configured"),
    ("trace_sink", "remove it; OpenTelemetry is not supported, but `mews trace` shows requests"),
    ("block_max_concurrent_reads", "remove it; the number of reads follows from the machine"),
    (
        "block_max_concurrent_writes_per_request",
        "remove it; the number of writes follows from the machine, or from memory_limit",
    ),
    (
        "add_host_to_metrics",
        "remove it; metrics have no label for the host, which clients can choose freely",
    ),
    (
        "block_ram_buffer_max",
        "remove it; the memory for blocks follows from the machine, or from memory_limit",
    ),
];

/// The error for a key that does not belong to `section`.
pub(super) fn describe_unknown_key(section: &Section, key: &str) -> String {
    if let Some((_, instead)) = GARAGE_KEYS.iter().find(|(foreign, _)| *foreign == key) {
        return format!("unsupported key {}: {instead}", qualify_key(section, key));
    }
    let elsewhere = SECTIONS.iter().find(|other| other.has(key));
    let hint = match elsewhere {
        Some(other) if other.name.is_empty() => {
            format!("move {key} to the top of the file, before the first [table]")
        }
        Some(other) => format!("move {key} to the section [{}]", other.name),
        None => match find_similar_key(section, key) {
            Some(similar) => format!("did you mean {similar}?"),
            None => "remove it, or look up the options with `mewsd config-reference`".to_owned(),
        },
    };
    format!("unknown key {}; {hint}", qualify_key(section, key))
}

/// The key of the section that `key` misspells, shortens or extends. Any other guess would mislead.
fn find_similar_key(section: &Section, key: &str) -> Option<String> {
    let names: Vec<String> = section.names().collect();
    let names = names.iter().map(String::as_str);
    let overlapping = names.clone().filter(|name| name.contains(key) || key.starts_with(name));
    let misspelled = spelling::find_suggestion(names, key);
    misspelled.or_else(|| spelling::find_nearest(overlapping, key)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::{
        super::keys::{ADMIN, S3_API, TOP_LEVEL},
        *,
    };

    #[test]
    fn unknown_config_keys_get_a_suggestion() {
        let says = |section, key, part: &str| {
            let text = describe_unknown_key(section, key);
            assert!(text.contains(part), "{text}");
        };
        says(&TOP_LEVEL, "rpc_secert", "did you mean rpc_secret?");
        says(&TOP_LEVEL, "metadata_directory", "did you mean metadata_dir?");
        says(&TOP_LEVEL, "s3_region", "move s3_region to the section [s3_api]");
        says(&S3_API, "data_dir", "top of the file");
        says(&S3_API, "region", "[s3_api] region; did you mean s3_region?");
        says(&TOP_LEVEL, "db_engine", "engine is fixed");
    }

    #[test]
    fn options_of_garage_and_unrelated_keys_get_no_guess() {
        for (section, key, advice) in [
            (&TOP_LEVEL, "disable_scrub", "mews settings scrub-hours"),
            (&TOP_LEVEL, "rpc_bind_outgoing", "remove it; the system"),
            (&ADMIN, "trace_sink", "mews trace"),
            (&TOP_LEVEL, "enable_telemetry", "mewsd config-reference"),
        ] {
            let text = describe_unknown_key(section, key);
            assert!(text.contains(advice) && !text.contains("did you mean"), "{text}");
        }
    }
}
