//! Chooses the path of the file for an object key.
//!
//! The path is `BUCKET/KEY` wherever possible. But a key may have a part that no file can be
//! called, such as `..`. Two keys may also need one name: `a` and `a/b`, or `readme` and `README`
//! on exFAT. Such a part gets a *substitute* with a hash, such as `readme~711a6108`.
//!
//! Only the file system knows which names it refuses, and which it takes for equal. So each name is
//! first created as an empty file or folder in the *mirror*, a temporary tree on the same disk. The
//! creation tests the name. The empty file also *reserves* the name: no other key can create it
//! again, until the real file is in place.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
};

use mews_admin_api::api::BucketRecord;
use mews_domain::digest;

use crate::{
    durable::{Root, parent_of},
    error::BackupError,
    format::{BucketState, CATALOG_DIR, FOUND_DIR},
};

const MIRROR_DIR: &str = ".mews/incoming/tree";

/// The longest name of a file, in bytes.
const NAME_MAX: usize = 255;

/// The longest path below the backup. Linux allows 4096 bytes; the rest is for the backup's own
/// path.
const PATH_MAX: usize = 2048;

/// A substitute keeps at most this many bytes of the name. With the hash and the extension, it then
/// fits into the 143 bytes that eCryptfs allows.
const STEM_MAX: usize = 100;
const EXTENSION_MAX: usize = 10;

/// How many substitutes are tried for one name before the key counts as a failure.
const SUBSTITUTES_MAX: u32 = 100;

/// From this attempt on, a substitute has only ASCII characters.
const ASCII_ATTEMPT: u32 = 2;

/// From this attempt on, a substitute has no dot before its extension. Windows refuses every name
/// that begins with a device and a dot, such as `aux.min.js`.
const DOTLESS_ATTEMPT: u32 = 3;

/// Chooses the name of a bucket's folder. `previous` has the buckets of the previous run.
///
/// The name is a global alias. Among several aliases, the one that had a folder in the previous run
/// wins. Otherwise, a new alias would make the run copy the whole bucket again. Without a global
/// alias, the name is `LOCAL_ALIAS~ID`.
pub fn name_bucket(bucket: &BucketRecord, previous: &[BucketState]) -> String {
    let is_valid = |alias: &&String| mews_domain::bucket::name::check(alias).is_ok();
    let is_folder = |alias: &&String| previous.iter().any(|state| state.folder == **alias);
    let aliases = || bucket.global_aliases.iter().filter(is_valid);
    if let Some(alias) = aliases().find(is_folder).or_else(|| aliases().next()) {
        return alias.clone();
    }
    let local = bucket.grants.iter().flat_map(|grant| &grant.local_aliases).find(is_valid);
    let id: String = bucket.id.chars().filter(char::is_ascii_alphanumeric).take(16).collect();
    format!("{}~{id}", local.map_or("bucket", String::as_str))
}

/// Returns `name`, or a substitute if the file system refuses a folder of that name, as NTFS does
/// for `aux.example.org`. A bucket that had the substitute in the previous run keeps it.
pub fn fit_bucket_name(root: &Root, name: String, previous: &[BucketState]) -> String {
    let substitute = build_substitute(&name, DOTLESS_ATTEMPT);
    if previous.iter().any(|state| state.folder == substitute) {
        return substitute;
    }
    // The folder of the bucket's catalog serves as the test. If that folder stays empty, a later
    // run removes it.
    match fs::create_dir_all(root.join(&format!("{CATALOG_DIR}/{name}"))) {
        Err(error) if is_refusal(&error) && error.kind() != ErrorKind::AlreadyExists => substitute,
        // Any other error occurs again, and is reported, when the bucket is copied.
        Ok(()) | Err(_) => name,
    }
}

/// Whether a part of a key can be the name of a file on some file system.
fn is_possible_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() <= NAME_MAX && !name.contains(['\0', '/'])
}

