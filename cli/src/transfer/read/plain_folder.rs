//! Lists the files of an ordinary folder as objects, for `mews restore DIR --to BUCKET`.
//!
//! The path of a file below the folder becomes its key. A file that cannot be uploaded, such as a
//! symbolic link, is still listed, with the reason. So the restore reports that file, and does not
//! skip it silently.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use mews_admin_api::api::{HeaderRecord, ObjectRecord};
use mews_backup::{Entry, Folder, MissingReason};
use mews_base::{date, time::Timestamp};

use crate::transfer::model::version::SourceFile;

/// The `Content-Type` for each extension. Without the right type, browsers would not show these
/// files.
const CONTENT_TYPES: [(&[&str], &str); 23] = [
    (&["avif"], "image/avif"),
    (&["css"], "text/css"),
    (&["csv"], "text/csv"),
    (&["gif"], "image/gif"),
    (&["heic"], "image/heic"),
    (&["htm", "html"], "text/html"),
    (&["ico"], "image/vnd.microsoft.icon"),
    (&["jpeg", "jpg"], "image/jpeg"),
    (&["js", "mjs"], "text/javascript"),
    (&["json"], "application/json"),
    (&["mov"], "video/quicktime"),
    (&["mp3"], "audio/mpeg"),
    (&["mp4"], "video/mp4"),
    (&["ogg"], "audio/ogg"),
    (&["pdf"], "application/pdf"),
    (&["png"], "image/png"),
    (&["svg"], "image/svg+xml"),
    (&["txt"], "text/plain"),
    (&["wasm"], "application/wasm"),
    (&["webm"], "video/webm"),
    (&["webp"], "image/webp"),
    (&["woff2"], "font/woff2"),
    (&["xml"], "application/xml"),
];

/// Lists the files whose keys begin with `prefix`, in the order of their keys. An empty folder
/// becomes a key that ends with a slash.
pub fn list_files<'a>(
    dir: &Path,
    prefix: &'a str,
) -> Result<impl Iterator<Item = SourceFile> + use<'a>, String> {
    let listed = list_children(dir, "", prefix);
    // A stack of the files and folders that are still to visit. The smallest key is on top.
    let mut pending = listed.map_err(|error| format!("cannot list {}: {error}", dir.display()))?;
    Ok(std::iter::from_fn(move || {
        loop {
            let (key, path) = pending.pop()?;
            if !key.ends_with('/') {
                return Some(describe_file(path, key));
            }
            // A backup must not be uploaded, because its folder `.mews` may contain the secrets of
            // access keys.
            match Folder::is_backup(&path) {
                Ok(false) => {}
                Ok(true) => {
                    let reason = "a backup; restore it by its own path".to_owned();
                    return Some(build_unreadable(key, reason));
                }
                Err(error) => return Some(build_unreadable(key, format!("cannot list {error}"))),
            }
            match list_children(&path, &key, prefix) {
                Ok(children) if children.is_empty() && key.starts_with(prefix) => {
                    return Some(describe_file(path, key));
                }
                Ok(children) => pending.extend(children),
                Err(error) => {
                    return Some(build_unreadable(key, format!("cannot list it: {error}")));
                }
            }
        }
    }))
}

/// The keys and paths of the children of `dir`, whose own key is `parent`, in descending order. A
/// child is included if its key has the prefix, or if it is a folder on the way to the prefix.
fn list_children(dir: &Path, parent: &str, prefix: &str) -> io::Result<Vec<(String, PathBuf)>> {
    let mut children = Vec::new();
    for child in fs::read_dir(dir)? {
        let child = child?;
        let slash = if child.file_type()?.is_dir() { "/" } else { "" };
        let key = format!("{parent}{}{slash}", child.file_name().to_string_lossy());
        if key.starts_with(prefix) || (!slash.is_empty() && prefix.starts_with(&key)) {
            children.push((key, child.path()));
        }
    }
    children.sort_unstable_by(|one, other| other.cmp(one));
    Ok(children)
}

/// Stands for a file or folder that cannot be uploaded, for this reason.
fn build_unreadable(key: String, reason: String) -> SourceFile {
    let object = ObjectRecord { key, ..ObjectRecord::default() };
    let entry =
        Entry { object, missing: Some(MissingReason::NotCopied(reason)), ..Entry::default() };
    SourceFile { entry, path: None, is_from_backup: false }
}

/// Describes a file, or an empty folder, as an object with this key.
pub fn describe_file(path: PathBuf, key: String) -> SourceFile {
    let found = match fs::symlink_metadata(&path) {
        Err(error) => Err(error.to_string()),
        // The key was converted to UTF-8, so it differs from the path if that conversion had
        // losses.
        Ok(_) if !path.ends_with(&key) => Err("its name is not UTF-8".to_owned()),
        Ok(found) if found.is_symlink() => Err("a symbolic link".to_owned()),
        Ok(found) if !found.is_file() && !found.is_dir() => Err("no regular file".to_owned()),
        Ok(found) => Ok(found),
    };
    let found = match found {
        Ok(found) => found,
        Err(reason) => return build_unreadable(key, reason),
    };
    let since = found.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified = date::to_iso8601(Timestamp(0).after(since.unwrap_or_default()));
    let mut object = ObjectRecord { key, modified, ..ObjectRecord::default() };
    if let Some(content_type) = guess_content_type(&object.key) {
        object
            .headers
            .insert("content-type".to_owned(), HeaderRecord::Text(content_type.to_owned()));
    }
    let mut content_path = None;
    if found.is_file() {
        object.size = found.len();
        content_path = Some(path);
    }
    SourceFile {
        entry: Entry { object, ..Entry::default() },
        path: content_path,
        is_from_backup: false,
    }
}

/// The media type for the extension of a key, if it is a common one.
fn guess_content_type(key: &str) -> Option<&'static str> {
    let (_, extension) = key.rsplit_once('.')?;
    let extension = extension.to_ascii_lowercase();
    let known = CONTENT_TYPES.iter().find(|(extensions, _)| extensions.contains(&&*extension));
    known.map(|(_, content_type)| *content_type)
}
