//! Network rates. Users give them in bits per second; the program uses bytes per second.

use crate::size;

/// Parses a rate such as `5Mbit`, `800 kbit/s`, `1.5 Mbps` or `2 MiB/s`. `5MB` and `5M` are refused
/// as ambiguous.
pub fn parse(text: &str) -> Option<u64> {
    // A capital B stands for bytes, in which transfers print their progress.
    if let Some(bytes) = text.trim().strip_suffix("B/s") {
        return size::parse(bytes).ok();
    }
    let text = text.trim().replace("bps", "bit").to_ascii_lowercase();
    let bits = text.trim_suffix("/s").strip_suffix("bit")?;
    size::parse(bits).ok().map(|bits| bits / 8)
}

/// The form that [`parse`] reads.
pub fn format_exact(bytes_per_second: u64) -> String {
    let bits = bytes_per_second.saturating_mul(8);
    let units = [(1_000_000_000, "G"), (1_000_000, "M"), (1000, "k")];
    let (unit, prefix) =
        units.into_iter().find(|(unit, _)| bits.is_multiple_of(*unit)).unwrap_or((1, ""));
    format!("{}{prefix}bit", bits / unit)
}

/// A measured rate, for people.
pub fn format_rounded(bytes_per_second: u64) -> String {
    match bytes_per_second.saturating_mul(8) {
        bits @ ..1_000_000 => format!("{} kbit/s", bits / 1000),
        bits @ ..10_000_000 => format!("{}.{} Mbit/s", bits / 1_000_000, bits / 100_000 % 10),
        bits => format!("{} Mbit/s", bits / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_parse_only_with_an_unambiguous_unit() {
        for text in ["5Mbit", "5 mbit/s", " 5000kbit ", "5Mbps", "0.005Gbit", "625 kB/s"] {
            assert_eq!(parse(text).map(format_exact).as_deref(), Some("5Mbit"), "{text}");
        }
        for text in ["5", "5M", "5MB", "5mb/s", "5MBps", "Mbit", "-5Mbit"] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(
            [100_000, 600_000, 2_500_000].map(format_rounded),
            ["800 kbit/s", "4.8 Mbit/s", "20 Mbit/s"]
        );
    }
}
