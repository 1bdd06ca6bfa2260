//! Reads this process's CPU limits, and how long they have throttled it, from cgroup v1 or v2 (see
//! cgroups(7)).

use std::fs;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Returns the total length of the scheduler periods in which this process's cgroup, or one of its
/// ancestors, reached its CPU limit. Ancestors outside a container are not visible, and do not count.
///
/// The kernel's own `throttled_usec` is a sum over all CPUs, so it is not a share of any time.
#[must_use]
pub fn throttled() -> Duration {
    limits(read).iter().map(|limit| limit.throttled).sum()
}

/// Returns how many cores this process may use. This is [`std::thread::available_parallelism`], except
/// that a CPU limit below one core is not rounded up.
#[must_use]
pub fn cores() -> f64 {
    let all = std::thread::available_parallelism().map_or(1, NonZero::get) as f64;
    limits(read).iter().filter_map(|limit| limit.cores).fold(all, f64::min)
}

/// The CPU controller of one cgroup.
struct Limit {
    /// Absent if there is no quota.
    cores: Option<f64>,
    throttled: Duration,
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok()
}

/// Returns the limits of this process's cgroup and of its ancestors.
fn limits(read: impl Fn(&Path) -> Option<String>) -> Vec<Limit> {
    // The process can be moved to another cgroup at any time, so its place is not cached.
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let Some((mount_point, group)) = locate(&groups, &mounts) else { return Vec::new() };
    let of_level = |level: &Path| {
        let file = |name: &str| read(&mount_point.join(level).join(name));
        let of_v1 =
            || Some(format!("{} {}", file("cpu.cfs_quota_us")?, file("cpu.cfs_period_us")?));
        let max = file("cpu.max").or_else(of_v1)?;
        let mut fields = max.split_whitespace().map(|field| field.parse::<u64>().ok());
        // No quota is written as `max` in v2, and as `-1` in v1.
        let (quota_us, period_us) = (fields.next()?, fields.next()??);
        let stat = file("cpu.stat")?;
        let periods = stat.lines().find_map(|line| line.strip_prefix("nr_throttled "))?;
        Some(Limit {
            cores: quota_us.map(|quota_us| quota_us as f64 / period_us as f64),
            throttled: Duration::from_micros(period_us.saturating_mul(periods.parse().ok()?)),
        })
    };
    group.ancestors().filter_map(of_level).collect()
}

/// Returns where the hierarchy with the CPU controller is mounted, and the path of this process's
/// cgroup below that directory.
fn locate(groups: &str, mounts: &str) -> Option<(PathBuf, PathBuf)> {
    let has_cpu = |list: &str| list.split(',').any(|name| name == "cpu");
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    // A host may mount both versions, but a controller belongs to only one hierarchy.
    let v1 = groups.clone().find(|(controllers, _)| has_cpu(controllers));
    let (_, group) = v1.or_else(|| groups.find(|(controllers, _)| controllers.is_empty()))?;
    mounts.lines().find_map(|line| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let (kind, _) = filesystem.split_once(' ')?;
        let (_, options) = filesystem.rsplit_once(' ')?;
        let is_ours =
            if v1.is_some() { kind == "cgroup" && has_cpu(options) } else { kind == "cgroup2" };
        if !is_ours {
            return None;
        }
        // A container without a cgroup namespace sees its full path, but has only its own subtree
        // mounted.
        let mut paths = mount.split(' ').skip(3).map(unescape);
        let below = Path::new(group).strip_prefix(paths.next()?).ok()?;
        Some((paths.next()?, below.to_owned()))
    })
}

/// Decodes a path of `mountinfo`. The names of systemd's units often contain backslashes.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
                      30 22 0:26 / /cg rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";

    /// Returns the cores and the throttled milliseconds of each level.
    fn levels(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Vec<(Option<f64>, u128)> {
        let own = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)];
        let read = |path: &Path| {
            let file = own.iter().chain(files).find(|file| Path::new(file.0) == path)?;
            Some(file.1.to_owned())
        };
        limits(read).iter().map(|limit| (limit.cores, limit.throttled.as_millis())).collect()
    }

    #[test]
    fn finds_the_limits_of_the_ancestors_each_with_its_own_period() {
        let files = [
            ("/cg/sip.slice/cpu.max", "25000 50000\n"),
            ("/cg/sip.slice/cpu.stat", "nr_periods 90\nnr_throttled 3\nthrottled_usec 7\n"),
            ("/cg/sip.slice/a.service/cpu.max", "max 100000\n"),
            ("/cg/sip.slice/a.service/cpu.stat", "nr_periods 90\nnr_throttled 10\n"),
            // The controller is not enabled at this level.
            ("/cg/sip.slice/b.service/cpu.stat", "usage_usec 5\n"),
        ];
        assert_eq!(
            levels("0::/sip.slice/a.service\n", V2, &files),
            [(None, 1_000), (Some(0.5), 150)]
        );
        assert_eq!(levels("0::/sip.slice/b.service\n", V2, &files), [(Some(0.5), 150)]);
        assert_eq!(levels("0::/other.slice\n", V2, &files), []);
    }

    #[test]
    fn a_container_with_a_cgroup_namespace_has_its_limit_at_the_root() {
        let files = [("/cg/cpu.max", "50000 100000\n"), ("/cg/cpu.stat", "nr_throttled 2\n")];
        assert_eq!(levels("0::/\n", V2, &files), [(Some(0.5), 200)]);
    }

    #[test]
    fn finds_the_v1_controller_of_a_container_that_has_only_its_subtree_mounted() {
        let groups = "5:cpuset:/other\n4:cpu,cpuacct:/pods/a\\x2db\n0::/\n";
        let mounts = format!(
            "{V2}31 22 0:27 / /v1/cpuset ro - cgroup cgroup rw,cpuset\n\
             32 22 0:28 /pods/a\\134x2db /v1/cpu ro master:4 - cgroup cgroup rw,cpu,cpuacct\n"
        );
        let files = [
            ("/v1/cpu/cpu.cfs_quota_us", "25000\n"),
            ("/v1/cpu/cpu.cfs_period_us", "100000\n"),
            ("/v1/cpu/cpu.stat", "nr_throttled 4\n"),
        ];
        assert_eq!(levels(groups, &mounts, &files), [(Some(0.25), 400)]);
        assert_eq!(levels(groups, V2, &files), [], "the controller is not mounted");
    }
}
