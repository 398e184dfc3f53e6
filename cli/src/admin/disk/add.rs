//! `mews disk add`: prepares a directory, and lists it in the configuration file of this machine's
//! node.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Component, Path, PathBuf},
};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::api::NodeResp;
use mews_base::{
    shell,
    size::{self, BinarySize},
};
use mews_daemon::{
    config::{self, MeasuredDir, round_capacity},
    folder::LastStart,
    plan,
};
use mews_local::User;
use mews_store::block::dirs::{MARKER_FILE, MARKER_TEXT};
use serde_json::json;

use super::service;
use crate::{
    admin::{Client, Failure, Output, fetch_status, value::shorten_id},
    client::read_text,
    page::Page,
};

/// Add a data disk to the node on this machine. The node starts using it after a restart.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "add", example = "  {command_name} /mnt/disk2")]
pub(super) struct DiskAdd {
    /// new or empty directory on the mounted disk, owned by the user that runs the node
    #[argh(positional)]
    directory: PathBuf,
    /// allow a directory on the system disk, or on a disk that the node already uses
    #[argh(switch)]
    force: bool,
}

/// The files of the node that answers.
struct LocalNode<'a> {
    dir: Option<&'a str>,
    /// It may not exist yet.
    config: PathBuf,
    /// The user of the daemon, if it has started here.
    user: Option<User>,
}

pub(super) fn add_disk(client: &Client, args: &DiskAdd) -> Result<Output, Failure> {
    let status = fetch_status(client)?;
    let node = status.nodes.iter().find(|it| it.id == status.node);
    let node = node.ok_or_else(|| Failure::failed("the node does not report itself"))?;
    let local = find_local_node(client)?;
    let is_packaged = service::is_packaged(&local.config);
    // The node's user can write any path into its directory's record, so root opens only the file
    // of a package.
    if local.dir.is_some() && local.config != Path::new(plan::SYSTEM_CONFIG) {
        local.assume_user()?;
    }
    let old = read_config(&local.config)?;
    let path = to_absolute(&args.directory)?;
    let own_data = to_absolute(&Path::new(local.dir.unwrap_or(".")).join(plan::DATA_DIR))?;
    let mut present = config::list_data_dirs(&old, Some(&own_data));
    if present.is_empty() {
        present.push(own_data);
    }
    let bytes = check_disk(&path, &present, local.user, args.force)?;
    check_dirs_in_use(node, &present, &local.config)?;
    let first_bytes = measure_first_disk(node)?;
    let new = config::add_data_dir(&old, first_bytes, MeasuredDir { path: &path, bytes });
    let name = local.config.display();
    let new = new.ok_or_else(|| {
        Failure::Failed(format!(
            "cannot change data_dir in {name}. Correct the errors of `mewsd check`, or add the \
             directory by hand and run `mewsd init-disk`"
        ))
    })?;

    let cannot_write = |error: io::Error| {
        Failure::Failed(format!(
            "cannot write {name}: {error}. If it belongs to root, use sudo, and name it with \
             --config"
        ))
    };
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(plan::SECRET_MODE);
    let open = || options.open(&local.config).map_err(cannot_write);
    // A new file follows the marker, so that an unwritable disk leaves none.
    let opened = if mews_local::may_exist(&local.config) { Some(open()?) } else { None };
    if is_packaged {
        service::allow_writing(&path)?;
    }
    local.assume_user()?;
    write_marker(Path::new(&path))
        .map_err(|error| explain_disk_error(&path, local.user, &error))?;
    let file = match opened {
        Some(file) => file,
        None => open()?,
    };
    mews_local::write_in_place(&file, old.as_bytes(), new.as_bytes()).map_err(cannot_write)?;

    let page = Page::new().line(format!("Added {path} ({}) to {name}.", BinarySize(bytes)));
    let restart = service::format_restart(local.dir, &local.config);
    let json = json!({ "path": path, "bytes": bytes, "config": name.to_string() });
    Ok(Output::with_page(json, page.append(show_next_steps(node, bytes, &restart))))
}

fn show_next_steps(node: &NodeResp, bytes: u64, restart: &str) -> Page {
    let page = Page::new()
        .blank_line()
        .line("Restart the node, which then uses the disk:")
        .line(format!("  {restart}"));
    let Some(capacity) = node.role.as_ref().and_then(|role| role.capacity) else { return page };
    let capacity = size::format_exact(round_capacity(capacity.saturating_add(bytes)));
    page.line("Tell the cluster of the new capacity:")
        .line(format!("  mews node set {} --capacity {capacity}", shorten_id(&node.id)))
        .line("If the old disks are full, move a share of their data to the new one:")
        .line("  mews repair rebalance --wait")
        .line("The other copies need room, too. `mews stats` shows which disk limits the store.")
}

impl LocalNode<'_> {
    fn assume_user(&self) -> Result<(), Failure> {
        self.user.map_or(Ok(false), User::assume).map(drop).map_err(Failure::Failed)
    }
}

fn find_local_node(client: &Client) -> Result<LocalNode<'_>, Failure> {
    if let Some(config) = client.node_config() {
        let user = mews_local::find_node_user(config::list_dirs(&read_config(config)?));
        return Ok(LocalNode { dir: None, config: config.to_owned(), user });
    }
    let dir = client.node_dir().and_then(Path::to_str).ok_or_else(|| {
        Failure::usage("run this command on the machine of the disk, without --admin and --token")
    })?;
    let last = read_config(&Path::new(dir).join(plan::META_DIR).join(plan::LAST_START_FILE))?;
    let last = LastStart::parse(&last).ok_or_else(|| {
        Failure::failed("the node has not recorded its configuration file; name it with --config")
    })?;
    let own = Path::new(dir).join(plan::CONFIG_FILE);
    if last.config.is_none() && config::is_complete(&read_config(&own)?) == Some(true) {
        return Err(Failure::Failed(format!(
            "the node ignores {}, which has a metadata_dir. Remove that file or that option",
            own.display()
        )));
    }
    let config = last.config.map_or(own, PathBuf::from);
    Ok(LocalNode { dir: Some(dir), config, user: mews_local::find_folder_user(dir) })
}

