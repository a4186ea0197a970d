//! Hides secrets in the process's arguments, which all users of the machine can read.

use std::ffi::OsString;

/// Returns the process's arguments. On Linux, it overwrites the secrets in the originals with `x`, so that `ps` does not
/// show them.
///
/// Must be called while the process has a single thread.
pub fn take(args: impl Iterator<Item = OsString>) -> std::vec::IntoIter<OsString> {
    let args: Vec<OsString> = args.collect();
    #[cfg(target_os = "linux")]
    linux::hide(&larder_config::secrets(super::subcommands::SUBCOMMANDS, args.iter().cloned()));
    args.into_iter()
}

#[cfg(target_os = "linux")]
mod linux {
    use larder_config::table;
    use std::ops::Range;

    pub(super) fn hide(secrets: &[String]) {
        if secrets.is_empty() {
            return;
        }
        let Some(place) = place() else { return };
        let start: *mut u8 = std::ptr::with_exposed_provenance_mut(place.start);
        // SAFETY: the kernel reports that the arguments are at this address, where the process may write as
        // long as it runs. No other thread is running, and `std` has only handed out copies.
        let bytes = unsafe { std::slice::from_raw_parts_mut(start, place.len()) };
        for argument in bytes.split_mut(|byte| *byte == 0) {
            overwrite(argument, secrets);
        }
    }

    /// Overwrites a secret that is the whole argument, or its part after `=`, or that follows the name of its flag in
    /// the same argument.
    pub(super) fn overwrite(argument: &mut [u8], secrets: &[String]) {
        let end_of_name = match argument {
            [b'-', b'-', flag @ ..] => flag.iter().position(|byte| *byte == b'=' || byte.is_ascii_whitespace()),
            _ => None,
        };
        // The password of a user is one of several words, and may be quoted. So its mark decides.
        let has_password = |value: &[u8], secret: &str| {
            secret.starts_with(['>', '<', '#']) && value.contains(&secret.as_bytes()[0]) && !value.starts_with(b"--")
        };
        let is_secret =
            |value: &[u8]| secrets.iter().any(|secret| secret.as_bytes() == value || has_password(value, secret));
        if is_secret(argument) {
            argument.fill(b'x');
        } else if let Some(end) = end_of_name {
            let (flag, value) = argument.split_at_mut(end + 3);
            // Quotes and escapes may change the value, so here the name decides.
            let name = std::str::from_utf8(&flag[2..end + 2]).unwrap_or_default();
            let has_secret = flag.last() != Some(&b'=') && table::find(name).is_some_and(|id| id.row().secret);
            if has_secret || is_secret(value) {
                value.fill(b'x');
            }
        }
    }

    /// The memory range of the arguments, from fields 48 and 49 of `/proc/PID/stat`. See proc_pid_stat(5).
    fn place() -> Option<Range<usize>> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The second field is the program's name in parentheses, which may contain any characters.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(48 - 3);
        let (start, end) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        (0 < start && start < end).then_some(start..end)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn secrets_alone_are_overwritten() {
        let secrets = ["hush".to_owned(), "a=b".to_owned(), "--c=d".to_owned()];
        let arguments = [
            ("hush", "xxxx"),
            ("--requirepass=hush", "--requirepass=xxxx"),
            ("a=b", "xxx"),
            ("--c=d", "xxxxx"),
            ("--requirepass 'hu' ", "--requirepass xxxxx"),
            ("--port 7000", "--port 7000"),
            ("--port", "--port"),
            ("hushed", "hushed"),
        ];
        for (argument, expected) in arguments {
            let mut bytes = argument.as_bytes().to_vec();
            super::linux::overwrite(&mut bytes, &secrets);
            assert_eq!(String::from_utf8(bytes).unwrap(), expected);
        }
    }
}