/// The names to try for one part of a key: the part itself if possible, then its substitutes.
fn list_candidates(name: &str) -> impl Iterator<Item = String> {
    let original = if is_possible_name(name) { Some(name.to_owned()) } else { None };
    let substitutes = (1..=SUBSTITUTES_MAX).map(move |attempt| build_substitute(name, attempt));
    original.into_iter().chain(substitutes)
}

/// Builds a substitute: `12:30.jpg` becomes `12_30~581be28f.jpg`, and at the second attempt
/// `12_30~581be28f-2.jpg`. Attempts are counted from 1, and later ones replace more characters.
fn build_substitute(name: &str, attempt: u32) -> String {
    let (stem, extension) = split_extension(name);
    let is_replaced = |letter: char| {
        letter.is_control()
            || "\"*/:<>?\\|".contains(letter)
            || (attempt >= ASCII_ATTEMPT && !letter.is_ascii())
            || (attempt >= DOTLESS_ATTEMPT && letter == '.')
    };
    let stem = stem[..stem.floor_char_boundary(STEM_MAX)].replace(is_replaced, "_");
    let number = if attempt > 1 { format!("-{attempt}") } else { String::new() };
    format!("{stem}~{}{number}{extension}", &digest::sha256_hex(name.as_bytes())[..8])
}

