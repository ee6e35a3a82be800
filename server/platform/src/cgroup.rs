//! The limits that Linux's control groups set for this process (cgroups(7)).
//!
//! A limit may be on the process's own group or on any ancestor: systemd sets it on a service or a slice. In a container
//! the own group may be mounted as the root, so that only the last ancestor exists.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The control groups of a process.
pub struct Cgroups {
    /// Where the hierarchies are mounted.
    root: PathBuf,
    /// The text of `/proc/PID/cgroup`: a line `ID:CONTROLLERS:PATH` for each hierarchy.
    memberships: String,
}

impl Cgroups {
    /// Returns the groups of this process. On other systems than Linux they set no limit.
    pub fn of_this_process() -> Cgroups {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Cgroups { root: "/sys/fs/cgroup".into(), memberships }
    }

    /// Returns the lowest limit of memory, in bytes. At `memory.high` the kernel throttles the process.
    pub fn memory_limit(&self) -> Option<usize> {
        let files = [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")];
        let limits = files.into_iter().flat_map(|(controller, file)| self.read(controller, file));
        limits.filter_map(|limit| limit.trim().parse().ok()).min()
    }

    /// Returns the lowest CPU quota, in cores.
    pub fn cpu_quota(&self) -> Option<f64> {
        let version_1 = self.read("cpu", "cpu.cfs_quota_us").into_iter().zip(self.read("cpu", "cpu.cfs_period_us"));
        let limits = version_1.map(|(quota, period)| format!("{quota} {period}")).chain(self.read("", "cpu.max"));
        limits.filter_map(|limit| parse_quota(&limit)).reduce(f64::min)
    }

    /// Returns the contents of `file` in the process's group and its ancestors. `controller` names a hierarchy of version
    /// 1, and is empty for the one of version 2.
    fn read(&self, controller: &str, file: &str) -> Vec<String> {
        let mut lines = self.memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let own = lines.find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
        let groups = Path::new(own.map_or("", |(_, path)| path)).ancestors();
        groups.filter_map(|group| fs::read_to_string(self.root.join(controller).join(group).join(file)).ok()).collect()
    }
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

    fn limits(memberships: &str, files: &[(&str, &str)]) -> (Option<usize>, Option<f64>) {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }

        let cgroups = Cgroups { root: root.path().into(), memberships: memberships.to_owned() };
        (cgroups.memory_limit(), cgroups.cpu_quota())
    }

    #[test]
    fn the_lowest_limit_of_a_service_and_its_slice_counts() {
        let files = [
            ("system.slice/memory.max", "9000"),
            ("system.slice/cpu.max", "150000 100000"),
            ("system.slice/flaredb.service/memory.max", "4000"),
            ("system.slice/flaredb.service/memory.high", "max"),
            ("system.slice/flaredb.service/cpu.max", "max 100000"),
            ("system.slice/other.service/memory.max", "1000"),
        ];
        assert_eq!(limits("0::/system.slice/flaredb.service\n", &files), (Some(4000), Some(1.5)));
        assert_eq!(limits("0::/user.slice\n", &files), (None, None));
    }

    #[test]
    fn version_1_has_a_hierarchy_for_each_controller() {
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/db/memory.limit_in_bytes", "4000"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
            ("cpu/slow/cpu.cfs_quota_us", "25000"),
            ("cpu/slow/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(limits("5:memory:/db\n4:cpu,cpuacct:/slow\n0::/\n", &files), (Some(4000), Some(0.25)));
    }

    #[test]
    fn a_container_has_its_group_at_the_root() {
        assert_eq!(limits("0::/docker/1f\n", &[("memory.max", "4000")]), (Some(4000), None));
    }
}
