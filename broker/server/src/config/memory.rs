//! Finds out how much memory the process may use.

use std::path::Path;

/// Returns the lowest limit of the process's cgroups and their parents, or else the machine's memory. `root` is `/`.
pub(super) fn available(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).ok();
    let machine = read(Path::new("proc/meminfo")).and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1_024)
    });
    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("proc/self/cgroup")).unwrap_or_default().lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, files) = match fields.next() {
            // Above `memory.high`, the kernel throttles the process until it nearly stands still.
            Some("") => ("sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            Some(names) if names.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // In a container, the top of the mount is the process's own group, whatever its path is.
        let groups = Path::new(fields.next().unwrap_or_default().trim_start_matches('/')).ancestors();
        let paths = groups.flat_map(|group| files.iter().map(move |file| Path::new(mount).join(group).join(file)));
        limits.extend(paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()));
    }
    limits.into_iter().min().or_else(|| of_macos(root))
}

fn of_macos(root: &Path) -> Option<u64> {
    let output = std::process::Command::new(root.join("usr/sbin/sysctl")).args(["-n", "hw.memsize"]).output().ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_either_version_counts() {
        let own = "sys/fs/cgroup/a/b/memory.max";
        let parent = "sys/fs/cgroup/a/memory.max";
        let top = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        for (groups, files, expected) in [
            ("0::/a/b\n", &[(own, "max\n")][..], 8_192),
            ("0::/a/b\n", &[(own, "7000\n"), (parent, "5000\n")], 5_000),
            ("0::/a/b\n", &[(own, "max\n"), ("sys/fs/cgroup/a/b/memory.high", "4000\n")], 4_000),
            ("5:cpu:/x\n4:memory:/docker/1\n0::/\n", &[(top, "3000\n")], 3_000),
            ("4:memory:/\n", &[(top, "9223372036854771712\n")], 8_192),
        ] {
            let root = tempfile::tempdir().unwrap();
            assert_eq!(available(root.path()), None);
            for (name, text) in
                [("proc/meminfo", "MemTotal:   8 kB\n"), ("proc/self/cgroup", groups)].iter().chain(files)
            {
                let path = root.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            assert_eq!(available(root.path()), Some(expected), "{groups}");
        }
    }
}
