//! Small disks for tests of full disks. They are tmpfs mounts that only the test and its nodes can see.

use larder_test_network::namespace::{self, ADVICE, NamespaceKind};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const FILLER: &str = "filler";

/// Runs a test that mounts small disks. Panics if the system does not allow that.
#[track_caller]
pub fn with_small_disks(test: impl FnOnce() + Send) {
    if let Err(error) = namespace::within(NamespaceKind::Mounts, || {
        test();
        Ok(())
    }) {
        panic!("the test cannot mount disks: {error}; {ADVICE}");
    }
}

/// Runs a test that can use small disks, but also works without. Its argument says whether it may mount them.
/// With `CI` set, panics if it may not.
#[track_caller]
pub fn with_small_disks_if_allowed(test: impl FnOnce(bool) + Send) {
    match namespace::within(NamespaceKind::Mounts, || Ok(())) {
        Ok(()) => with_small_disks(|| test(true)),
        Err(error) => {
            assert!(std::env::var_os("CI").is_none(), "the test cannot mount disks: {error}; {ADVICE}");
            eprintln!("no disk is filled: {error}; {ADVICE}");
            test(false);
        }
    }
}

/// A mounted disk. Dropping it unmounts the disk. Open files on it remain usable.
#[derive(Debug)]
pub struct SmallDisk {
    folder: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk of this size on a folder, which is created if needed.
    #[track_caller]
    pub fn mount(folder: &Path, kib: usize) -> Self {
        fs::create_dir_all(folder).expect("a folder can be created");
        let path = folder.to_str().expect("temporary folders have plain names");
        namespace::command(&format!("mount -t tmpfs -o size={kib}k none {path}")).expect("memory can be mounted");
        Self { folder: folder.to_owned() }
    }

    /// Fills the disk. Only the last pages of existing files may have some room left.
    pub fn fill(&self) {
        let mut filler = fs::File::create(self.folder.join(FILLER)).expect("there is room for a name");
        let error = loop {
            if let Err(error) = filler.write_all(&[0; 1024]) {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    }

    /// Remounts the disk as read-only.
    pub fn make_read_only(&self) {
        namespace::command(&format!("mount -o remount,ro {}", self.folder.display())).expect("a mount can be changed");
    }

    /// Frees the space that [`SmallDisk::fill`] has used.
    pub fn make_room(&self) {
        fs::remove_file(self.folder.join(FILLER)).expect("it was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // If this fails, the mount disappears with the test's thread.
        let _ = namespace::command(&format!("umount -l {}", self.folder.display()));
    }
}
