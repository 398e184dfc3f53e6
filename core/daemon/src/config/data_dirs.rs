//! Reads `data_dir`: one path, or a list of directories with their capacities.

use mews_store::block::files::DataDir;

use super::{
    keys::DATA_DIR,
    read_path,
    reader::{ConfigReader, Located, Table},
    trim_slashes,
};

/// An entry without a path stands for `own_data`, the directory `data` of the node's folder. A
/// complete file has no folder.
pub(super) fn read_data_dirs(
    reader: &mut ConfigReader<'_>,
    top: Table<'_, '_>,
    own_data: Option<&str>,
) -> Vec<DataDir> {
    let own_data = if top.has("metadata_dir") { None } else { own_data };
    let before = reader.errors.len();
    let Some(Located { line, value }) = reader.text_or_tables(top, &DATA_DIR) else {
        if reader.errors.len() == before {
            reader.error(
                "data_dir is missing; set the directory of the data blocks, or a list of \
                 directories",
            );
        }
        return Vec::new();
    };
    let tables = match value {
        Ok(path) if path.is_empty() => {
            reader.error_at(line, "data_dir is empty");
            return Vec::new();
        }
        Ok(path) => {
            reader.check_literal("data_dir", &Located { line, value: path.clone() });
            return vec![DataDir { path: trim_slashes(&path), capacity: 1, read_only: false }];
        }
        Err(tables) => tables,
    };
    if tables.is_empty() {
        reader.error_at(line, "data_dir is an empty list");
    }
    let several = tables.len() > 1;
    let mut dirs: Vec<DataDir> = Vec::new();
    for Located { line, value: table } in tables {
        let Some(dir) = read_data_dir(reader, table, line, several, own_data) else { continue };
        if dirs.iter().any(|other| other.path == dir.path) {
            reader.error_at(line, format!("data_dir lists {} twice", dir.path));
        }
        dirs.push(dir);
    }
    dirs
}

fn read_data_dir(
    reader: &mut ConfigReader<'_>,
    table: Table<'_, '_>,
    line: usize,
    several: bool,
    own_data: Option<&str>,
) -> Option<DataDir> {
    let before = reader.errors.len();
    let read_only = reader.bool(table, "read_only").unwrap_or(false);
    let capacity = reader.size(table, "capacity");
    let path = read_path(reader, table, "path");
    if reader.errors.len() > before {
        return None;
    }
    let Some(path) = path.or_else(|| own_data.map(str::to_owned)) else {
        reader.error_at(line, "path is missing in data_dir");
        return None;
    };
    match capacity {
        Some(Located { line, value: 0 }) => {
            reader.error_at(line, format!("the capacity of {path} must be greater than 0"))
        }
        Some(_) if read_only => {
            reader.error_at(
                line,
                format!("{path} has both capacity and read_only = true; remove one"),
            );
        }
        None if several && !read_only => {
            reader.error_at(
                line,
                format!(
                    "{path} needs a capacity or read_only = true, because data_dir lists several \
                     directories"
                ),
            );
        }
        Some(_) | None => {}
    }
    let capacity = capacity.map_or(1, |capacity| capacity.value);
    Some(DataDir { path, capacity, read_only })
}
