//! Measures how long the metadata database takes to open after `kill -9` and to replay its journal,
//! with a million rows in it (or as many as given), and then to list 1,000 objects. One more object
//! has a version for every hundredth row, which are listed, too.
//!
//! ```sh
//! cargo run --release -p mews-host --example reopen -- [ROWS]
//! ```
//!
//! It starts itself again as the process to kill. The file is made in the system's temporary
//! directory and removed.

use std::{
    error::Error,
    fs::{File, OpenOptions},
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use mews_core::{
    id::{BucketId, Position, VersionId},
    store::{
        Batch, ListFilter, ListQuery, ListStart, Op, Read, Table,
        apply::DeletionDelays,
        journal::{self, SyncPolicy},
        read::answer_read,
        redb::Db,
    },
    table::{
        encode, key,
        object::{Content, Meta, ObjectRow},
    },
    time::{Stamp, Timestamp},
};
use redb::backends::FileBackend;

const CACHE_BYTES: usize = 64 << 20;
const BUCKET: BucketId = BucketId([7; 16]);
const SHARDS: u16 = 16;
const VERSIONED_KEY: &[u8] = b"versioned";

fn open_backend(path: &Path) -> Result<FileBackend, Box<dyn Error>> {
    let file: File =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    Ok(FileBackend::new(file))
}

/// Opens the database and its journal, as a daemon does.
fn open_database(path: &Path) -> Result<Db, Box<dyn Error>> {
    let delays = DeletionDelays { block: Duration::ZERO, tombstone: Duration::ZERO };
    let db = Db::open(open_backend(path)?, CACHE_BYTES, delays)?;
    let journal = path.with_extension("journal");
    let run = [1; 16];
    if let Ok(left) = std::fs::read(&journal) {
        let left = journal::parse_journal(&left, "").map_err(|error| format!("{error:?}"))?;
        println!("{:?}", db.replay(Some(left))?);
        db.end_journal()?;
    }
    std::fs::write(
        &journal,
        journal::empty_journal(&run, SyncPolicy::EachRecord, journal::JOURNAL_BYTES),
    )?;
    db.begin_journal(open_backend(&journal)?, run, SyncPolicy::EachRecord)?;
    Ok(db)
}

fn build_batch(n: u64) -> Batch {
    // A hash in the key spreads the rows as real names would.
    let name = blake3::hash(&n.to_be_bytes()).to_hex();
    let version = VersionId::new(Stamp(n), [0; 8]);
    let meta = Meta { size: n, etag: name[..32].to_owned(), ..Meta::default() };
    let value = encode(&ObjectRow::new(version, Content::Inline(meta)));
    let name = name.as_bytes();
    let key = key::object(BUCKET, key::shard_of(name, SHARDS), name);
    let inline = Some(vec![0; 64].into());
    let mut ops = vec![Op::Merge { table: Table::Object, key, value, inline }];
    if n.is_multiple_of(100) {
        let row = ObjectRow::new(version, Content::Marker);
        ops.push(Op::merge(key::version(&versioned_row_key(), Some(version)), &row));
    }
    Batch::new(Timestamp(n), ops)
}

/// The object with many versions.
fn versioned_row_key() -> Vec<u8> {
    key::object(BUCKET, key::shard_of(VERSIONED_KEY, SHARDS), VERSIONED_KEY)
}

/// Lists a page from the first and from the middle key.
fn measure_listing(
    db: &Db,
    what: &str,
    shards: Vec<u16>,
    middle: ListStart,
) -> Result<(), Box<dyn Error>> {
    for (place, from) in [("start", ListStart::Start), ("middle", middle)] {
        let plan = Read::List(ListQuery {
            table: Table::Object,
            bucket: BUCKET,
            shards: shards.clone(),
            prefix: Vec::new(),
            delimiter: Vec::new(),
            from,
            limit: 1000,
            merged: false,
            filter: ListFilter::All,
        });
        let snapshot = db.snapshot()?;
        let mut times = Vec::new();
        for _ in 0..101 {
            let started = Instant::now();
            let listing = answer_read(&plan, &snapshot)?.into_listing();
            times.push(started.elapsed());
            assert_eq!(listing.entries.len(), 1000, "a whole page");
        }
        times.sort_unstable();
        println!("1000 {what} from the {place}: {:.2} ms", times[50].as_secs_f64() * 1000.0);
    }
    Ok(())
}

/// The child process: writes the rows, prints `loaded`, and keeps writing until it is killed.
fn load_until_killed(path: &Path, rows: u64) -> Result<(), Box<dyn Error>> {
    let db = open_database(path)?;
    let mut next = 0;
    loop {
        let group: Vec<Batch> = (next..next + 1024).map(build_batch).collect();
        for outcome in db.commit(&group)? {
            outcome?;
        }
        if next < rows && next + 1024 >= rows {
            println!("loaded");
        }
        next += 1024;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    match (arguments.next().as_deref(), arguments.next(), arguments.next()) {
        (Some("load"), Some(path), Some(rows)) => {
            load_until_killed(Path::new(&path), rows.parse()?)
        }
        (rows, None, None) => measure_reopen(rows.unwrap_or("1000000").parse()?),
        _ => Err("usage: reopen [ROWS]".into()),
    }
}

fn measure_reopen(rows: u64) -> Result<(), Box<dyn Error>> {
    let path = std::env::temp_dir().join(format!("mews-reopen-{}.redb", std::process::id()));
    let mut child = Command::new(std::env::current_exe()?)
        .arg("load")
        .arg(&path)
        .arg(rows.to_string())
        .stdout(Stdio::piped())
        .spawn()?;
    let started = Instant::now();
    let mut line = String::new();
    let output = child.stdout.take().ok_or("the child has no output")?;
    BufReader::new(output).read_line(&mut line)?;
    println!("{rows} rows loaded in {:.1} s", started.elapsed().as_secs_f64());
    // The kill then probably interrupts a commit.
    std::thread::sleep(Duration::from_millis(50));
    child.kill()?;
    child.wait()?;
    if line.trim() != "loaded" {
        return Err("the loading process failed".into());
    }
    let started = Instant::now();
    let db = open_database(&path)?;
    let elapsed = started.elapsed();
    println!(
        "reopened after kill -9 in {:.1} ms (boot {}, file {} MiB)",
        elapsed.as_secs_f64() * 1000.0,
        db.boot_count(),
        std::fs::metadata(&path)?.len() >> 20
    );
    measure_listing(&db, "objects", (0..SHARDS).collect(), ListStart::After(b"8".to_vec()))?;
    let versions = (0..SHARDS).map(|shard| shard | Position::VERSIONS_FLAG).collect();
    let middle = VersionId::new(Stamp(rows / 2), [0; 8]);
    measure_listing(
        &db,
        "versions",
        versions,
        ListStart::AfterUpload(VERSIONED_KEY.to_vec(), key::invert_id(middle)),
    )?;
    drop(db);
    std::fs::remove_file(path.with_extension("journal"))?;
    std::fs::remove_file(&path)?;
    Ok(())
}
