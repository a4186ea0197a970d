//! Notices that the files of the settings have changed.

use larder_config::Config;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The state of each file. `None` for one that is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStamps(Vec<(PathBuf, Option<FileStamp>)>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FileStamp {
    modified: SystemTime,
    len: u64,
    /// The inode, the time of its last change, its mode and its owners. They also show `chmod`, `chown` and `cp -p`.
    #[cfg(unix)]
    inode: (u64, [i64; 2], [u32; 3]),
}

impl FileStamps {
    /// The present state of all files that the settings for TLS name. Links are followed, since tools replace files
    /// by changing a link to their folder.
    pub fn read(config: &Config) -> FileStamps {
        let files = [
            &config.tls_cert_file,
            &config.tls_key_file,
            &config.tls_client_cert_file,
            &config.tls_client_key_file,
            &config.tls_ca_cert_file,
        ];
        let files = files.into_iter().flatten().cloned();
        let in_folder = config.tls_ca_cert_dir.iter().flat_map(|folder| files_in(folder));
        FileStamps(files.chain(in_folder).map(|path| (stamp(&path), path)).map(|(stamp, path)| (path, stamp)).collect())
    }
}

fn stamp(path: &Path) -> Option<FileStamp> {
    #[cfg(unix)]
    use std::os::unix::fs::MetadataExt;
    let file = std::fs::metadata(path).ok()?;
    Some(FileStamp {
        modified: file.modified().ok()?,
        len: file.len(),
        #[cfg(unix)]
        inode: (file.ino(), [file.ctime(), file.ctime_nsec()], [file.mode(), file.uid(), file.gid()]),
    })
}

/// The files of a folder in the order of their names. None if it cannot be read.
pub(crate) fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    files.sort();
    files
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn other_permissions_are_a_change() {
        let path = std::env::temp_dir().join(format!("larder-stamps-{}", std::process::id()));
        fs::write(&path, "key").unwrap();
        let stamps = [0o000, 0o600].map(|mode| {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            stamp(&path).unwrap()
        });
        fs::remove_file(&path).unwrap();
        assert_ne!(stamps[0], stamps[1]);
    }
}
