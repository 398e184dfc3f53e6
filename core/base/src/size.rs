//! Parses and prints sizes in bytes.

use std::fmt;

/// The largest block, in plain bytes. It bounds `block_size` in the configuration, and the memory
/// that a reader allocates because of a frame's header.
pub const BLOCK_MAX: u32 = 64 << 20;

/// Prefixes and their exponents: of 1024 if an `i` follows, else of 1000, as disks are sold.
const PREFIXES: [(&str, u32); 7] =
    [("", 0), ("k", 1), ("m", 2), ("g", 3), ("t", 4), ("p", 5), ("e", 6)];

/// Parses a size such as `4096`, `512KiB`, `1.5T` or `2 TB`. The error says what is wrong.
pub fn parse(text: &str) -> Result<u64, String> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number = &text[..end];
    let unit = text[end..].trim().to_ascii_lowercase();
    let factor = parse_unit(&unit).ok_or_else(|| {
        format!("invalid size `{text}`: use the units K, M, G, T, P, or KiB to PiB")
    })?;
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    if !is_number(whole) || !is_number(part) {
        return Err(format!("invalid size `{text}`; examples: 512KiB, 1.5T"));
    }
    let too_large = || format!("size `{text}` is too large: the maximum is 18446744 T");
    let part = scale_decimals(part, factor);
    if factor == 1 && part > 0 {
        return Err(format!("size `{text}` is not a whole number of bytes; add a unit: {number}G"));
    }
    let bytes = whole.parse::<u64>().ok().and_then(|whole| whole.checked_mul(factor));
    bytes.and_then(|bytes| bytes.checked_add(part)).ok_or_else(too_large)
}

fn parse_unit(unit: &str) -> Option<u64> {
    let unit = unit.trim_suffix('b');
    let (prefix, base) = match unit.strip_suffix('i') {
        Some("") => return None,
        Some(prefix) => (prefix, 1024_u64),
        None => (unit, 1000),
    };
    let (_, power) = PREFIXES.iter().find(|(name, _)| *name == prefix)?;
    Some(base.pow(*power))
}

/// The fraction of the factor given by these digits. It is rounded up, because printing rounds
/// down: `1.8TiB` must not come back as `1.7 TiB`.
fn scale_decimals(decimals: &str, factor: u64) -> u64 {
    // Each sum is at most ten times the factor, which fits even for EiB.
    decimals.bytes().rfold(0, |rest, digit| (u64::from(digit - b'0') * factor + rest).div_ceil(10))
}

/// A number of bytes, for people: three digits and a binary unit. Rounded down, so that no capacity
/// is overstated.
pub struct BinarySize(pub u64);

impl fmt::Display for BinarySize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        let unit = (self.0.max(1).ilog2() / 10) as usize;
        let whole = self.0 >> (10 * unit);
        let rest = self.0 - (whole << (10 * unit));
        let text = if unit == 0 || whole >= 100 {
            format!("{whole} {}", UNITS[unit])
        } else {
            let tenths = (u128::from(rest) * 10) >> (10 * unit);
            format!("{whole}.{tenths} {}", UNITS[unit])
        };
        f.pad(&text)
    }
}

/// A size that an operator has chosen, in the unit that was probably given: `20 GB` or `512 GiB`,
/// and not `18.6 GiB`.
pub struct RoundSize(pub u64);

impl fmt::Display for RoundSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(u64, &str); 2] = [(1000, "B"), (1024, "iB")];
        const PREFIXES: [(u32, &str); 6] =
            [(6, "E"), (5, "P"), (4, "T"), (3, "G"), (2, "M"), (1, "k")];
        for (base, end) in UNITS {
            for (power, prefix) in PREFIXES {
                let unit = u128::from(base).pow(power);
                let hundredths = (u128::from(self.0) * 100 + unit / 2) / unit;
                // Capacities are rounded to whole partitions.
                let exact = hundredths * unit / 100;
                let fits = (100..u128::from(base) * 100).contains(&hundredths)
                    && u64::try_from(exact).is_ok();
                if fits && exact.abs_diff(self.0.into()) <= exact / 1_000_000 {
                    let whole = hundredths / 100;
                    let rest = format!("{:02}", hundredths % 100);
                    let rest = rest.trim_end_matches('0');
                    let prefix = if base == 1024 { &prefix.to_uppercase() } else { prefix };
                    let point = if rest.is_empty() { "" } else { "." };
                    return f.pad(&format!("{whole}{point}{rest} {prefix}{end}"));
                }
            }
        }
        BinarySize(self.0).fmt(f)
    }
}

/// One word that stands for exactly this size.
pub fn format_exact(bytes: u64) -> String {
    const UNITS: [(u64, &str); 6] = [
        (1 << 40, "TiB"),
        (1_000_000_000_000, "T"),
        (1 << 30, "GiB"),
        (1_000_000_000, "G"),
        (1 << 20, "MiB"),
        (1_000_000, "M"),
    ];
    match UNITS.into_iter().find(|(unit, _)| bytes.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_with_decimal_and_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("10b", 10),
            ("1K", 1000),
            ("1MiB", 1 << 20),
            ("4gi", 4 << 30),
            ("1 mb", 1_000_000),
            ("1.5G", 1_500_000_000),
            ("1.5GiB", 3 << 29),
            ("2T", 2_000_000_000_000),
            ("0.5TB", 500_000_000_000),
            ("1.000K", 1000),
            ("1.0001K", 1001),
            ("0.1KiB", 103),
            ("1.8TiB", 1_979_120_929_997),
            ("0.99999999999999999999999999999999EiB", 1 << 60),
            ("0.000000000000001P", 1),
            ("0.0009765625KiB", 1),
            ("18446.744073709551615P", u64::MAX),
            ("16383.9990234375PiB", u64::MAX - (1 << 40) + 1),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for (text, expected) in [
            ("", "invalid size"),
            ("K", "invalid size"),
            ("-1", "invalid size"),
            ("1X", "invalid size"),
            ("1i", "invalid size"),
            ("1iB", "invalid size"),
            ("1..5K", "invalid size"),
            ("1.5.5K", "invalid size"),
            (".5K", "invalid size"),
            ("1.K", "invalid size"),
            ("1 2K", "invalid size"),
            ("1e3", "invalid size"),
            ("1.9", "not a whole number"),
            ("18446744073709551616", "too large"),
            ("18446.744073709551616P", "too large"),
            ("16384PiB", "too large"),
            ("99999999999P", "too large"),
        ] {
            let reason = parse(text).expect_err(text);
            assert!(reason.contains(expected), "{reason}");
        }
    }

    #[test]
    fn a_size_is_shown_in_the_unit_that_was_given() {
        for text in ["500 GB", "1.5 TB", "20 GB", "512 GiB", "1.25 TiB", "4 KiB", "1 kB", "1 TiB"] {
            let bytes = parse(text).expect("a size");
            assert_eq!(RoundSize(bytes).to_string(), text);
        }
        // Rounded to 256 partitions.
        assert_eq!(RoundSize(500_000_000_000 / 256 * 256 - 256).to_string(), "500 GB");
        assert_eq!(RoundSize(123_456_789).to_string(), "117 MiB");
        assert_eq!(RoundSize(12).to_string(), "12 B");
    }
}
