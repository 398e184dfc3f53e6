//! Reports damage of the database and panics to the node, and replaces the database when the node decides so.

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
    node::rebuild::DatabaseReport,
    store::{DATABASE_ID_KEY, Snapshot, Table, apply::DeletionDelays, redb::Db},
    time::Timestamp,
};
use redb::backends::FileBackend;
use tokio::sync::oneshot;

use crate::{
    db::{file::measure_allocated, snapshots},
    disk::{self, if_found},
    host::Host,
    runtime::Runtime,
    start::{
        abort::{self, AbortOnPanic},
        machine::system_error,
        store_dir::{open_private_file, startup_error},
    },
};

/// With a sound database, a check does no IO.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// redb's page cache for an empty database.
const CACHE_BYTES: usize = 1 << 20;

/// All that the replacement of a database needs. It is read while that is sound.
pub(crate) struct Rebuild {
    meta: PathBuf,
    database_id: Vec<u8>,
}

impl Rebuild {
    pub(crate) fn prepare(db: &Db, meta: &Path) -> Result<Self, StartupError> {
        let id = db.snapshot().and_then(|rows| rows.get(Table::Meta, DATABASE_ID_KEY));
        let database_id = id.map_err(StartupError::explained)?.expect("the start has written it");
        Ok(Self { meta: meta.to_owned(), database_id })
    }

    /// Replaces the database by an empty one, and keeps its file. The process must end afterwards.
    pub(crate) fn replace_database(&self, now: Timestamp) -> Result<(), StartupError> {
        let database = self.meta.join(plan::DATABASE);
        let empty = database.with_extension("new");
        if_found(fs::remove_file(&empty)).map_err(startup_error(&empty))?;
        let file = open_private_file(&empty).map_err(startup_error(&empty))?;
        let backend = FileBackend::new(file).map_err(StartupError::explained)?;
        let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
        let db = Db::open(backend, CACHE_BYTES, delays).map_err(StartupError::explained)?;
        db.mark_as_successor(&self.database_id).map_err(StartupError::explained)?;
        let kept = self.meta.join([plan::DAMAGED_PREFIX, &plan::snapshot_name(now)].concat());
        snapshots::replace_database(&empty, &database, &kept)?;
        log::warn!(
            "restarting with an empty metadata database, to rebuild it from the other nodes; the damaged one is kept as {}",
            kept.display()
        );
        Ok(())
    }
}

/// Starts the thread that reports to the node. The receiver is ready when the database is to be rebuilt.
pub(crate) fn spawn_watcher<R: Runtime>(
    host: &Arc<Host<R>>,
    dir: &str,
) -> Result<oneshot::Receiver<Rebuild>, StartupError> {
    let (host, meta) = (Arc::clone(host), PathBuf::from(dir));
    let rebuild = Rebuild::prepare(&host.db, &meta)?;
    let mut report = DatabaseReport {
        dir: dir.to_owned(),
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
            update_report(&mut report, &host.db, &meta).unwrap_or_else(warn);
            if host.with_node_now(|node, now| node.record_database(now, &report)) {
                // Without a receiver, the process is ending anyway.
                return drop(decided.send(rebuild));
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
    (report.panics, report.has_room) = (db.metrics().panics.get(), false);
    if db.is_damaged() && !std::mem::replace(&mut report.is_damaged, true) {
        log::error!(
            "a part of the metadata database in {} is unreadable. Check the disk; `mews status` shows what to do",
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

/// The newest database that a rebuild has kept.
fn find_kept_file(meta: &Path) -> io::Result<Option<String>> {
    let entries = fs::read_dir(meta)?.collect::<io::Result<Vec<_>>>()?;
    let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with(plan::DAMAGED_PREFIX)).max())
}
