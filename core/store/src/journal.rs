//! The journal: transactions that the database's file does not contain yet.
//!
//! The writer appends a record with the batches of a transaction, and syncs it: one write and one
//! flush. Only then is the transaction committed, in memory. From time to time, a *checkpoint*
//! makes the database durable, and the journal is written from its beginning again. After a crash,
//! the records since the last checkpoint are applied once more.
//!
//! * Replay is deterministic, because applying depends on database and batch alone. The database
//!   has the number of the last record that it contains, so none is applied twice.
//! * A torn record ends the replay. An older one behind it is never taken for its successor: a run
//!   counts its records without a gap or a repetition, and begins with a new file. Checksums
//!   include the run's random ID, so that no client can forge a record within a payload. A newer
//!   one behind it shows that the disk has damaged the record.
//! * The last page is reserved for the *mark*: an empty record with the number of the last synced
//!   one, written each second after a new record. It is that newer record for the end of the
//!   journal, so only damage to the records of the last second looks like a torn write.
//! * The database also has the run's ID. So a start notices if the journal belongs to another
//!   database, or is missing.
//! * Each record begins on a page of its own. So no write touches a page with a synced record,
//!   which a power failure could damage.
//! * A record also has the bytes of the transaction's [deferred](crate::block::deferred) blocks. A
//!   checkpoint syncs their files first, and takes a record number without writing a record. So a
//!   journal whose records reach the database's number has had no checkpoint, and its blocks are
//!   written again.
//! * The new file is full of zeros. So a sync writes data alone, and no metadata of the file
//!   system.
//! * Its length never changes, and is in the header. So a file that was cut short does not pass for
//!   a torn write.
//!
//! With `metadata_fsync = false`, the journal is synced each second, not after each record. So it
//! survives the death of the process in the operating system's cache. After a power failure, the
//! last records may be missing, and the header tells that.

use std::io;

use bytes::Bytes;
use mews_base::id::Hash;

use super::{Applied, Batch, Outcome, StoreError};
use crate::block::{
    BlockEncoding, Payload,
    encoding::{BLOCK_MAX, verify_block},
};

/// The beginning of a journal: name and number of the format. The run's ID follows, and the
/// [`SyncPolicy`].
const HEADER_V3: &str = "mews-journal 3 ";

/// The second format: the same, but its records have no blocks.
const HEADER_V2: &str = "mews-journal 2 ";

/// The first format: only for `metadata_fsync = false`, with records one after another. The ID of
/// the machine's boot follows.
const HEADER_V1: &str = "mews-journal 1 ";

/// Begins the second line of the header, with the file's length. Journals from before 0.6.0 lack
/// that line.
const LENGTH_FIELD: &str = "length ";

/// Stands for [`SyncPolicy::EachRecord`].
const SYNCED_FLAG: &str = "synced";

/// The unit of writes: a page of the operating system, and at least a sector of any disk.
const PAGE_BYTES: usize = 4 << 10;

/// The length of a journal. A small board replays it within two seconds.
pub const JOURNAL_BYTES: usize = 4 << 20;

/// A random ID of one run of the process.
pub type RunId = [u8; 16];

/// When records are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncPolicy<'a> {
    /// Before each transaction is committed.
    EachRecord,
    /// Once a second. Has the ID of the machine's current boot; empty on systems without one.
    Periodic { boot_id: &'a str },
}

/// The contents of a new journal without records.
pub fn empty_journal(run: &RunId, syncs: SyncPolicy<'_>, bytes: usize) -> Vec<u8> {
    let run = hex::encode(run);
    let syncs = match syncs {
        SyncPolicy::EachRecord => SYNCED_FLAG,
        SyncPolicy::Periodic { boot_id } => boot_id,
    };
    let len = bytes.max(PAGE_BYTES);
    let mut blank = format!("{HEADER_V3}{run} {syncs}\n{LENGTH_FIELD}{len}\n").into_bytes();
    blank.resize(len, 0);
    blank
}

/// The contents of a journal after an unclean shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredJournal<'a> {
    /// Whether the last records may be missing, because the machine may have been down before their
    /// sync.
    pub may_be_truncated: bool,
    /// Whether the file is shorter than it was created, so that synced records may be missing.
    pub is_cut_short: bool,
    pub records: JournalRecords<'a>,
}

