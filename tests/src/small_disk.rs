//! Small disks for tests of full disks. They are mounts that only the test and its nodes can see.

use crate::programs;
use larder_test_network::namespace::{self, ADVICE, NamespaceKind};
use std::fs;
use std::io::{self, Read, Write};
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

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

    /// Like [`SmallDisk::mount`], with an ext4 file system in a file beside the folder. It can be frozen.
    #[track_caller]
    pub fn mount_ext4(folder: &Path, kib: usize) -> Self {
        fs::create_dir_all(folder).expect("a folder can be created");
        let image = folder.with_extension("ext4");
        fs::File::create(&image).and_then(|file| file.set_len(kib as u64 * 1024)).expect("a file can be created");
        let image = image.display();
        namespace::command(&format!("{} -q {image}", programs::MKFS_EXT4.path().display())).expect("it is formatted");
        namespace::command(&format!("mount -o loop {image} {}", folder.display())).expect("a file can be mounted");
        Self { folder: folder.to_owned() }
    }

    /// Runs a closure while all writes to a disk from [`SmallDisk::mount_ext4`] wait, as during a snapshot of a volume.
    #[track_caller]
    pub fn while_frozen(&self, run: impl FnOnce()) {
        // The shell thaws the disk when its input ends, which also happens if the test is killed.
        let script = r#"trap '' INT TERM HUP PIPE; "$0" --freeze "$1" || exit; echo; read -r _; "$0" --unfreeze "$1""#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(programs::FSFREEZE.path()).arg(&self.folder);
        let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a shell can be started");
        let result = panic::catch_unwind(AssertUnwindSafe(|| {
            shell.stdout.as_mut().expect("it is a pipe").read_exact(&mut [0]).expect("the disk can be frozen");
            run();
        }));
        // This closes the input.
        let status = shell.wait().expect("a child can be waited for");
        if let Err(failure) = result {
            panic::resume_unwind(failure);
        }
        assert!(status.success(), "the disk is still frozen");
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
