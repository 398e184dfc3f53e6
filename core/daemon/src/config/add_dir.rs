//! Adds a directory to `data_dir` in the text of a configuration file, for `mews disk add`.

use mews_base::size;
use mews_cluster::options::ValueType;
use mews_store::block::files::DataDir;
use toml::de::DeTable;

use super::{copy::format_value, data_dirs::read_data_dirs, keys::TOP_LEVEL, reader::ConfigReader};

/// Stands for an entry without a path, which follows the node's folder. No real path has this
/// character.
const OWN_DATA: &str = "\0";

/// A directory, and the size of its file system.
#[derive(Clone, Copy, Debug)]
pub struct MeasuredDir<'a> {
    pub path: &'a str,
    pub bytes: u64,
}

impl MeasuredDir<'_> {
    fn to_data_dir(self) -> DataDir {
        DataDir {
            path: self.path.to_owned(),
            capacity: round_capacity(self.bytes),
            read_only: false,
        }
    }
}

/// Changes nothing but the value of `data_dir`. `first_bytes` becomes the capacity of the node's
/// present directory, if that has none. `None` if the file has errors, or the form `[[data_dir]]`.
pub fn add_data_dir(text: &str, first_bytes: u64, new: MeasuredDir<'_>) -> Option<String> {
    let first = MeasuredDir { path: OWN_DATA, bytes: first_bytes };
    let file = DeTable::parse(text).ok()?;
    let place = file.get_ref().get("data_dir").map(|value| value.span());
    let mut dirs = if place.is_some() { read_dirs(text)? } else { vec![first.to_data_dir()] };
    if let [only @ DataDir { capacity: 1, read_only: false, .. }] = &mut dirs[..] {
        only.capacity = round_capacity(first.bytes);
    }
    dirs.push(new.to_data_dir());
    let lines = dirs.iter().map(format_line).collect::<Option<Vec<String>>>()?;
    let value = place.clone().map_or("", |place| &text[place]);
    let mut lists = Vec::new();
    // A list with comments is continued, so that they stay. Its last element may lack the comma.
    if value.contains('#')
        && let Some(open) = value.strip_suffix(']')
    {
        let line = lines.last()?;
        lists.extend(["", "  ,\n"].map(|comma| format!("{open}{comma}{line}]")));
    }
    lists.push(format!("[\n{}]", lines.concat()));
    let mut texts = lists.into_iter().map(|list| match &place {
        Some(place) => format!("{}{list}{}", &text[..place.start], &text[place.end..]),
        None => format!("data_dir = {list}\n{text}"),
    });
    texts.find(|changed| read_dirs(changed).as_ref() == Some(&dirs))
}

fn read_dirs(text: &str) -> Option<Vec<DataDir>> {
    let mut reader = ConfigReader::new(text);
    let file = reader.parse()?;
    let top = reader.check_table(&TOP_LEVEL, &file);
    let dirs = read_data_dirs(&mut reader, top, Some(OWN_DATA));
    if reader.errors.is_empty() { Some(dirs) } else { None }
}

fn format_line(dir: &DataDir) -> Option<String> {
    let path = match dir.path.as_str() {
        OWN_DATA => String::new(),
        path => format!("path = {}, ", format_value(ValueType::Text, path)?),
    };
    Some(if dir.read_only {
        format!("  {{ {path}read_only = true }},\n")
    } else {
        format!("  {{ {path}capacity = \"{}\" }},\n", size::format_exact(dir.capacity))
    })
}

/// Keeps three digits.
pub fn round_capacity(bytes: u64) -> u64 {
    let unit = 10_u64.pow(bytes.checked_ilog10().unwrap_or(0).saturating_sub(2));
    bytes / unit * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(text: &str) -> Option<String> {
        add_data_dir(
            text,
            500_107_862_016,
            MeasuredDir { path: "/mnt/disk2", bytes: 8_001_563_222_016 },
        )
    }

    #[test]
    fn new_disk_is_added_to_each_form_of_the_option_and_all_else_stays() {
        let new = "  { path = \"/mnt/disk2\", capacity = \"8T\" },\n]";
        for (before, after) in [
            ("[s3_api]\n", "data_dir = [\n  { capacity = \"500G\" },\nNEW\n[s3_api]\n"),
            (
                "data_dir = [{ read_only = true }, { path = 'data', capacity = '2T' }]",
                "data_dir = [\n  { read_only = true },\n  { path = \"data\", capacity = \"2T\" },\nNEW",
            ),
            (
                "# mine\ndata_dir = '/d' # blocks\nblock_size = '4MiB'\n",
                "# mine\ndata_dir = [\n  { path = \"/d\", capacity = \"500G\" },\nNEW # blocks\nblock_size = '4MiB'\n",
            ),
            (
                "data_dir = [{ path = '/a', capacity = '2TiB' }, { path = '/b', read_only = true }]",
                "data_dir = [\n  { path = \"/a\", capacity = \"2TiB\" },\n  { path = \"/b\", read_only = true },\nNEW",
            ),
            (
                "data_dir = [\n{ path = '/a', capacity = '2T' }, # old\n]",
                "data_dir = [\n{ path = '/a', capacity = '2T' }, # old\nNEW",
            ),
            (
                "data_dir = [\n{ path = '/a', capacity = '2T' } # old\n]",
                "data_dir = [\n{ path = '/a', capacity = '2T' } # old\n  ,\nNEW",
            ),
        ] {
            assert_eq!(add(before), Some(after.replace("NEW", new)));
        }
    }

    #[test]
    fn file_that_would_become_invalid_is_left_alone() {
        for text in [
            "data_dir = '/mnt/disk2'",
            "[[data_dir]]\npath = '/a'\n",
            "data_dir = ",
            "metadata_dir = '/m'",
            "date_dir = '/a'",
        ] {
            assert_eq!(add(text), None, "{text}");
        }
    }
}
