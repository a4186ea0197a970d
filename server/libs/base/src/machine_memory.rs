//! The memory of the machine.

use std::path::Path;

/// The machine's memory in bytes, if the system tells it.
///
/// `proc/meminfo` below `root` comes first, because some containers show their own share there. Systems without it,
/// such as macOS, are asked with `sysconf`.
pub fn total_bytes(root: &Path) -> Option<u64> {
    let meminfo = std::fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    mem_total(&meminfo).or_else(physical_bytes)
}

/// `MemTotal` of `/proc/meminfo`, which is in KiB. See proc_meminfo(5).
fn mem_total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(unix)]
fn physical_bytes() -> Option<u64> {
    // SAFETY: `sysconf` takes no pointers, and returns -1 for what it does not know.
    let ask = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok().filter(|number| *number > 0);
    ask(libc::_SC_PHYS_PAGES)?.checked_mul(ask(libc::_SC_PAGESIZE)?)
}

#[cfg(not(unix))]
fn physical_bytes() -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_parsed() {
        assert_eq!(mem_total("MemFree: 3 kB\nMemTotal:       16384 kB\n"), Some(16384 * 1024));
        assert_eq!(mem_total("nothing of the kind"), None);
    }

    #[cfg(unix)]
    #[test]
    fn without_proc_the_system_is_asked() {
        let asked = total_bytes(Path::new("/dev/null")).unwrap();
        // A container's `meminfo` may show less than the machine has.
        assert!(asked >= total_bytes(Path::new("/")).unwrap() / 100 * 99 && asked > 64 << 20, "{asked}");
    }
}