/// A missing file is empty.
fn read_config(path: &Path) -> Result<String, Failure> {
    match read_text(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Failure::Failed(format!("cannot read {}: {error}", path.display())))
        }
        text => Ok(text.unwrap_or_default()),
    }
}

fn to_absolute(path: &Path) -> Result<String, Failure> {
    let absolute = std::path::absolute(path).and_then(|path| resolve_parents(&path));
    match absolute.as_deref().map(Path::to_str) {
        Ok(Some(text)) if !text.contains(char::is_control) => Ok(text.to_owned()),
        Ok(_) | Err(_) => Err(Failure::Usage(format!("invalid directory {path:?}"))),
    }
}

/// With `..`, a path would depend on the working directory of this command, and systemd would
/// ignore it.
fn resolve_parents(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        resolved.push(part);
        if part == Component::ParentDir {
            resolved = fs::canonicalize(&resolved)?;
        }
    }
    Ok(resolved)
}

/// Refuses a file that lacks a directory of the running node, because the restart would lose that
/// disk. The file may have been edited or deleted, or the node may see other paths, as in a
/// container.
fn check_dirs_in_use(node: &NodeResp, listed: &[String], config: &Path) -> Result<(), Failure> {
    let resolve = |dir: &str| fs::canonicalize(dir).unwrap_or_else(|_| PathBuf::from(dir));
    for disk in node.disks.iter().filter(|disk| disk.kind == "data") {
        let is_listed = listed.iter().any(|dir| resolve(dir) == resolve(&disk.path));
        // A relative path begins at the daemon's working directory, which is unknown here.
        if !is_listed && Path::new(&disk.path).is_absolute() {
            return Err(Failure::Failed(format!(
                "the node uses {}, but would not with {}. Correct that file, or restart the node \
                 first. For a container, run this command in it",
                disk.path,
                config.display()
            )));
        }
    }
    Ok(())
}

fn measure_first_disk(node: &NodeResp) -> Result<u64, Failure> {
    let mut disks = node.disks.iter().filter(|disk| disk.kind == "data");
    disks.find_map(|disk| Some(disk.space.as_ref()?.total)).ok_or_else(|| {
        Failure::failed("the node reports no working data disk; see `mews disk list`")
    })
}

/// Refuses a directory with which the node would not start, or gain no space. Returns the size of
/// its file system.
fn check_disk(
    path: &str,
    present: &[String],
    user: Option<User>,
    force: bool,
) -> Result<u64, Failure> {
    let failed = |error| explain_disk_error(path, user, &error);
    if present.iter().any(|dir| Path::new(path).starts_with(dir)) {
        return Err(Failure::Failed(format!(
            "the node has {path} already. If `mews disk list` lacks it, restart the node"
        )));
    }
    let existing = Path::new(path)
        .ancestors()
        .find(|dir| mews_local::may_exist(dir))
        .unwrap_or(Path::new("/"));
    let found = fs::metadata(existing).map_err(failed)?;
    let real = fs::canonicalize(existing).map_err(failed)?;
    for used in real.ancestors() {
        if mews_local::examine(used.join(plan::OWNER_FILE)).map_err(failed)?.is_some() {
            return Err(Failure::Failed(format!(
                "{} has the files of a node. Name a directory outside it",
                used.display()
            )));
        }
    }
    // Desktops mount disks below `/run`, which is in memory. In a container, `/etc/hosts` is on the
    // system disk of the host.
    let mut others = present.iter().map(String::as_str).chain(["/", "/run", "/etc/hosts"]);
    if !force && others.any(|other| fs::metadata(other).is_ok_and(|it| it.dev() == found.dev())) {
        return Err(Failure::Failed(format!(
            "{path} is on the system disk, or on one that the node has already. Mount the new \
             disk there, or add --force"
        )));
    }
    let is_shared = found.mode() & 0o022 != 0;
    if user.is_some_and(|user| !user.is_root() && user.id() != found.uid()) && !is_shared {
        return Err(failed(ErrorKind::PermissionDenied.into()));
    }
    if let Some(name) = find_foreign_file(Path::new(path)).map_err(failed)? {
        return Err(Failure::Failed(format!(
            "{path} is not empty: it contains {name:?}. Name a new folder, such as {path}/mews"
        )));
    }
    let space = rustix::fs::statvfs(existing).map_err(|error| failed(error.into()))?;
    Ok(space.f_blocks.saturating_mul(space.f_frsize))
}

fn find_foreign_file(dir: &Path) -> io::Result<Option<String>> {
    if !dir.try_exists()? {
        return Ok(None);
    }
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name != MARKER_FILE && !plan::is_system_entry(&name) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn write_marker(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(plan::DIR_MODE).create(dir)?;
    let mut file = File::create(dir.join(MARKER_FILE))?;
    file.write_all(MARKER_TEXT)?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}

fn explain_disk_error(path: &str, user: Option<User>, error: &io::Error) -> Failure {
    match user {
        Some(user) if error.kind() == ErrorKind::PermissionDenied => Failure::Failed(format!(
            "the node's user may not write to {path}. Give it that directory, and try again:\n\
             sudo install -d -o {} {}",
            user.name(),
            shell::quote(path)
        )),
        Some(_) | None => Failure::Failed(format!("cannot use {path}: {error}")),
    }
}
