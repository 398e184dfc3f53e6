//! The level of each table, call and encoded field, for tests and the simulator.

use std::collections::BTreeMap;

use super::Level;

const LISTS: [(Level, &str); 2] = [
    (Level::OLDEST_PEER, include_str!("../../../../testdata/encodings/level-11.txt")),
    (Level::CURRENT, include_str!("../../../../testdata/encodings/level-12.txt")),
];

/// Levels by the kind or type of an item, and its encoded name. For a field of a variant, that is
/// `variant.field`.
pub type ItemLevels = BTreeMap<(&'static str, &'static str), Level>;

pub fn list_levels() -> ItemLevels {
    let mut levels = ItemLevels::new();
    for (level, list) in LISTS {
        for line in list.lines().filter(|line| !line.starts_with('#')) {
            let (group, names) = line.split_once(": ").expect("group: names");
            levels.extend(names.split(' ').map(|name| ((group, name), level)));
        }
    }
    levels
}
