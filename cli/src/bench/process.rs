//! Resource usage of local processes, from /proc (Linux).

use std::{fs, io, time::Duration};

/// The unit of CPU times in /proc/PID/stat: `USER_HZ`, which is 100 on every architecture that Mews
/// is built for.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// User and system time since the start of the process, in steps of 10 ms.
    pub cpu: Duration,
    /// The maximum resident memory so far, in bytes.
    pub peak_memory: u64,
}

pub fn read_usage(pid: u32) -> io::Result<ProcessUsage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let wrong = || io::Error::new(io::ErrorKind::InvalidData, "unexpected format of /proc");
    let ticks = parse_cpu_ticks(&stat).ok_or_else(wrong)?;
    // A zombie has no memory any more.
    let peak_memory = parse_peak_memory(&status).unwrap_or(0);
    Ok(ProcessUsage { cpu: Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND), peak_memory })
}

/// The total usage of these processes.
pub fn total_usage(pids: &[u32]) -> io::Result<ProcessUsage> {
    pids.iter()
        .map(|pid| read_usage(*pid))
        .try_fold(ProcessUsage::default(), |sum, usage| Ok(add_usage(sum, usage?)))
}

fn add_usage(a: ProcessUsage, b: ProcessUsage) -> ProcessUsage {
    ProcessUsage {
        cpu: a.cpu.saturating_add(b.cpu),
        peak_memory: a.peak_memory.saturating_add(b.peak_memory),
    }
}

/// `utime` and `stime`, the 14th and 15th field. The second field is the command's name in
/// parentheses, which may contain anything.
fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    user.checked_add(system)
}

/// `VmHWM`, in KiB.
fn parse_peak_memory(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_is_parsed_despite_parentheses_in_the_name() {
        let stat = "42 (a ) b) S 1 42 42 0 -1 4194560 5 6 7 8 130 70 0 0 20 0 1 0 100 1 1";
        assert_eq!(parse_cpu_ticks(stat), Some(200));
        assert_eq!(parse_cpu_ticks("42 (short) S 1"), None);
        assert_eq!(
            parse_peak_memory("Name:\tx\nVmHWM:\t    2048 kB\nVmRSS: 1 kB\n"),
            Some(2 << 20)
        );
        assert_eq!(parse_peak_memory("Name:\tx\n"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn usage_of_the_current_process_is_readable() {
        let usage = read_usage(std::process::id()).unwrap();
        assert!(usage.peak_memory > 100_000, "{usage:?}");
        assert!(super::read_usage(u32::MAX).is_err());
        let this = std::process::id();
        // Two readings cannot be compared: the kernel's count of resident pages is approximate, so
        // even the peak may fall.
        assert!(total_usage(&[this, this]).unwrap().peak_memory > 200_000);
        assert!(total_usage(&[this, u32::MAX]).is_err());
    }

    #[test]
    fn usage_of_several_processes_adds_up() {
        let usage_of =
            |seconds, peak_memory| ProcessUsage { cpu: Duration::from_secs(seconds), peak_memory };
        assert_eq!(add_usage(usage_of(1, 30), usage_of(2, 40)), usage_of(3, 70));
    }
}