/// Why a journal cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalError {
    /// A later release has written it.
    Newer,
    Damaged,
}

impl RecoveredJournal<'_> {
    /// The run that has written it; `None` in the first format.
    pub(super) fn run_id(&self) -> Option<RunId> {
        self.records.run.as_slice().try_into().ok()
    }
}

/// Parses the header of a journal.
pub fn parse_journal<'a>(
    bytes: &'a [u8],
    boot_id: &str,
) -> Result<RecoveredJournal<'a>, JournalError> {
    parse_header(bytes, boot_id).ok_or_else(|| {
        let known =
            [HEADER_V3, HEADER_V2, HEADER_V1].iter().any(|name| bytes.starts_with(name.as_bytes()));
        let is_newer = bytes.starts_with(b"mews-journal ") && !known;
        if is_newer { JournalError::Newer } else { JournalError::Damaged }
    })
}

fn parse_header<'a>(bytes: &'a [u8], boot_id: &str) -> Option<RecoveredJournal<'a>> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let header = std::str::from_utf8(&bytes[..end]).ok()?;
    let torn = |written: &str| boot_id.is_empty() || written != boot_id;
    if let Some(written) = header.strip_prefix(HEADER_V1) {
        let bytes = &bytes[end + 1..];
        let records = JournalRecords { run: Vec::new(), alignment: 1, bytes, next_number: None };
        return Some(RecoveredJournal {
            may_be_truncated: torn(written),
            is_cut_short: false,
            records,
        });
    }
    let fields = header.strip_prefix(HEADER_V3).or_else(|| header.strip_prefix(HEADER_V2))?;
    let (run, syncs) = fields.split_once(' ')?;
    let run = hex::decode(run).ok()?;
    let is_cut_short = parse_length(&bytes[end + 1..]).is_some_and(|len| bytes.len() < len);
    let bytes = bytes.get(PAGE_BYTES..)?;
    let records = JournalRecords { run, alignment: PAGE_BYTES, bytes, next_number: None };
    let may_be_truncated = syncs != SYNCED_FLAG && torn(syncs);
    Some(RecoveredJournal { may_be_truncated, is_cut_short, records })
}

/// The length in the header's second line, with which these bytes begin.
fn parse_length(bytes: &[u8]) -> Option<usize> {
    let digits =
        bytes.strip_prefix(LENGTH_FIELD.as_bytes())?.split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The head of a record: length of the body, record number, and a checksum of run, number and body.
const RECORD_HEAD_LEN: usize = 4 + 8 + CHECKSUM_LEN;
const CHECKSUM_LEN: usize = 16;

/// The head of a block in a record: its hash, whether it is compressed, and the length of its
/// bytes.
const BLOCK_HEAD_LEN: usize = 32 + 1 + 4;

pub(super) const FIRST_RECORD_OFFSET: u64 = PAGE_BYTES as u64;

/// Encodes a record, with zeros up to the end of its last page. Its body has the batches in CBOR,
/// and then the blocks.
pub(super) fn encode_record(
    run: &RunId,
    number: u64,
    batches: &[(&Batch, Option<Hash>)],
    blocks: &[&Payload],
) -> Vec<u8> {
    let mut bytes = vec![0; RECORD_HEAD_LEN];
    ciborium::into_writer(batches, &mut bytes)
        .expect("batches are plain data and memory does not fail");
    let added: usize =
        blocks.iter().map(|block| BLOCK_HEAD_LEN + block.stored_bytes().1.len()).sum();
    bytes.reserve_exact((bytes.len() + added).next_multiple_of(PAGE_BYTES) - bytes.len());
    for block in blocks {
        let (form, stored) = block.stored_bytes();
        let len = u32::try_from(stored.len()).expect("blocks are cut far below 4 GiB");
        bytes.extend_from_slice(&block.hash().0);
        bytes.push(u8::from(form == BlockEncoding::Zstd));
        bytes.extend_from_slice(&len.to_be_bytes());
        bytes.extend_from_slice(stored);
    }
    let len = u32::try_from(bytes.len() - RECORD_HEAD_LEN).expect("a group is bounded far below");
    bytes[..4].copy_from_slice(&len.to_be_bytes());
    bytes[4..12].copy_from_slice(&number.to_be_bytes());
    let sum = record_checksum(run, number, &bytes[RECORD_HEAD_LEN..]);
    bytes[12..RECORD_HEAD_LEN].copy_from_slice(&sum);
    bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
    bytes
}

/// The offset of the mark in a journal of this length. Records must end before it.
pub(super) fn locate_mark(journal_len: u64) -> u64 {
    (journal_len - journal_len % PAGE_BYTES as u64).saturating_sub(PAGE_BYTES as u64)
}

/// Encodes the mark, which proves that the record with this number was synced. No replay applies
/// it, because its number never follows that of the record before it.
pub(super) fn encode_mark(run: &RunId, number: u64) -> Vec<u8> {
    encode_record(run, number, &[], &[])
}

fn record_checksum(run: &[u8], number: u64, body: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(run).update(&number.to_be_bytes()).update(body);
    let mut sum = [0; CHECKSUM_LEN];
    hasher.finalize_xof().fill(&mut sum);
    sum
}

/// The records of a journal, up to the first that is incomplete or out of sequence. After a crash,
/// only older records or garbage can follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecords<'a> {
    /// Empty in the first format.
    run: Vec<u8>,
    /// Each record begins at a multiple of this many bytes.
    alignment: usize,
    bytes: &'a [u8],
    next_number: Option<u64>,
}

