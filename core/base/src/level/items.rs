//! The level of each table, call and encoded field, for tests and the simulator.

use std::collections::BTreeMap;

use super::Level;

const LISTS: [&str; Level::CURRENT.0 as usize - 1] = [
    include_str!("../../../../testdata/encodings/level-2.txt"),
    include_str!("../../../../testdata/encodings/level-3.txt"),
    include_str!("../../../../testdata/encodings/level-4.txt"),
    include_str!("../../../../testdata/encodings/level-5.txt"),
    include_str!("../../../../testdata/encodings/level-6.txt"),
    include_str!("../../../../testdata/encodings/level-7.txt"),
    include_str!("../../../../testdata/encodings/level-8.txt"),
    include_str!("../../../../testdata/encodings/level-9.txt"),
    include_str!("../../../../testdata/encodings/level-10.txt"),
    include_str!("../../../../testdata/encodings/level-11.txt"),
];

/// Levels by the kind or type of an item, and its encoded name. For a field of a variant, that is `variant.field`.
pub type ItemLevels = BTreeMap<(&'static str, &'static str), Level>;

pub fn list_levels() -> ItemLevels {
    let mut levels = ItemLevels::new();
    for (level, list) in (2..).zip(LISTS) {
        for line in list.lines().filter(|line| !line.starts_with('#')) {
            let (group, names) = line.split_once(": ").expect("group: names");
            levels.extend(names.split(' ').map(|name| ((group, name), Level(level))));
        }
    }
    levels
}
