//! How much memory this process may use.

use std::path::Path;
use std::sync::LazyLock;

/// For the simulator, and for systems without `/proc`.
const ASSUMED_BYTES: u64 = 4 << 30;

/// The lowest limit of the process's cgroup and its ancestors, or the machine's memory if that is less. Read once.
#[must_use]
pub fn limit_bytes() -> u64 {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| find_limit(|path| std::fs::read_to_string(path).ok()));
    if cfg!(vltava_sim) { ASSUMED_BYTES } else { LIMIT.unwrap_or(ASSUMED_BYTES) }
}

fn find_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let kibibytes = |line: &str| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok();
    let mut limits = vec![machine.lines().find_map(kibibytes).map(|total| total << 10)];
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, cgroup) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", cgroup] => ("/sys/fs/cgroup", "memory.max", cgroup),
            [_, "memory", cgroup] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", cgroup),
            _ => continue,
        };
        // A container without a cgroup namespace sees the host's path, but has its own cgroup mounted at the root.
        for ancestor in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            limits.push(read(&Path::new(root).join(ancestor).join(file)).and_then(|text| text.trim().parse().ok()));
        }
    }
    limits.into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(cgroups: &str, limits: &[(&str, &str)], expected: u64) {
        let files = [&[("/proc/meminfo", "MemTotal:  8 kB\n"), ("/proc/self/cgroup", cgroups)], limits].concat();
        let read = |path: &Path| {
            let found = files.iter().find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        };
        assert_eq!(find_limit(read), Some(expected));
    }

    #[test]
    fn the_lowest_limit_applies() {
        check("0::/", &[("memory.max", "max\n")], 8192);
        check("0::/", &[("memory.max", "500\n")], 500);
        check("0::/pod/app", &[("pod/app/memory.max", "700\n"), ("pod/memory.max", "600\n")], 600);
        check("4:memory:/docker/1\n0::/", &[("memory/memory.limit_in_bytes", "400\n")], 400);
        check("4:memory:/a", &[("memory/a/memory.limit_in_bytes", "9223372036854771712\n")], 8192);
    }
}
