//! Reports damage of the database and panics to the node, and replaces the database by its salvage.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use mews_core::{
    daemon::{plan, startup::StartupError},
    node::salvage::DatabaseReport,
    store::redb::{
        Db, OpenError,
        salvage::{SalvageOptions, SalvageReport, salvage_database},
    },
};
use redb::backends::FileBackend;
use tokio::sync::oneshot;

use crate::{
    db::{
        file::{DatabaseFile, measure_allocated},
        restore,
    },
    disk::{self, if_found},
    host::Host,
    runtime::Runtime,
    start::{
        abort::{self, AbortOnPanic},
        machine::system_error,
        store_dir::{StoreDir, open_private_file, startup_error},
    },
};

/// With a sound database, a check does no IO.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Makes the next start salvage the database.
pub(crate) fn request_salvage(meta: &Path) -> Result<(), StartupError> {
    let marker = meta.join(plan::SALVAGE_MARKER);
    File::create(&marker).map_err(startup_error(&marker))?;
    log::warn!("restarting to salvage the metadata database");
    Ok(())
}

/// The name under which a salvage at this time keeps the damaged file.
pub(crate) fn name_kept_file(options: SalvageOptions) -> String {
    [plan::DAMAGED_PREFIX, &plan::snapshot_name(options.now)].concat()
}

/// Performs [`Step::Salvage`](mews_core::daemon::start::Step::Salvage). The inner error has left
/// the database as it was.
pub(crate) fn replace_database(
    dir: &StoreDir,
    options: SalvageOptions,
) -> Result<Result<SalvageReport, String>, StartupError> {
    let database = dir.meta.join(plan::DATABASE);
    let fresh = database.with_extension("new");
    let remove = |path: &Path| if_found(fs::remove_file(path)).map_err(startup_error(path));
    remove(&fresh)?;
    let salvaged = copy_readable_rows(dir, &database, &fresh, options);
    if salvaged.is_ok() {
        let kept = dir.meta.join(name_kept_file(options));
        restore::replace_database(&fresh, &database, &kept)?;
        remove(&dir.meta.join(plan::DAMAGE_MARKER))?;
    } else {
        remove(&fresh)?;
    }
    remove(&dir.meta.join(plan::SALVAGE_MARKER))?;
    Ok(salvaged)
}

fn copy_readable_rows(
    dir: &StoreDir,
    database: &Path,
    fresh: &Path,
    options: SalvageOptions,
) -> Result<SalvageReport, String> {
    let damaged = File::open(database).map_err(|error| error.to_string())?;
    let damaged = DatabaseFile::new(damaged, Arc::clone(&dir.misses), Arc::clone(&dir.ballast));
    let damaged = damaged.map_err(|error| error.to_string())?;
    let fresh = open_private_file(fresh).map_err(|error| error.to_string())?;
    let fresh = FileBackend::new(fresh);
    salvage_database(&damaged, fresh, options).map_err(|error| match error {
        OpenError::Damaged(reason) => format!(
            "{reason}. Restore a snapshot with `mewsd restore`. Without one, if other nodes have \
             copies, move the database away and start once with --adopt-data"
        ),
        OpenError::Disk(reason) => format!("{reason}. Check the disk and its free space"),
        OpenError::Foreign(_) | OpenError::Newer { .. } | OpenError::Busy => error.to_string(),
    })
}

/// Starts the thread that reports to the node. The receiver is ready when the database is to be
/// salvaged.
pub(crate) fn spawn_watcher<R: Runtime>(
    host: &Arc<Host<R>>,
    dir: &str,
    salvage_failure: Option<String>,
) -> Result<oneshot::Receiver<()>, StartupError> {
    let host = Arc::clone(host);
    let meta = PathBuf::from(dir);
    let mut report = DatabaseReport {
        dir: dir.to_owned(),
        salvage_failure,
        kept_file: find_kept_file(&meta).map_err(startup_error(&meta))?,
        has_aborted: abort::record_aborts_in(&meta).map_err(startup_error(&meta))?,
        ..DatabaseReport::default()
    };
    let (decided, decision) = oneshot::channel();
    let watch = move || {
        let _abort = AbortOnPanic::new("the thread that reports panics");
        let warn = |error| log::warn!("cannot check the database in {}: {error}", meta.display());
        verify_if_suspect(&host.db, &meta).unwrap_or_else(warn);
        loop {
            if host.db.has_unrecorded_damage() {
                host.writer.record_damage();
            }
            update_report(&mut report, &host.db, &meta).unwrap_or_else(warn);
            if host.with_node_now(|node, now| node.record_database(now, &report)) {
                // Without a receiver, the process is ending anyway.
                return decided.send(()).unwrap_or_default();
            }
            thread::sleep(CHECK_INTERVAL);
        }
    };
    thread::Builder::new().name("damage".to_owned()).spawn(watch).map_err(system_error)?;
    Ok(decision)
}

/// Finds the damage of an earlier run again, unless the database was replaced since.
fn verify_if_suspect(db: &Db, meta: &Path) -> io::Result<()> {
    let marker = meta.join(plan::DAMAGE_MARKER);
    if marker.try_exists()? {
        db.verify_pages().map_err(io::Error::other)?;
        fs::remove_file(marker)?;
    }
    Ok(())
}

fn update_report(report: &mut DatabaseReport, db: &Db, meta: &Path) -> io::Result<()> {
    report.panics = db.metrics().panics.get();
    report.has_room = false;
    if db.is_damaged() && !std::mem::replace(&mut report.is_damaged, true) {
        log::error!(
            "a part of the metadata database in {} is unreadable. Check the disk; `mews status` \
             shows what to do",
            report.dir
        );
        File::create(meta.join(plan::DAMAGE_MARKER))?;
    }
    if report.is_damaged {
        let size = measure_allocated(&meta.join(plan::DATABASE))?;
        report.has_room = disk::read_space(meta)?.0.usable_bytes(None) > size;
    }
    if report.kept_file.is_some() {
        report.kept_file = find_kept_file(meta)?;
    }
    Ok(())
}

/// The newest database that a salvage has kept.
fn find_kept_file(meta: &Path) -> io::Result<Option<String>> {
    let entries = fs::read_dir(meta)?.collect::<io::Result<Vec<_>>>()?;
    let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(plan::DAMAGED_PREFIX)).max())
}
