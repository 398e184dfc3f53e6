//! Fuzz targets for the parsers of Mews: their properties, and a seed corpus. The README says how
//! to fuzz.

#![forbid(unsafe_code)]

pub mod aws_chunked;
pub mod form;
pub mod journal;
pub mod policy;
pub mod routing;
pub mod rows;
pub mod wire;
pub mod zip;

/// A parser under test.
#[derive(Clone, Copy, Debug)]
pub struct FuzzTarget {
    pub name: &'static str,
    /// Panics if the input shows a bug.
    pub check_input: fn(&[u8]),
    pub list_samples: fn() -> Vec<Vec<u8>>,
}

macro_rules! targets {
    ($($name:ident),*) => {
        [$(FuzzTarget { name: stringify!($name), check_input: $name::check_input, list_samples: $name::list_samples }),*]
    };
}

pub const TARGETS: [FuzzTarget; 8] =
    targets!(aws_chunked, form, journal, policy, routing, rows, wire, zip);

/// The lines of a file in `testdata/encodings` as bytes, without their names.
fn decode_lines(file: &str) -> impl Iterator<Item = Vec<u8>> {
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| hex::decode(line.rsplit(' ').next()?).ok())
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::*,
        sample::{Index, select},
        test_runner::{RngSeed, TestRunner},
    };

    use super::*;

    /// A sample in which some ranges are replaced.
    fn mutate_sample(samples: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
        let edit = (any::<Index>(), 0..3usize, vec(any::<u8>(), 0..3));
        (select(samples), vec(edit, 0..4)).prop_map(|(mut input, edits)| {
            for (at, len, bytes) in edits {
                let at = at.index(input.len() + 1);
                input.splice(at..input.len().min(at + len), bytes);
            }
            input
        })
    }

    #[test]
    fn every_parser_keeps_its_properties_on_mutated_samples() {
        for target in TARGETS {
            let config = ProptestConfig {
                failure_persistence: None,
                rng_seed: RngSeed::Fixed(1),
                ..ProptestConfig::default()
            };
            let inputs = mutate_sample((target.list_samples)());
            let result = TestRunner::new(config).run(&inputs, |input| {
                (target.check_input)(&input);
                Ok(())
            });
            assert_eq!(result, Ok(()), "{}", target.name);
        }
    }
}