/// Splits `cat.jpg` into `cat` and `.jpg`. Only a few letters or digits count as an extension.
fn split_extension(name: &str) -> (&str, &str) {
    let is_extension = |text: &str| {
        (1..=EXTENSION_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    match name.rfind('.') {
        Some(dot) if is_extension(&name[dot + 1..]) => name.split_at(dot),
        Some(_) | None => (name, ""),
    }
}

/// Splits `a/b/c` into the folders `a/b` and the name `c`. A key whose path could become too long
/// is not split. It is then one name with slashes, which gets a short substitute.
fn split_key(key: &str) -> (Option<&str>, &str) {
    // At worst, each folder gets a substitute. The bucket and the last name also need room.
    let longest_path = key.len() + key.matches('/').count() * "~12345678-100".len();
    let fits = longest_path < PATH_MAX - 2 * NAME_MAX;
    match key.rsplit_once('/') {
        Some((folders, name)) if fits => (Some(folders), name),
        Some(_) | None => (None, key),
    }
}

/// Whether an error means that the file system does not accept a name, and not that the disk has
/// failed. The list is long, because each FUSE driver uses another error for an invalid name.
pub fn is_refusal(error: &io::Error) -> bool {
    use ErrorKind::{AlreadyExists, InvalidFilename, InvalidInput, IsADirectory, NotFound};
    matches!(error.kind(), AlreadyExists | InvalidFilename | InvalidInput | IsADirectory | NotFound)
        || error.raw_os_error() == Some(rustix::io::Errno::ILSEQ.raw_os_error())
}

/// The kinds of different names that the file system takes for equal. The test creates the folder
/// `.Café`, and looks for it in lower case, with a combining accent, and with a final dot.
pub fn list_equal_names(root: &Root) -> Result<Vec<String>, BackupError> {
    root.create_folders(&mirror_file(".Caf\u{e9}"))?;
    let spellings = [("case", ".caf\u{e9}"), ("accents", ".Cafe\u{301}"), ("dots", ".Caf\u{e9}.")];
    // An error does not prove that the names differ: the file system may refuse such a name.
    let is_absent = |name| matches!(root.join(&mirror_file(name)).try_exists(), Ok(false));
    let equal = spellings.into_iter().filter(|(_, name)| !is_absent(name));
    Ok(equal.map(|(kind, _)| kind.to_owned()).collect())
}

/// The file in the mirror that reserves this path.
pub fn mirror_file(path: &str) -> String {
    format!("{MIRROR_DIR}/{path}")
}

/// Chooses and reserves the paths for the keys of one bucket, during one run.
pub struct PathChooser<'a> {
    root: &'a Root,
    /// The name of the bucket's folder.
    bucket: &'a str,
    run: u64,
    /// The device number of the backup's disk. A folder on another device is a mount point, and is
    /// not used.
    device: u64,
    /// The number of unknown files that were moved out of the place of an object.
    pub set_aside: u64,
    /// The folders of the previous key, from the bucket downwards: each as a part of the key, with
    /// the path chosen for it. Keys come in sorted order, so the next key usually shares most of
    /// them.
    folders: Vec<(String, String)>,
}

impl<'a> PathChooser<'a> {
    pub fn new(root: &'a Root, bucket: &'a str, run: u64) -> Result<Self, BackupError> {
        let device = root.attempt("examine", "", |path| fs::metadata(path))?.dev();
        Ok(Self { root, bucket, run, device, set_aside: 0, folders: Vec::new() })
    }

    /// Whether a path is exactly `BUCKET/KEY`, without a substitute.
    pub fn is_plain(&self, key: &str, path: &str) -> bool {
        path.split_once('/') == Some((self.bucket, key))
    }

    /// Chooses and reserves the best free path for a key. `own` is the path that the key has from
    /// an earlier run. That path is returned, without a reservation, if no better one has become
    /// free.
    pub fn choose_file(&mut self, key: &str, own: Option<&str>) -> Result<String, BackupError> {
        let (folders, name) = split_key(key);
        let parent = self.choose_parent(folders)?;
        let best = format!("{parent}/{name}");
        if self.is_plain(key, &best) && is_possible_name(name) {
            self.set_aside_unknown_file(&best)?;
        }
        self.find_path(&parent, name, |path| {
            if Some(path) == own { Ok(true) } else { self.reserve_file(path) }
        })
    }

    /// Tries to reserve a path for a file. Returns false if the name is refused or taken.
    fn reserve_file(&self, path: &str) -> Result<bool, BackupError> {
        let mirror = mirror_file(path);
        match File::create_new(self.root.join(&mirror)) {
            Ok(_) => {}
            Err(error) if is_refusal(&error) => return Ok(false),
            Err(error) => return Err(self.root.build_error("create", &mirror, error)),
        }
        // The mirror has only the names of this run, so the real tree must be checked, too.
        let is_free = self.root.examine(path)?.is_none();
        if !is_free {
            self.root.remove_file(&mirror)?;
        }
        Ok(is_free)
    }

    /// Frees the path `BUCKET/KEY` for a key that has no file there according to the backup's
    /// index.
    ///
    /// A file at this path may remain from an object whose line in the backup's index was damaged.
    /// If the file stayed, people would take it for the current version. So the file moves to
    /// `.mews/found`.
    ///
    /// The file stays if it may belong to another key. That is possible if its name looks like a
    /// substitute, or if the file system takes some different names for equal.
    fn set_aside_unknown_file(&mut self, path: &str) -> Result<(), BackupError> {
        // An error means that the file system refuses the name, so no such file exists.
        let is_taken =
            fs::symlink_metadata(self.root.join(path)).is_ok_and(|found| found.is_file());
        let may_be_substitute = path.contains('~');
        if is_taken && !may_be_substitute && list_equal_names(self.root)?.is_empty() {
            let found = format!("{FOUND_DIR}/{}/{path}", self.run);
            self.root.create_folders(parent_of(&found))?;
            self.root.attempt("move", path, |path| fs::rename(path, self.root.join(&found)))?;
            self.set_aside += 1;
        }
        Ok(())
    }

    /// Fails if somebody has replaced a folder above this file by a symbolic link or a mount point.
    /// A rename of the file would then change files outside the backup.
    pub fn check_parents(&self, file: &str) -> Result<(), BackupError> {
        for (slash, _) in file.match_indices('/') {
            let folder = &file[..slash];
            let Some(found) = self.root.examine(folder)? else { continue };
            if found.is_symlink() || (found.is_dir() && found.dev() != self.device) {
                return Err(BackupError::ReplacedFolder(self.root.join(folder)));
            }
        }
        Ok(())
    }

    /// Creates the folder for a key that ends with a slash, or the bucket's folder for the empty
    /// key. Returns the path, with a final slash.
    pub fn create_folder(&mut self, key: &str) -> Result<String, BackupError> {
        let (folders, _) = split_key(key);
        let path = self.choose_parent(folders)?;
        self.root.create_folders(&path)?;
        Ok(format!("{path}/"))
    }

    /// Chooses and reserves the path for the folders of a key, such as `a/b`, below the bucket.
    fn choose_parent(&mut self, folders: Option<&str>) -> Result<String, BackupError> {
        if self.folders.is_empty() {
            self.root.create_folders(MIRROR_DIR)?;
        }
        let mut names = vec![self.bucket];
        if let Some(folders) = folders {
            names.extend(folders.split('/'));
        }
        let mut parent = String::new();
        for (depth, name) in names.into_iter().enumerate() {
            let is_known = self.folders.get(depth).is_some_and(|(known, _)| known == name);
            if !is_known {
                let path = self.find_path(&parent, name, |path| self.reserve_folder(path))?;
                self.folders.truncate(depth);
                self.folders.push((name.to_owned(), path));
            }
            parent.clone_from(&self.folders[depth].1);
        }
        Ok(parent)
    }

    /// Tries to reserve a path for a folder. Keys may share a folder. Returns false if the name is
    /// refused, or taken by anything other than an ordinary folder.
    fn reserve_folder(&self, path: &str) -> Result<bool, BackupError> {
        let mirror = mirror_file(path);
        match fs::create_dir(self.root.join(&mirror)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                return Ok(self.root.examine(&mirror)?.is_some_and(|found| found.is_dir()));
            }
            Err(error) if is_refusal(&error) => return Ok(false),
            Err(error) => return Err(self.root.build_error("create", &mirror, error)),
            Ok(()) => {}
        }
        // A symbolic link or another disk would lead out of the backup.
        let is_usable = |found: fs::Metadata| found.is_dir() && found.dev() == self.device;
        if self.root.examine(path)?.is_none_or(is_usable) {
            return Ok(true);
        }
        self.root.remove_empty_folder(&mirror)?;
        Ok(false)
    }

    /// Tries `name` and then its substitutes below `parent`. Returns the first path that `reserve`
    /// accepts.
    fn find_path(
        &self,
        parent: &str,
        name: &str,
        reserve: impl Fn(&str) -> Result<bool, BackupError>,
    ) -> Result<String, BackupError> {
        for candidate in list_candidates(name) {
            let path = if parent.is_empty() { candidate } else { format!("{parent}/{candidate}") };
            if reserve(&path)? {
                return Ok(path);
            }
        }
        Err(BackupError::NoFileName { name: name.to_owned(), parent: self.root.join(parent) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_names_get_substitutes_that_keep_their_extension() {
        let first = |name| list_candidates(name).next().unwrap();
        assert_eq!(
            [first("a:b.jpg"), first(".."), first("")],
            ["a:b.jpg", "..~5ec1f7e7", "~e3b0c442"]
        );
        let long = format!("{}.jpeg", "é".repeat(200));
        assert!(first(&long).len() < 143 && first(&long).ends_with(".jpeg"));
        assert!(build_substitute("a:é?.jpg", 1).starts_with("a_é_~"));
        assert!(build_substitute("a:é?.jpg", 2).is_ascii());
    }

    #[test]
    fn bucket_with_a_refused_name_gets_a_substitute_and_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        // Every file system refuses this one.
        let fitted = fit_bucket_name(&root, format!("aux.{}.org", "a".repeat(300)), &[]);
        assert!(fitted.starts_with("aux_a") && fitted.len() < NAME_MAX, "{fitted}");

        let name = "aux.example.org";
        assert_eq!(fit_bucket_name(&root, name.to_owned(), &[]), name);
        let previous = [BucketState { folder: build_substitute(name, 3), ..Default::default() }];
        assert_eq!(fit_bucket_name(&root, name.to_owned(), &previous), previous[0].folder);
    }

    #[test]
    fn names_of_windows_devices_get_a_substitute_without_them() {
        let is_device = |name: &String| name.split('.').next() == Some("aux");
        let accepted = list_candidates("aux.min.js").find(|name| !is_device(name)).unwrap();
        assert!(accepted.starts_with("aux_min~") && accepted.ends_with(".js"), "{accepted}");
    }
}