impl<'a> JournalRecords<'a> {
    /// The record at the beginning of these bytes: its number, which must pass the filter, and its
    /// body.
    fn parse_record(
        &self,
        bytes: &'a [u8],
        is_wanted: impl FnOnce(u64) -> bool,
    ) -> Option<(u64, &'a [u8])> {
        let (head, rest) = bytes.split_at_checked(RECORD_HEAD_LEN)?;
        let len = usize::try_from(u32::from_be_bytes(head[..4].try_into().ok()?)).ok()?;
        let number = u64::from_be_bytes(head[4..12].try_into().ok()?);
        let body = rest.get(..len).filter(|_| is_wanted(number))?;
        (record_checksum(&self.run, number, body) == head[12..]).then_some((number, body))
    }

    /// Whether a later record than this one, or its mark, remains behind the end. Only damage
    /// explains that, because a record is written after its predecessor, and a mark after its
    /// record. The first format does not allow to tell.
    pub(super) fn has_record_after(&self, last: u64) -> bool {
        let mut blocks = (0..self.bytes.len()).step_by(self.alignment).map(|at| &self.bytes[at..]);
        self.alignment == PAGE_BYTES
            && blocks.any(|bytes| self.parse_record(bytes, |number| number > last).is_some())
    }
}

impl<'a> Iterator for JournalRecords<'a> {
    /// The record's number and contents. An error if it is whole, but this release cannot decode
    /// it.
    type Item = (u64, io::Result<JournalRecord<'a>>);

    fn next(&mut self) -> Option<Self::Item> {
        let follows = |number| self.next_number.is_none_or(|expected| expected == number);
        let (number, body) = self.parse_record(self.bytes, follows)?;
        self.next_number = number.checked_add(1);
        let end = (RECORD_HEAD_LEN + body.len()).next_multiple_of(self.alignment);
        self.bytes = self.bytes.get(end..).unwrap_or_default();
        Some((number, decode_record(body)))
    }
}

/// One transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecord<'a> {
    pub batches: Vec<Batch>,
    /// Still encoded.
    blocks: &'a [u8],
}

impl JournalRecord<'_> {
    /// The blocks that pass the filter, verified.
    pub(super) fn decode_blocks(
        &self,
        mut is_wanted: impl FnMut(Hash) -> bool,
    ) -> io::Result<Vec<Payload>> {
        let mut rest = self.blocks;
        let mut blocks = Vec::new();
        while !rest.is_empty() {
            let (hash, form, stored) = take_block(&mut rest).ok_or(io::ErrorKind::InvalidData)?;
            if is_wanted(hash) {
                let block = verify_block(hash, form, Bytes::copy_from_slice(stored), BLOCK_MAX);
                blocks.push(block.map_err(io::Error::other)?);
            }
        }
        Ok(blocks)
    }
}

