//! Salvages of damaged files, and bad sectors.

use std::{
    assert_matches,
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use mews_base::id::{Hash, Position, VersionId};

use super::*;
use crate::{
    DAMAGED_COUNT_KEY, HELD_COUNT_KEY, TABLE_REPAIR_KEY, WITHHELD_KEY,
    block::status::{DiskState, DiskStatus},
    digest::fingerprint_key,
    journal::{self, SyncPolicy},
    kept,
    recount::{RecountQuery, run_recount},
    redb::salvage::{SalvageLoss, SalvageOptions, SalvageReport, salvage_database},
    table::{
        block::{BlockCountRow, BlockListRow, BlockRefRow},
        decode,
    },
};

const PAGE_BYTES: usize = 4096;
const OBJECTS: u8 = 120;
const LIST_POSITION: Position = Position(7);

type StoredRows = BTreeSet<(Table, Vec<u8>, Vec<u8>)>;

/// A disk on which the reads of one page fail, as often as `failures` says.
#[derive(Debug)]
struct BadSector {
    disk: TestDisk,
    page: Arc<AtomicU32>,
    failures: AtomicU32,
}

impl BadSector {
    fn new(disk: &TestDisk, page: usize, failures: u32) -> Self {
        let page = Arc::new(AtomicU32::new(page.try_into().unwrap()));
        Self { disk: disk.clone(), page, failures: AtomicU32::new(failures) }
    }
}

impl StorageBackend for BadSector {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let sector = u64::from(self.page.load(Relaxed)) * PAGE_BYTES as u64;
        if (offset..offset + out.len() as u64).contains(&sector)
            && self.failures.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
        {
            return Err(io::Error::other("Input/output error").into());
        }
        self.disk.read(offset, out)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.disk.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.disk.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.disk.write(offset, data)
    }
}

fn merge_op(table: Table, key: Vec<u8>, value: Vec<u8>) -> Op {
    Op::Merge { table, key, value, inline: None }
}

fn block_hash(number: u8) -> Hash {
    Hash([number; 32])
}

fn data_id(number: u8) -> VersionId {
    VersionId::new(Stamp(9), [number; 8])
}

/// An object whose payload is "object NNN 1".
fn put_small_object(number: u8) -> Batch {
    let name = format!("object {number:03}");
    let payload = format!("{name} 1");
    let meta = Meta { size: payload.len() as u64, ..Meta::default() };
    let value = encode(&ObjectRow::new(data_id(number), Content::Inline(meta)));
    let inline = Some(payload.into());
    Batch::new(
        Timestamp(1),
        vec![Op::Merge { table: Table::Object, key: named_key(&name), value, inline }],
    )
}

/// Small objects, blocks of which the even ones are listed on this node, and rows that only this
/// node has.
fn fill_disk() -> TestDisk {
    let disk = TestDisk::default();
    let mut batches: Vec<Batch> = (0..OBJECTS).map(put_small_object).collect();
    let mut ops = vec![merge_op(Table::Meta, HELD_COUNT_KEY.to_vec(), encode(&u64::from(OBJECTS)))];
    for n in 0..OBJECTS {
        let reference = BlockRefRow::Live { owner: Some(LIST_POSITION) };
        ops.push(merge_op(
            Table::BlockRef,
            key::block_ref(block_hash(n), data_id(n)),
            encode(&reference),
        ));
        if n % 2 == 0 {
            let entry = encode(&BlockListRow { block: block_hash(n), len: 1 });
            ops.push(merge_op(
                Table::BlockList,
                key::block_list(LIST_POSITION, data_id(n), 0),
                entry,
            ));
        }
        ops.push(merge_op(Table::Meta, key::held_row(Table::Object, &[n; 30]), encode(&n)));
        ops.push(merge_op(Table::Meta, [kept::LIST_PREFIX, &[n; 30]].concat(), encode(&n)));
    }
    batches.push(Batch::new(Timestamp(1), ops));
    assert!(open_db(&disk).commit(&batches).unwrap().iter().all(Result::is_ok));
    disk
}

fn copy_disk(disk: &TestDisk) -> TestDisk {
    TestDisk(Arc::new(Mutex::new(disk.lock_state().clone())))
}

fn salvage(
    damaged: &dyn StorageBackend,
    has_other_copies: bool,
) -> Result<(SalvageReport, Db), OpenError> {
    let fresh = TestDisk::default();
    let options = SalvageOptions { now: Timestamp(1), delays: DELAYS, has_other_copies };
    let report = salvage_database(damaged, fresh.clone(), options)?;
    Ok((report, open_db(&fresh)))
}

