//! Stored rows. In each table that accepts two rows, their merge is a row again, and merging it
//! again changes nothing.
//!
//! The input is two rows, with a separator between them.

use mews_core::{
    store::Table,
    table::{self, CounterRow, ballot::BallotRow, event::EventRow, merge, queue::QueueItem},
};

use crate::decode_lines;

const SEPARATOR: &[u8] = b"\xff|\xff";

pub fn check_input(input: &[u8]) {
    let Some(at) = input.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR) else {
        return;
    };
    let first = &input[..at];
    let second = &input[at + SEPARATOR.len()..];
    for table in Table::ALL {
        if let Ok(merged) = merge::merge_encoded(table, first.to_vec(), second.to_vec()) {
            let again = merge::merge_encoded(table, merged.clone(), second.to_vec());
            assert_eq!(again, Ok(merged), "{}", table.name());
        }
    }
    // Local tables have no merge that would decode them.
    drop(table::decode::<BallotRow>(Table::Ballot, first));
    drop(table::decode::<CounterRow>(Table::Counter, first));
    drop(table::decode::<EventRow>(Table::Event, first));
    drop(table::decode::<QueueItem>(Table::Queue, first));
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let rows: Vec<_> = decode_lines(include_str!("../../encodings/rows-1.txt")).collect();
    // Neighbours are mostly of the same table.
    rows.windows(2).map(|pair| pair.join(SEPARATOR)).collect()
}