/// Removes the first block from these bytes.
fn take_block<'a>(bytes: &mut &'a [u8]) -> Option<(Hash, BlockEncoding, &'a [u8])> {
    let (hash, rest) = bytes.split_first_chunk()?;
    let (is_compressed, rest) = rest.split_first()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (stored, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*len)).ok()?)?;
    *bytes = rest;
    let form = if *is_compressed == 0 { BlockEncoding::Plain } else { BlockEncoding::Zstd };
    Some((Hash(*hash), form, stored))
}

fn decode_record(mut body: &[u8]) -> io::Result<JournalRecord<'_>> {
    // `&mut` as everywhere: for another type of reader, all of the decoder would be in the program
    // twice.
    let batches: Vec<(Batch, Option<Hash>)> =
        ciborium::from_reader(&mut body).map_err(io::Error::other)?;
    let stored = |(batch, stored)| Batch { stored, ..batch };
    Ok(JournalRecord { batches: batches.into_iter().map(stored).collect(), blocks: body })
}

/// The batches of one transaction that have changed something.
pub(super) fn applied_batches<'b>(
    batches: &'b [Batch],
    outcomes: &[Result<Outcome, StoreError>],
) -> Vec<(&'b Batch, Option<Hash>)> {
    let pairs = batches.iter().zip(outcomes);
    let applied = pairs.filter(|(_, outcome)| match outcome {
        Ok(Outcome::Applied(Applied { .. })) => true,
        Ok(Outcome::Refused { .. }) | Err(_) => false,
    });
    applied.map(|(batch, _)| (batch, batch.stored)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Op, Table};
    use mews_base::time::Timestamp;

    const RUN: RunId = [3; 16];

    fn test_batch(name: u8) -> Batch {
        let op = Op::Remove { table: Table::Object, key: vec![name; 20] };
        Batch::new(Timestamp(u64::from(name)), vec![op])
    }

    fn test_record(run: &RunId, number: u64) -> Vec<u8> {
        let one = test_batch(1);
        let two = test_batch(2).with_stored_block(Hash([7; 32]));
        encode_record(run, number, &[(&one, one.stored), (&two, two.stored)], &[])
    }

    /// A journal with these records, as left by a process.
    fn build_journal(numbers: &[u64]) -> Vec<u8> {
        let mut bytes = empty_journal(&RUN, SyncPolicy::EachRecord, 0);
        numbers.iter().for_each(|number| bytes.extend(test_record(&RUN, *number)));
        bytes
    }

    fn record_numbers(journal: &[u8]) -> Vec<u64> {
        let remains = parse_journal(journal, "").expect("it has a header");
        remains.records.map(|(number, _)| number).collect()
    }

    #[test]
    fn journal_records_round_trip() {
        let bytes = build_journal(&[5, 6]);
        let records = parse_journal(&bytes, "").expect("it has a header").records;
        let read: Vec<_> =
            records.map(|(n, record)| (n, record.expect("readable").batches)).collect();
        let batches = vec![test_batch(1), test_batch(2).with_stored_block(Hash([7; 32]))];
        assert_eq!(read, [(5, batches.clone()), (6, batches)]);
    }

    #[test]
    fn journal_blocks_round_trip() {
        let encode = |level| {
            crate::block::encoding::encode_block(vec![level; 5000].into(), (level > 0).then_some(1))
        };
        let plain = encode(0);
        let compressed = encode(1);
        let mut bytes = build_journal(&[]);
        bytes.extend(encode_record(&RUN, 1, &[(&test_batch(1), None)], &[&plain, &compressed]));
        assert_eq!(bytes.len(), 3 * PAGE_BYTES);
        let (_, record) = parse_journal(&bytes, "").unwrap().records.next().unwrap();
        let record = record.unwrap();
        assert_eq!(record.batches, [test_batch(1)]);
        assert_eq!(
            record.decode_blocks(|hash| hash != plain.hash()).unwrap(),
            std::slice::from_ref(&compressed)
        );
        assert_eq!(record.decode_blocks(|_| true).unwrap(), [plain, compressed]);
    }

    /// The second format has the same records, under another header.
    #[test]
    fn journals_of_the_second_format_are_read() {
        let mut bytes = build_journal(&[5, 6]);
        assert!(bytes.starts_with(b"mews-journal 3 "));
        bytes[..15].copy_from_slice(b"mews-journal 2 ");
        assert_eq!(record_numbers(&bytes), [5, 6]);
    }

    #[test]
    fn journal_ends_at_a_torn_or_out_of_sequence_record() {
        let bytes = build_journal(&[5, 6, 7]);
        let used =
            test_record(&RUN, 6).iter().rposition(|byte| *byte != 0).expect("it has bytes") + 1;
        for at in 2 * PAGE_BYTES..2 * PAGE_BYTES + used {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1;
            assert_eq!(record_numbers(&bytes), [5], "changed at {at}");
            assert_eq!(record_numbers(&bytes[..at]), [5], "cut at {at}");
        }
        assert_eq!(record_numbers(&build_journal(&[5, 6, 3, 4])), [5, 6], "older ones behind");
        assert_eq!(record_numbers(&build_journal(&[5, 7])), [5], "a gap");
        let lost = |journal: &[u8], last| {
            let mut records = parse_journal(journal, "").expect("it has a header").records;
            records.by_ref().for_each(drop);
            records.has_record_after(last)
        };
        assert!(lost(&build_journal(&[5, 7]), 5) && lost(&build_journal(&[5, 3, 4, 6]), 5));
        assert!(!lost(&bytes, 7) && !lost(&build_journal(&[5, 6, 3, 4]), 6));
        assert_eq!(record_numbers(&build_journal(&[])), []);
    }

    #[test]
    fn a_journal_is_cut_short_only_if_its_header_has_a_greater_length() {
        let is_cut_short = |bytes: &[u8]| parse_journal(bytes, "").unwrap().is_cut_short;
        let mut whole = empty_journal(&RUN, SyncPolicy::EachRecord, 3 * PAGE_BYTES);
        assert!(!is_cut_short(&whole));
        assert!(is_cut_short(&whole[..PAGE_BYTES]) && is_cut_short(&whole[..3 * PAGE_BYTES - 1]));
        assert!(!is_cut_short(&empty_journal(&RUN, SyncPolicy::EachRecord, 0)), "a full disk");
        let second_line = whole.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        whole[second_line..].fill(0);
        assert!(!is_cut_short(&whole[..PAGE_BYTES]), "no stored length");
    }

    #[test]
    fn journal_records_of_another_run_are_ignored() {
        let mut bytes = build_journal(&[5]);
        bytes.extend(test_record(&[4; 16], 6));
        assert_eq!(record_numbers(&bytes), [5]);
    }

    #[test]
    fn only_a_periodically_synced_journal_may_be_truncated() {
        let torn = |syncs, machine| {
            parse_journal(&empty_journal(&RUN, syncs, 0), machine).map(|left| left.may_be_truncated)
        };
        assert_eq!(torn(SyncPolicy::EachRecord, "other"), Ok(false));
        assert_eq!(torn(SyncPolicy::Periodic { boot_id: "this" }, "this"), Ok(false));
        assert_eq!(torn(SyncPolicy::Periodic { boot_id: "this" }, "other"), Ok(true));
        assert_eq!(torn(SyncPolicy::Periodic { boot_id: "" }, ""), Ok(true));
        assert_eq!(parse_journal(b"", "x"), Err(JournalError::Damaged));
        assert_eq!(parse_journal(b"mews-journal 4 x\n", "x"), Err(JournalError::Newer));
    }

    /// The sample is a recorded journal of that format.
    #[test]
    fn journals_of_the_first_format_are_read() {
        let text = include_str!("../../../testdata/encodings/journal-1.txt");
        let bytes = hex::decode(text.trim()).expect("hexadecimal");
        let left = parse_journal(&bytes, "this-start").expect("it has a header");
        assert!(
            !left.may_be_truncated
                && parse_journal(&bytes, "another").is_ok_and(|left| left.may_be_truncated)
        );
        let read: Vec<_> =
            left.records.map(|(n, record)| (n, record.expect("readable").batches)).collect();
        let batches = vec![test_batch(1), test_batch(2).with_stored_block(Hash([7; 32]))];
        assert_eq!(read, [(5, batches.clone()), (6, batches)]);
    }
}
