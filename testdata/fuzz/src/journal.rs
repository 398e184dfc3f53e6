//! The journal. Its records have consecutive numbers.
//!
//! The input is taken as a file, and as the body of a record. No fuzzer would guess a record's
//! checksum.

use mews_core::store::journal::{self, SyncPolicy};

use crate::decode_lines;

const RUN_ID: journal::RunId = [7; 16];

/// A record's length, number and checksum.
const RECORD_HEADER_LEN: usize = 4 + 8 + 16;

pub fn check_input(input: &[u8]) {
    count_records(input);
    assert_eq!(count_records(&wrap_in_journal(input)), 1);
}

fn count_records(file: &[u8]) -> usize {
    let Ok(remains) = journal::parse_journal(file, "machine") else { return 0 };
    let numbers: Vec<u64> = remains.records.map(|(number, _)| number).collect();
    assert!(numbers.array_windows().all(|[one, next]| one.checked_add(1) == Some(*next)));
    numbers.len()
}

fn wrap_in_journal(body: &[u8]) -> Vec<u8> {
    let len = u32::try_from(body.len()).expect("a short input");
    let number = 1u64.to_be_bytes();
    let checksum = blake3::hash(&[&RUN_ID[..], &number, body].concat());
    let header = journal::empty_journal(&RUN_ID, SyncPolicy::EachRecord, 0);
    [&header[..], &len.to_be_bytes(), &number, &checksum.as_bytes()[..16], body].concat()
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let mut samples = Vec::new();
    for file in decode_lines(include_str!("../../encodings/journal-1.txt")) {
        let first = file.iter().position(|byte| *byte == b'\n').expect("a header") + 1;
        let body = &file[first + RECORD_HEADER_LEN..];
        samples.extend([body.to_vec(), wrap_in_journal(body), file.clone()]);
    }
    samples
}
