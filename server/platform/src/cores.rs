//! Finds out how many CPU cores this process may use, and how busy they are.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    path::Path,
    time::Duration,
};

/// The unit of the times in `/proc/stat`: `USER_HZ` is 100 on x86-64 and ARM.
const TICK_MS: u64 = 10;

/// Returns the number of cores that this process may use; above 0. A CPU quota of its cgroup can make it a fraction.
pub fn available_cores() -> f64 {
    // The standard library rounds a quota down to whole cores, or up to one.
    let whole_cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    cgroup_quota().filter(|quota| *quota < whole_cores + 1.0).unwrap_or(whole_cores)
}

/// Returns how long the machine's cores have had nothing to run since its boot, summed over the cores. `None` on other
/// systems than Linux.
pub fn machine_idle_time() -> Option<Duration> {
    parse_idle_time(&BufReader::new(File::open("/proc/stat").ok()?).lines().next()?.ok()?)
}

/// Sums the fields `idle` and `iowait` of the first line of `/proc/stat` (proc_stat(5)).
fn parse_idle_time(line: &str) -> Option<Duration> {
    let mut ticks = line.strip_prefix("cpu ")?.split_whitespace().skip(3).map(|word| word.parse::<u64>().ok());
    let idle = ticks.next()??;
    let io_wait = ticks.next()??;
    Some(Duration::from_millis((idle + io_wait) * TICK_MS))
}

/// Returns the lowest CPU quota of this process's cgroup and its ancestors, in cores.
fn cgroup_quota() -> Option<f64> {
    let root = Path::new("/sys/fs/cgroup");
    let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let own_group = memberships.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let read = |path: &Path| fs::read_to_string(root.join(path)).ok();

    let version_2 = Path::new(own_group).ancestors().filter_map(|group| read(&group.join("cpu.max")));
    let version_1 = read(Path::new("cpu/cpu.cfs_quota_us")).zip(read(Path::new("cpu/cpu.cfs_period_us")));
    let limits = version_2.chain(version_1.map(|(quota, period)| format!("{quota} {period}")));
    limits.filter_map(|limit| parse_quota(&limit)).reduce(f64::min)
}

/// Parses `QUOTA PERIOD` into cores. Returns `None` for no limit, which is written `max` or `-1`.
fn parse_quota(text: &str) -> Option<f64> {
    let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok().filter(|number| *number > 0));
    let quota = numbers.next()??;
    let period = numbers.next()??;
    Some(quota as f64 / period as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_waits_for_the_disk_is_idle() {
        assert_eq!(parse_idle_time("cpu  11 22 33 400 50 0 66 77 0 0"), Some(Duration::from_millis(4500)));
        assert_eq!(parse_idle_time("cpu  11 22 33"), None);
    }

    #[test]
    fn a_quota_may_be_a_fraction_or_absent() {
        assert_eq!(parse_quota("150000 100000\n"), Some(1.5));
        assert_eq!(parse_quota("25000\n 100000\n"), Some(0.25));
        for unlimited in ["max 100000\n", "-1\n 100000\n", "50000 0", ""] {
            assert_eq!(parse_quota(unlimited), None, "{unlimited:?}");
        }
    }
}
