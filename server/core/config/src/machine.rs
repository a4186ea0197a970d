//! The memory and cores that the machine or container offers to the node.
//!
//! Sources: `proc(5)` for `mountinfo`, `cgroups(7)`, and the kernel's `cgroup-v1/memory.rst` and
//! `cgroup-v2.rst` for the limit files.

use larder_base::machine_memory;
use std::fs;
use std::path::{Path, PathBuf};

/// The assumed memory if the system does not report any. All Unix systems do.
const MEMORY_FALLBACK: u64 = 1 << 30;

/// The memory and cores that a node may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostResources {
    /// Bytes of memory: the machine's, or the lowest limit among the process's control groups.
    pub memory: u64,
    /// The number of cores, at least 1, within CPU affinity and quotas.
    pub cores: u16,
}

impl HostResources {
    /// Queries the operating system.
    pub fn detect() -> HostResources {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        HostResources { memory: memory_under(Path::new("/")), cores: u16::try_from(cores).unwrap_or(u16::MAX) }
    }
}

/// The memory that a process may use, according to `proc` and `sys` below `root`.
fn memory_under(root: &Path) -> u64 {
    match (machine_memory::total_bytes(root), group_limit(root)) {
        (Some(machine), Some(limit)) => machine.min(limit),
        (Some(bytes), None) | (None, Some(bytes)) => bytes,
        (None, None) => MEMORY_FALLBACK,
    }
}

/// The lowest memory limit of the process's control groups and their ancestors, in cgroup v1 and v2.
fn group_limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).ok()?;
    let mounts: Vec<CgroupMount> = mounts.lines().filter_map(CgroupMount::parse).collect();
    groups
        .lines()
        .filter_map(Cgroup::parse)
        .flat_map(|group| {
            let mount = mounts.iter().find(|mount| mount.version == group.version)?;
            mount.limit_of(root, group.path)
        })
        .min()
}

/// The version of a control group hierarchy. A machine may use both at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CgroupVersion {
    One,
    Two,
}

impl CgroupVersion {
    /// The files that contain a limit. `memory.high` counts, because the kernel throttles processes above it heavily.
    fn limit_files(self) -> &'static [&'static str] {
        match self {
            CgroupVersion::One => &["memory.limit_in_bytes"],
            CgroupVersion::Two => &["memory.max", "memory.high"],
        }
    }
}

/// A line of `/proc/self/cgroup` that applies to memory.
struct Cgroup<'a> {
    version: CgroupVersion,
    path: &'a str,
}

impl Cgroup<'_> {
    /// The format is `ID:CONTROLLERS:PATH`. Version 2 has the id 0 and no controllers.
    fn parse(line: &str) -> Option<Cgroup<'_>> {
        let mut fields = line.splitn(3, ':');
        let (id, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
        let version = match (id, controllers) {
            ("0", "") => CgroupVersion::Two,
            (_, names) if names.split(',').any(|name| name == "memory") => CgroupVersion::One,
            _ => return None,
        };
        Some(Cgroup { version, path })
    }
}

/// A mounted control group hierarchy that controls memory.
struct CgroupMount {
    version: CgroupVersion,
    /// The group that is mounted as the root. In a container it is often the container's own.
    root_group: String,
    mount_point: String,
}

impl CgroupMount {
    /// The format is `ID PARENT DEV ROOT MOUNT_POINT OPTIONS [TAGS..] - TYPE SOURCE SUPER_OPTIONS`.
    fn parse(line: &str) -> Option<CgroupMount> {
        let (before, after) = line.split_once(" - ")?;
        let mut kind = after.split(' ');
        let version = match (kind.next()?, kind.nth(1)) {
            ("cgroup2", _) => CgroupVersion::Two,
            ("cgroup", Some(options)) if options.split(',').any(|option| option == "memory") => CgroupVersion::One,
            _ => return None,
        };
        let mut fields = before.split(' ').skip(3);
        Some(CgroupMount { version, root_group: fields.next()?.to_owned(), mount_point: fields.next()?.to_owned() })
    }

    /// The lowest limit on the path from the group up to the mount point.
    fn limit_of(&self, root: &Path, group: &str) -> Option<u64> {
        let point = root.join(self.mount_point.trim_start_matches('/'));
        // A group outside of the mounted tree, as in a cgroup namespace, leaves only the mount point to check.
        let below = Path::new(group).strip_prefix(&self.root_group).unwrap_or(Path::new(""));
        let below: PathBuf =
            below.components().filter(|part| matches!(part, std::path::Component::Normal(_))).collect();
        let folders = below.ancestors().map(|part| point.join(part));
        folders.filter_map(|folder| self.limit_in(&folder)).min()
    }

    fn limit_in(&self, folder: &Path) -> Option<u64> {
        let read = |file: &&str| fs::read_to_string(folder.join(file)).ok()?.trim().parse().ok();
        self.version.limit_files().iter().filter_map(read).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory with files in it. It is deleted on drop.
    struct Tree(PathBuf);

    impl Tree {
        fn new(name: &str, files: &[(&str, &str)]) -> Tree {
            let root = std::env::temp_dir().join(format!("larder-machine-{}-{name}", std::process::id()));
            for (path, text) in files {
                let path = root.join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Tree(root)
        }
    }

    impl Drop for Tree {
        fn drop(&mut self) {
            drop(fs::remove_dir_all(&self.0));
        }
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:        8388608 kB\nMemFree:  1 kB\n");
    const MOUNT_V2: (&str, &str) =
        ("proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n");
    const MOUNT_V1: (&str, &str) = (
        "proc/self/mountinfo",
        "33 30 0:29 /docker/abc /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
         34 30 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n",
    );

    #[test]
    fn without_cgroups_the_machine_counts() {
        let tree = Tree::new("plain", &[MEMINFO]);
        assert_eq!(memory_under(&tree.0), 8 << 30);
    }

    #[test]
    fn the_lowest_limit_of_nested_cgroups_counts() {
        let tree = Tree::new(
            "v2",
            &[
                MEMINFO,
                MOUNT_V2,
                ("proc/self/cgroup", "0::/system.slice/larder.service\n"),
                ("sys/fs/cgroup/system.slice/memory.max", "1073741824\n"),
                ("sys/fs/cgroup/system.slice/larder.service/memory.max", "max\n"),
                ("sys/fs/cgroup/system.slice/larder.service/memory.high", "2147483648\n"),
            ],
        );
        assert_eq!(memory_under(&tree.0), 1 << 30);
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_mount_point() {
        let tree = Tree::new(
            "v1",
            &[
                MEMINFO,
                MOUNT_V1,
                ("proc/self/cgroup", "4:memory:/docker/abc/inner\n3:cpu:/docker/abc\n"),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n"),
                ("sys/fs/cgroup/memory/inner/memory.limit_in_bytes", "9223372036854771712\n"),
            ],
        );
        assert_eq!(memory_under(&tree.0), 512 << 20);
    }

    #[test]
    fn a_cgroup_outside_of_the_mount_uses_the_mount_point() {
        let tree = Tree::new(
            "outside",
            &[
                MEMINFO,
                MOUNT_V2,
                ("proc/self/cgroup", "0::/../../elsewhere\n"),
                ("sys/fs/cgroup/memory.max", "268435456\n"),
            ],
        );
        assert_eq!(memory_under(&tree.0), 256 << 20);
    }

    #[cfg(unix)]
    #[test]
    fn without_proc_the_machine_counts() {
        let tree = Tree::new("nothing", &[("proc/empty", "")]);
        assert_eq!(Some(memory_under(&tree.0)), machine_memory::total_bytes(&tree.0));
    }
}
