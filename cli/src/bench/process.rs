//! Resource usage of local processes, from /proc (Linux).

use std::{fs, io, time::Duration};

/// The unit of CPU times in /proc/PID/stat: `USER_HZ`, which is 100 on every architecture that Mews is built for.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// User and system time since the start of the process, in steps of 10 ms.
    pub cpu: Duration,
    /// The maximum resident memory so far, in bytes.
    pub peak: u64,
}

pub fn usage(pid: u32) -> io::Result<Usage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let wrong = || io::Error::new(io::ErrorKind::InvalidData, "unexpected format of /proc");
    let ticks = ticks(&stat).ok_or_else(wrong)?;
    // A zombie has no memory any more.
    let peak = peak(&status).unwrap_or(0);
    Ok(Usage { cpu: Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND), peak })
}

/// The total usage of these processes.
pub fn sum(pids: &[u32]) -> io::Result<Usage> {
    pids.iter()
        .map(|pid| usage(*pid))
        .try_fold(Usage::default(), |sum, usage| Ok(add_usage(sum, usage?)))
}

fn add_usage(a: Usage, b: Usage) -> Usage {
    Usage { cpu: a.cpu.saturating_add(b.cpu), peak: a.peak.saturating_add(b.peak) }
}

/// `utime` and `stime`, the 14th and 15th field. The second field is the command's name in parentheses, which may
/// contain anything.
fn ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    user.checked_add(system)
}

/// `VmHWM`, in KiB.
fn peak(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_behind_any_name() {
        let stat = "42 (a ) b) S 1 42 42 0 -1 4194560 5 6 7 8 130 70 0 0 20 0 1 0 100 1 1";
        assert_eq!(ticks(stat), Some(200));
        assert_eq!(ticks("42 (short) S 1"), None);
        assert_eq!(peak("Name:\tx\nVmHWM:\t    2048 kB\nVmRSS: 1 kB\n"), Some(2 << 20));
        assert_eq!(peak("Name:\tx\n"), None);
    }

    #[test]
    fn this_very_process_can_be_observed() {
        let usage = usage(std::process::id()).unwrap();
        assert!(usage.peak > 100_000, "{usage:?}");
        assert!(super::usage(u32::MAX).is_err());
        let this = std::process::id();
        // Two readings cannot be compared: the kernel's count of resident pages is approximate, so even the peak may fall.
        assert!(sum(&[this, this]).unwrap().peak > 200_000);
        assert!(sum(&[this, u32::MAX]).is_err());
    }

    #[test]
    fn usage_of_several_processes_adds_up() {
        let usage_of = |seconds, peak| Usage { cpu: Duration::from_secs(seconds), peak };
        assert_eq!(add_usage(usage_of(1, 30), usage_of(2, 40)), usage_of(3, 70));
    }
}
