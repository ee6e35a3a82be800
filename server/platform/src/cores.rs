//! Finds out how many CPU cores this process may use, and how busy they are.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    time::Duration,
};

use crate::cgroup::Cgroups;

/// The unit of the times in `/proc/stat`: `USER_HZ` is 100 on x86-64 and ARM.
const TICK_MS: u64 = 10;

/// Returns the number of cores that this process may use; above 0. A CPU quota of its cgroup can make it a fraction.
pub fn available_cores() -> f64 {
    // The standard library rounds a quota down to whole cores, or up to one.
    let whole_cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    Cgroups::of_this_process().cpu_quota().filter(|quota| *quota < whole_cores + 1.0).unwrap_or(whole_cores)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_waits_for_the_disk_is_idle() {
        assert_eq!(parse_idle_time("cpu  11 22 33 400 50 0 66 77 0 0"), Some(Duration::from_millis(4500)));
        assert_eq!(parse_idle_time("cpu  11 22 33"), None);
    }
}
