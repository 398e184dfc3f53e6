//! Suggests corrections for unknown configuration keys.

use mews_base::spelling;

use super::keys::{SECTIONS, Section, qualify_key};

/// Keys of Garage's configuration files, with advice for each.
const GARAGE_KEYS: [(&str, &str); 11] = [
    ("replication_mode", "use replication_factor = N"),
    ("db_engine", "remove it; the database engine is fixed"),
    ("lmdb_map_size", "remove it; LMDB is not supported"),
    ("fjall_block_cache_size", "remove it; Fjall is not supported"),
    ("sled_cache_capacity", "remove it; sled is not supported"),
    ("k2v_api", "remove it; K2V is not supported"),
    ("consul_discovery", "use bootstrap_peers"),
    ("kubernetes_discovery", "use bootstrap_peers"),
    ("kubernetes_namespace", "use bootstrap_peers"),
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
        None => {
            let names: Vec<String> = section.names().collect();
            let nearest = spelling::find_nearest(names.iter().map(String::as_str), key);
            format!("did you mean {}?", nearest.expect("every section has keys"))
        }
    };
    format!("unknown key {}; {hint}", qualify_key(section, key))
}

#[cfg(test)]
mod tests {
    use super::{
        super::keys::{S3_API, TOP_LEVEL},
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
}
