//! The folder of a node as the repository keeps it, with each file compressed.

use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use mews_core::daemon::plan;
use tempfile::TempDir;

/// The files below a folder, relative to it.
pub fn list_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).expect("a readable folder") {
            let path = entry.expect("a readable folder").path();
            if path.is_dir() {
                folders.push(path);
            } else {
                files.push(path.strip_prefix(folder).expect("it is below").to_owned());
            }
        }
    }
    files
}

pub(super) fn write_private(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("a writable folder");
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(plan::SECRET_MODE).open(path);
    file.expect("a writable folder").write_all(bytes).expect("there is space");
}

pub fn pack_folder(folder: &Path, packed: &Path) {
    for file in list_files(folder) {
        let bytes = fs::read(folder.join(&file)).expect("a readable file");
        let compressed = zstd::encode_all(&bytes[..], 19).expect("bytes in memory");
        write_private(&packed.join(file).with_added_extension("zst"), &compressed);
    }
}

pub fn unpack_folder(packed: &Path) -> Arc<TempDir> {
    let dir = tempfile::Builder::new().prefix("mews-").tempdir().expect("a directory");
    for file in list_files(packed) {
        let compressed = fs::read(packed.join(&file)).expect("a readable file");
        let bytes = zstd::decode_all(&compressed[..]).expect("a compressed file");
        write_private(&dir.path().join(file.with_extension("")), &bytes);
    }
    Arc::new(dir)
}
