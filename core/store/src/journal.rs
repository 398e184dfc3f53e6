//! The journal: transactions that the database's file does not contain yet.
//!
//! The writer appends a record with the batches of a transaction, and syncs it: one write and one flush. Only then is the
//! transaction committed, in memory. From time to time, a *checkpoint* makes the database durable, and the journal is
//! written from its beginning again. After a crash, the records since the last checkpoint are applied once more.
//!
//! * Replay is deterministic, because applying depends on database and batch alone. The database has the number of the
//!   last record that it contains, so none is applied twice.
//! * A torn record ends the replay. An older one behind it is never taken for its successor: a run counts its records
//!   without a gap or a repetition, and begins with a new file. Checksums include the run's random ID, so that no client
//!   can forge a record within a payload. A newer one behind it shows that the disk has damaged the record. Damage to
//!   the last record looks like a torn one.
//! * The database also has the run's ID. So a start notices if the journal belongs to another database, or is missing.
//! * Each record begins on a page of its own. So no write touches a page with a synced record, which a power failure
//!   could damage.
//! * The new file is full of zeros. So a sync writes data alone, and no metadata of the file system.
//!
//! With `metadata_fsync = false`, the journal is synced each second, not after each record. So it survives the death of the
//! process in the operating system's cache. After a power failure, the last records may be missing, and the header tells
//! that.

use std::io;

use mews_base::id::Hash;

use super::{Applied, Batch, Outcome, StoreError};

/// The beginning of a journal: name and number of the format. The run's ID follows, and the [`Syncs`].
const NAME: &str = "mews-journal 2 ";

/// The first format: only for `metadata_fsync = false`, with records one after another. The ID of the machine's boot
/// follows.
const NAME_1: &str = "mews-journal 1 ";

/// Stands for [`Syncs::Each`].
const EACH: &str = "synced";

/// The unit of writes: a page of the operating system, and at least a sector of any disk.
const BLOCK: usize = 4 << 10;

/// The length of a journal. A small board replays it within two seconds.
pub const BYTES: usize = 4 << 20;

/// A random ID of one run of the process.
pub type RunId = [u8; 16];

/// When records are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncs<'a> {
    /// Before each transaction is committed.
    Each,
    /// Once a second. Has the ID of the machine's current boot; empty on systems without one.
    Later { machine: &'a str },
}

/// The contents of a new journal without records.
pub fn blank(run: &RunId, syncs: Syncs<'_>, bytes: usize) -> Vec<u8> {
    let run = hex::encode(run);
    let mut blank = match syncs {
        Syncs::Each => format!("{NAME}{run} {EACH}\n"),
        Syncs::Later { machine } => format!("{NAME}{run} {machine}\n"),
    }
    .into_bytes();
    blank.resize(bytes.max(BLOCK), 0);
    blank
}

/// The contents of a journal after an unclean shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remains<'a> {
    /// Whether the last records may be missing, because the machine may have been down before their sync.
    pub torn: bool,
    pub records: Records<'a>,
}

/// Why a journal cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// A later release has written it.
    Newer,
    Damaged,
}

impl Remains<'_> {
    /// The run that has written it; `None` in the first format.
    pub(super) fn run(&self) -> Option<RunId> {
        self.records.run.as_slice().try_into().ok()
    }
}

/// Parses the header of a journal.
pub fn open<'a>(bytes: &'a [u8], machine: &str) -> Result<Remains<'a>, Unreadable> {
    parse(bytes, machine).ok_or_else(|| {
        let known = [NAME, NAME_1].iter().any(|name| bytes.starts_with(name.as_bytes()));
        let ours = bytes.starts_with(b"mews-journal ") && !known;
        if ours { Unreadable::Newer } else { Unreadable::Damaged }
    })
}

fn parse<'a>(bytes: &'a [u8], machine: &str) -> Option<Remains<'a>> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let header = std::str::from_utf8(&bytes[..end]).ok()?;
    let torn = |written: &str| machine.is_empty() || written != machine;
    if let Some(written) = header.strip_prefix(NAME_1) {
        let bytes = &bytes[end + 1..];
        let records = Records { run: Vec::new(), block: 1, bytes, expected: None };
        return Some(Remains { torn: torn(written), records });
    }
    let (run, syncs) = header.strip_prefix(NAME)?.split_once(' ')?;
    let (run, bytes) = (hex::decode(run).ok()?, bytes.get(BLOCK..)?);
    let records = Records { run, block: BLOCK, bytes, expected: None };
    Some(Remains { torn: syncs != EACH && torn(syncs), records })
}