/// All rows but the boot counter.
fn list_rows(db: &Db, tables: &[Table]) -> StoredRows {
    let snapshot = db.snapshot().unwrap();
    let mut rows = BTreeSet::new();
    for table in tables {
        for (key, value) in snapshot.raw_rows(*table).unwrap().map(Result::unwrap) {
            rows.insert((*table, key.value().to_vec(), value.value().to_vec()));
        }
    }
    rows.retain(|(_, key, _)| key != BOOT_COUNT_KEY);
    rows
}

fn get_meta(db: &Db, key: &[u8]) -> Option<Vec<u8>> {
    db.snapshot().unwrap().get(Table::Meta, key).unwrap().map(|value| value.sound().unwrap())
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// The numbers of the leaves that contain these bytes.
fn find_leaves(disk: &TestDisk, part: &[u8]) -> Vec<usize> {
    let state = disk.lock_state();
    let pages = state.0.chunks(PAGE_BYTES).enumerate();
    pages.filter(|(_, page)| page[0] == 1 && contains(page, part)).map(|(at, _)| at).collect()
}

fn zero_leaves(disk: &TestDisk, part: &[u8]) {
    for page in find_leaves(disk, part) {
        disk.lock_state().0[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
    }
}

fn assert_counts_are_right(db: &Db) {
    let rows = db.snapshot().unwrap();
    let positions = [key::position_of(&named_key("")).unwrap(), LIST_POSITION]
        .into_iter()
        .chain((0..OBJECTS).map(|n| Position::of_block(block_hash(n))));
    let questions = [
        RecountQuery::Blocks { from: Vec::new(), limit: 1000 },
        RecountQuery::Bucket { bucket: BucketId([5; 16]), shards: 1 },
    ];
    for question in questions.into_iter().chain(positions.map(RecountQuery::Position)) {
        assert_eq!(run_recount(&question, &rows).unwrap().corrections, [], "{question:?}");
    }
    let (from, until) = key::held_range(&[]);
    let scan = Read::Scan { table: Table::Meta, from, until, limit: 1000 };
    let Answer::Rows(held) = answer_read(&scan, &rows).unwrap() else { panic!("no rows") };
    let count =
        get_meta(db, HELD_COUNT_KEY).map_or(0, |it| decode::<u64>(Table::Meta, &it).unwrap());
    assert_eq!(count, held.len() as u64);
}

#[test]
fn the_salvage_of_a_sound_file_has_all_rows_and_needs_no_recovery() {
    let disk = fill_disk();
    let (report, salvaged) = salvage(&disk, true).unwrap();
    assert_eq!(report.damaged_tables, BTreeSet::new());
    assert!(list_rows(&salvaged, &Table::ALL) == list_rows(&open_db(&disk), &Table::ALL));
}

#[test]
#[ignore = "left to .ci/run"]
fn a_salvage_loses_only_the_rows_on_the_damaged_leaf() {
    let sound = fill_disk();
    let tables = [Table::Meta, Table::Object, Table::Inline, Table::BlockList, Table::BlockRef];
    let all = list_rows(&open_db(&copy_disk(&sound)), &tables);
    let bytes = sound.lock_state().0.clone();
    let mut losses = 0;
    for (page, content) in bytes.chunks(PAGE_BYTES).enumerate().filter(|(_, page)| page[0] == 1) {
        let disk = copy_disk(&sound);
        let result = if page % 2 == 0 {
            salvage(&BadSector::new(&disk, page, u32::MAX), false)
        } else {
            disk.lock_state().0[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
            salvage(&disk, false)
        };
        let Ok((report, db)) = result else {
            assert!(contains(content, b"block_count"), "only the list of tables is essential");
            continue;
        };
        let left = list_rows(&db, &tables);
        let is_lost =
            |row: &&(Table, Vec<u8>, Vec<u8>)| !left.contains(row) && row.1 != HELD_COUNT_KEY;
        let lost: Vec<_> = all.iter().filter(is_lost).collect();
        assert!(lost.iter().all(|(_, _, value)| contains(content, value)), "page {page}");
        assert!(
            lost.iter().all(|(table, ..)| report.damaged_tables.contains(table)),
            "page {page}"
        );
        assert_eq!(get_meta(&db, COPY_MARKER_KEY).is_some(), !report.damaged_tables.is_empty());
        let lacks_held_rows = lost.iter().any(|(_, key, _)| key::parse_held_row(key).is_some());
        let loss = SalvageLoss::read(&db.snapshot().unwrap()).unwrap();
        assert!(!lacks_held_rows || loss == Some(SalvageLoss::HeldRows), "page {page}");
        assert!(
            report.damaged_tables.contains(&Table::Meta) || loss != Some(SalvageLoss::HeldRows)
        );
        assert_counts_are_right(&db);
        losses += usize::from(!lost.is_empty());
    }
    assert!(losses > 5, "{losses}");
}

#[test]
fn a_flipped_bit_costs_few_rows_and_invents_none() {
    let sound = fill_disk();
    let tables = [Table::Object, Table::Inline, Table::BlockList];
    let all = list_rows(&open_db(&copy_disk(&sound)), &tables);
    let bytes = sound.lock_state().0.clone();
    let is_about_objects = |page: &[u8]| matches!(page[0], 1 | 2) && contains(page, b"object 0");
    for (page, _) in bytes.chunks(PAGE_BYTES).enumerate().filter(|(_, it)| is_about_objects(it)) {
        // In a leaf: an end of a key, and a row. In a branch: a checksum, and a link or a key.
        for offset in [9, 110, 900] {
            let disk = copy_disk(&sound);
            disk.lock_state().0[page * PAGE_BYTES + offset] ^= 1;
            let (report, db) = salvage(&disk, true).unwrap();
            let left = list_rows(&db, &tables);
            assert!(left.is_subset(&all), "page {page}, byte {offset}");
            assert!(left == all || !report.damaged_tables.is_empty(), "page {page}, byte {offset}");
            // Two neighbours at most, each with its row and its payload.
            let is_leaf = bytes[page * PAGE_BYTES] == 1;
            assert!(!is_leaf || all.len() - left.len() <= 4, "page {page}, byte {offset}");
        }
    }
}

#[test]
fn an_object_without_its_payload_is_fetched_again_or_reported() {
    let disk = fill_disk();
    zero_leaves(&disk, b"object 077 1");
    let has_row = |db: &Db| {
        db.snapshot().unwrap().get(Table::Object, &named_key("object 077")).unwrap().is_some()
    };
    let (_, replica) = salvage(&disk, true).unwrap();
    assert!(!has_row(&replica), "equal fingerprints would hide the lost payload");
    let (_, alone) = salvage(&disk, false).unwrap();
    assert!(has_row(&alone) && get_meta(&alone, DAMAGED_COUNT_KEY).is_some());
}

#[test]
fn a_salvage_forgets_the_damage_that_a_running_repair_has_counted() {
    let disk = fill_disk();
    let keys = [DAMAGED_COUNT_KEY, TABLE_REPAIR_KEY];
    let ops = keys.map(|key| merge_op(Table::Meta, key.to_vec(), encode(&1_u64)));
    let batch = Batch::new(Timestamp(1), ops.into());
    assert!(open_db(&disk).commit(&[batch]).unwrap().iter().all(Result::is_ok));
    let (_, db) = salvage(&disk, true).unwrap();
    assert_eq!(get_meta(&db, DAMAGED_COUNT_KEY), Some(encode(&0_u64)));
    assert_eq!(get_meta(&db, TABLE_REPAIR_KEY), None);
}

#[test]
fn a_kept_block_whose_row_is_lost_is_kept_and_queued_again() {
    let disk = fill_disk();
    let block = block_hash(1);
    let db = open_db(&disk);
    let commit = |ops| assert!(db.commit(&[Batch::new(Timestamp(1), ops)]).unwrap()[0].is_ok());
    commit(vec![
        merge_op(Table::Meta, kept::SWITCH_KEY.to_vec(), encode(&kept::KeepSwitch::default())),
        merge_op(Table::BlockRef, key::block_ref(block, data_id(1)), encode(&BlockRefRow::Dropped)),
        Op::Reap { block },
    ]);
    let queued = list_rows(&db, &[Table::Queue]);
    commit(queued.into_iter().map(|(table, key, _)| Op::Remove { table, key }).collect());
    drop(db);

    let kept_key = [kept::BLOCK_PREFIX, &block.0].concat();
    zero_leaves(&disk, &kept_key);
    let (_, salvaged) = salvage(&disk, true).unwrap();
    assert!(get_meta(&salvaged, &kept_key).is_some());
    let queued = list_rows(&salvaged, &[Table::Queue]);
    assert!(queued.iter().any(|(_, _, item)| contains(item, &block.0)));
}

#[test]
fn a_replica_keeps_no_payload_without_its_object() {
    let disk = fill_disk();
    zero_leaves(&disk, &named_key("object 077"));
    let count = |has_other_copies| {
        let (_, db) = salvage(&disk, has_other_copies).unwrap();
        [Table::Object, Table::Inline].map(|table| db.snapshot().unwrap().count(table).unwrap())
    };
    let [objects, payloads] = count(true);
    assert!(objects < u64::from(OBJECTS) && payloads == objects, "{objects}, {payloads}");
    assert_eq!(count(false), [objects, u64::from(OBJECTS)]);
}

#[test]
fn a_block_with_the_only_copy_outlasts_the_loss_of_its_references() {
    let disk = fill_disk();
    zero_leaves(&disk, &key::block_ref(block_hash(76), data_id(76)));
    let (report, db) = salvage(&disk, false).unwrap();
    assert_eq!(report.damaged_tables, [Table::BlockRef].into());
    let rows = db.snapshot().unwrap();
    for n in 0..OBJECTS {
        let count = rows.get(Table::BlockCount, &key::block_count(block_hash(n))).unwrap().unwrap();
        assert_eq!(
            decode::<BlockCountRow>(Table::BlockCount, &count).unwrap().refs,
            1,
            "block {n}"
        );
    }
    let listed = rows.get(Table::BlockRef, &key::block_ref(block_hash(76), data_id(76))).unwrap();
    assert!(listed.is_some(), "the deletion of its object still frees it");
}

#[test]
fn rows_that_were_withheld_from_new_replicas_count_as_the_only_copy() {
    let salvage_without = |row_key: &[u8]| {
        let disk = fill_disk();
        let mark = merge_op(Table::Meta, WITHHELD_KEY.to_vec(), encode(&true));
        open_db(&disk).commit(&[Batch::new(Timestamp(1), vec![mark])]).unwrap();
        zero_leaves(&disk, row_key);
        let (_, db) = salvage(&disk, true).unwrap();
        assert_eq!(get_meta(&db, WITHHELD_KEY), None);
        db
    };
    // This node has no list of that block.
    let db = salvage_without(&key::block_ref(block_hash(77), data_id(77)));
    let rows = db.snapshot().unwrap();
    let count = rows.get(Table::BlockCount, &key::block_count(block_hash(77))).unwrap().unwrap();
    assert_eq!(decode::<BlockCountRow>(Table::BlockCount, &count).unwrap().refs, 1);
    assert_eq!(SalvageLoss::read(&rows), Ok(Some(SalvageLoss::Rows)));
    let db = salvage_without(&named_key("object 077"));
    assert_eq!(SalvageLoss::read(&db.snapshot().unwrap()), Ok(Some(SalvageLoss::HeldRows)));
}

#[test]
fn damage_of_computed_rows_is_no_loss() {
    let disk = fill_disk();
    let position = Position::of_block(block_hash(77));
    let row_key = fingerprint_key(Table::BlockRef, position);
    let fingerprints = list_rows(&open_db(&copy_disk(&disk)), &[Table::Fingerprint]);
    zero_leaves(&disk, &fingerprints.iter().find(|row| row.1 == row_key).unwrap().2);
    let (report, db) = salvage(&disk, false).unwrap();
    assert_eq!(report.damaged_tables, BTreeSet::new());
    assert!(list_rows(&db, &[Table::Fingerprint]) == fingerprints);
}

#[test]
fn the_journal_applies_to_a_salvage_that_has_lost_its_position() {
    let disk = fill_disk();
    let run = [1; 16];
    let file = TestDisk::default();
    file.lock_state().0 = journal::empty_journal(&run, SyncPolicy::EachRecord, 64 << 10);
    let db = open_db(&disk);
    db.begin_journal(file.clone(), run, SyncPolicy::EachRecord).unwrap();
    db.commit(&[put_batch("before the checkpoint", 1)]).unwrap();
    db.checkpoint().unwrap();
    db.commit(&[put_batch("in the journal", 1)]).unwrap();
    let crashed = copy_disk(&disk);
    zero_leaves(&crashed, crate::JOURNAL_KEY);
    let (_, salvaged) = salvage(&crashed, true).unwrap();
    let bytes = file.lock_state().0.clone();
    let replayed = salvaged.replay(Some(journal::parse_journal(&bytes, "").unwrap()));
    assert_eq!(replayed, Ok(JournalReplay::Records { count: 1, is_complete: true }));
    assert!(read_text(&salvaged, "in the journal").is_some());
}

#[test]
fn the_commit_before_makes_up_for_an_unreadable_list_of_tables() {
    let disk = fill_disk();
    let db = open_db(&disk);
    let earlier = find_leaves(&disk, b"block_count");
    let before = disk.lock_state().0.clone();
    db.commit(&[put_batch("the last object", 1)]).unwrap();
    let crashed = copy_disk(&disk);
    for page in find_leaves(&crashed, b"block_count") {
        let range = page * PAGE_BYTES..(page + 1) * PAGE_BYTES;
        let bytes = &mut crashed.lock_state().0[range.clone()];
        if !earlier.contains(&page) || *bytes != before[range] {
            bytes.fill(0);
        }
    }
    let (report, salvaged) = salvage(&crashed, false).unwrap();
    assert!(report.damaged_tables.contains(&Table::Object));
    assert_eq!(list_rows(&salvaged, &[Table::Object]).len(), usize::from(OBJECTS));
}

#[test]
fn a_file_without_a_header_is_not_replaced_by_an_empty_one() {
    let disk = fill_disk();
    disk.lock_state().0[..PAGE_BYTES].fill(0);
    assert_matches!(Db::open(disk.clone(), CACHE_BYTES, DELAYS), Err(OpenError::Damaged(_)));
    assert_matches!(salvage(&disk, true), Err(OpenError::Damaged(_)));
}

#[test]
fn erased_definitions_of_tables_do_not_count_as_empty_tables() {
    let disk = fill_disk();
    for page in find_leaves(&disk, b"block_count") {
        disk.lock_state().0[page * PAGE_BYTES + 512..][..512].fill(0);
    }
    let (report, _) = salvage(&disk, true).unwrap();
    assert!(report.damaged_tables.len() > 3, "{report:?}");
}

#[test]
fn a_disk_that_fails_for_a_while_costs_a_salvage_no_row() {
    let disk = fill_disk();
    for page in find_leaves(&disk, b"object 077 1") {
        let (report, _) = salvage(&BadSector::new(&disk, page, 1), true).unwrap();
        assert_eq!(report.damaged_tables, BTreeSet::new());
        assert_matches!(salvage(&BadSector::new(&disk, page, 2), true), Err(OpenError::Disk(_)));
    }
    disk.lock_state().1 = true;
    assert_matches!(salvage(&disk, true), Err(OpenError::Disk(_)));
}

#[test]
fn only_a_page_that_fails_again_is_damaged() {
    let read_object = |db: &Db, name| db.snapshot()?.get(Table::Object, &named_key(name));
    let open_with = |failures| {
        let disk = fill_disk();
        let sector = BadSector::new(&disk, 1 << 20, failures);
        let page = Arc::clone(&sector.page);
        // The damage comes after the file is open, so that opening always succeeds. No cache hides
        // it.
        let db = Db::open(sector, 0, DELAYS).unwrap();
        page.store(find_leaves(&disk, &named_key("object 077"))[0].try_into().unwrap(), Relaxed);
        (disk, db)
    };
    let (disk, db) = open_with(1);
    assert!(read_object(&db, "object 077").unwrap().is_some() && !db.is_damaged());
    disk.lock_state().1 = true;
    assert!(read_object(&db, "object 077").is_err() && !db.is_damaged(), "the whole disk fails");

    let (_, db) = open_with(u32::MAX);
    assert!(is_page_damage(&read_object(&db, "object 077").unwrap_err()) && db.is_damaged());
    assert!(read_object(&db, "object 000").unwrap().is_some(), "other pages stay readable");
    let mut status = DiskStatus {
        path: "meta".to_owned(),
        is_metadata: true,
        is_read_only: false,
        state: DiskState::Ok,
        seen: None,
        errors: Default::default(),
        verified_at: None,
        total: 0,
        available: 0,
        returns: 0,
        confirmed_refusals: None,
        compaction: None,
    };
    db.add_damage_to(&mut status);
    assert_eq!((status.errors.read, status.errors.checksum), (1, 0));
    db.close_damaged();
}