/// The head of a record: length of the body, record number, and a checksum of run, number and body.
const HEAD: usize = 4 + 8 + CHECKSUM;
const CHECKSUM: usize = 16;

pub(super) const START: u64 = BLOCK as u64;

/// Encodes a record, with zeros up to the end of its last page.
pub(super) fn record(run: &RunId, number: u64, batches: &[(&Batch, Option<Hash>)]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD];
    ciborium::into_writer(batches, &mut bytes)
        .expect("batches are plain data and memory does not fail");
    let len = u32::try_from(bytes.len() - HEAD).expect("a group is bounded far below");
    bytes[..4].copy_from_slice(&len.to_be_bytes());
    bytes[4..12].copy_from_slice(&number.to_be_bytes());
    let sum = checksum(run, number, &bytes[HEAD..]);
    bytes[12..HEAD].copy_from_slice(&sum);
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    bytes
}

fn checksum(run: &[u8], number: u64, body: &[u8]) -> [u8; CHECKSUM] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(run).update(&number.to_be_bytes()).update(body);
    let mut sum = [0; CHECKSUM];
    hasher.finalize_xof().fill(&mut sum);
    sum
}

/// The records of a journal, up to the first that is incomplete or out of sequence. After a crash, only older records or
/// garbage can follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records<'a> {
    /// Empty in the first format.
    run: Vec<u8>,
    /// Each record begins at a multiple of this many bytes.
    block: usize,
    bytes: &'a [u8],
    expected: Option<u64>,
}

impl<'a> Records<'a> {
    /// The record at the beginning of these bytes: its number, which must pass the filter, and its body.
    fn parse(
        &self,
        bytes: &'a [u8],
        is_wanted: impl FnOnce(u64) -> bool,
    ) -> Option<(u64, &'a [u8])> {
        let (head, rest) = bytes.split_at_checked(HEAD)?;
        let len = usize::try_from(u32::from_be_bytes(head[..4].try_into().ok()?)).ok()?;
        let number = u64::from_be_bytes(head[4..12].try_into().ok()?);
        let body = rest.get(..len).filter(|_| is_wanted(number))?;
        (checksum(&self.run, number, body) == head[12..]).then_some((number, body))
    }

    /// Whether a later record than this one remains behind the end. Only damage explains that, because a record is written
    /// after its predecessor. The first format does not allow to tell.
    pub(super) fn has_later_than(&self, last: u64) -> bool {
        let mut blocks = (0..self.bytes.len()).step_by(self.block).map(|at| &self.bytes[at..]);
        self.block == BLOCK
            && blocks.any(|bytes| self.parse(bytes, |number| number > last).is_some())
    }
}

impl Iterator for Records<'_> {
    /// The record's number and batches. An error if it is whole, but this release cannot decode it.
    type Item = (u64, io::Result<Vec<Batch>>);

    fn next(&mut self) -> Option<Self::Item> {
        let follows = |number| self.expected.is_none_or(|expected| expected == number);
        let (number, body) = self.parse(self.bytes, follows)?;
        self.expected = number.checked_add(1);
        let end = (HEAD + body.len()).next_multiple_of(self.block);
        self.bytes = self.bytes.get(end..).unwrap_or_default();
        Some((number, decode(body)))
    }
}

fn decode(mut body: &[u8]) -> io::Result<Vec<Batch>> {
    // `&mut` as everywhere: for another type of reader, all of the decoder would be in the program twice.
    let batches: Vec<(Batch, Option<Hash>)> =
        ciborium::from_reader(&mut body).map_err(io::Error::other)?;
    let stored = |(batch, stored)| Batch { stored, ..batch };
    Ok(batches.into_iter().map(stored).collect())
}

/// The batches of one transaction that have changed something.
pub(super) fn applied<'b>(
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

    fn batch(name: u8) -> Batch {
        let op = Op::Remove { table: Table::Object, key: vec![name; 20] };
        Batch::new(Timestamp(u64::from(name)), vec![op])
    }

    fn one(run: &RunId, number: u64) -> Vec<u8> {
        let (one, two) = (batch(1), batch(2).with_stored(Hash([7; 32])));
        record(run, number, &[(&one, one.stored), (&two, two.stored)])
    }

    /// A journal with these records, as left by a process.
    fn journal(numbers: &[u64]) -> Vec<u8> {
        let mut bytes = blank(&RUN, Syncs::Each, 0);
        numbers.iter().for_each(|number| bytes.extend(one(&RUN, *number)));
        bytes
    }

    fn numbers(journal: &[u8]) -> Vec<u64> {
        let remains = open(journal, "").expect("it has a header");
        remains.records.map(|(number, _)| number).collect()
    }

    #[test]
    fn records_come_back_as_they_were_written() {
        let bytes = journal(&[5, 6]);
        let records = open(&bytes, "").expect("it has a header").records;
        let read: Vec<_> = records.map(|(n, batches)| (n, batches.expect("readable"))).collect();
        let batches = vec![batch(1), batch(2).with_stored(Hash([7; 32]))];
        assert_eq!(read, [(5, batches.clone()), (6, batches)]);
    }

    #[test]
    fn a_record_that_is_not_whole_or_not_the_next_is_the_end() {
        let bytes = journal(&[5, 6, 7]);
        let used = one(&RUN, 6).iter().rposition(|byte| *byte != 0).expect("it has bytes") + 1;
        for at in 2 * BLOCK..2 * BLOCK + used {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1;
            assert_eq!(numbers(&bytes), [5], "changed at {at}");
            assert_eq!(numbers(&bytes[..at]), [5], "cut at {at}");
        }
        assert_eq!(numbers(&journal(&[5, 6, 3, 4])), [5, 6], "older ones behind");
        assert_eq!(numbers(&journal(&[5, 7])), [5], "a gap");
        let lost = |journal: &[u8], last| {
            let mut records = open(journal, "").expect("it has a header").records;
            records.by_ref().for_each(drop);
            records.has_later_than(last)
        };
        assert!(lost(&journal(&[5, 7]), 5) && lost(&journal(&[5, 3, 4, 6]), 5));
        assert!(!lost(&bytes, 7) && !lost(&journal(&[5, 6, 3, 4]), 6));
        assert_eq!(numbers(&journal(&[])), []);
    }

    #[test]
    fn records_of_another_run_do_not_count() {
        let mut bytes = journal(&[5]);
        bytes.extend(one(&[4; 16], 6));
        assert_eq!(numbers(&bytes), [5]);
    }

    #[test]
    fn only_a_journal_that_is_synced_later_may_be_torn() {
        let torn = |syncs, machine| open(&blank(&RUN, syncs, 0), machine).map(|left| left.torn);
        assert_eq!(torn(Syncs::Each, "other"), Ok(false));
        assert_eq!(torn(Syncs::Later { machine: "this" }, "this"), Ok(false));
        assert_eq!(torn(Syncs::Later { machine: "this" }, "other"), Ok(true));
        assert_eq!(torn(Syncs::Later { machine: "" }, ""), Ok(true));
        assert_eq!(open(b"", "x"), Err(Unreadable::Damaged));
        assert_eq!(open(b"mews-journal 3 x\n", "x"), Err(Unreadable::Newer));
    }

    /// Written by the last release with this format.
    #[test]
    fn journals_of_the_first_format_are_read() {
        let text = include_str!("../../../testdata/encodings/journal-1.txt");
        let bytes = hex::decode(text.trim()).expect("hexadecimal");
        let left = open(&bytes, "this-start").expect("it has a header");
        assert!(!left.torn && open(&bytes, "another").is_ok_and(|left| left.torn));
        let read: Vec<_> =
            left.records.map(|(n, batches)| (n, batches.expect("readable"))).collect();
        let batches = vec![batch(1), batch(2).with_stored(Hash([7; 32]))];
        assert_eq!(read, [(5, batches.clone()), (6, batches)]);
    }
}
