//! An unlinked temporary file in the data folder, which is read in the order in which it is written.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

/// The most bytes that are read at a time.
const CHUNK_BYTES: u64 = 256 * 1024;

pub(super) struct Spool {
    file: File,
    len: u64,
    sent: u64,
}

impl Spool {
    /// `number` tells it from the other files of this process.
    pub fn create(number: u64) -> io::Result<Spool> {
        let path = format!("temp-{}-{number}.replica.rdb", std::process::id());
        let file = File::options().create_new(true).read(true).append(true).open(&path)?;
        std::fs::remove_file(&path)?;
        Ok(Spool { file, len: 0, sent: 0 })
    }

    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    pub fn written_bytes(&self) -> u64 {
        self.len
    }

    pub fn has_unsent(&self) -> bool {
        self.sent < self.len
    }

    pub fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; (self.len - self.sent).min(CHUNK_BYTES) as usize];
        self.file.seek(SeekFrom::Start(self.sent))?;
        self.file.read_exact(&mut chunk)?;
        self.sent += chunk.len() as u64;
        Ok(chunk)
    }
}

/// The free bytes on the disk of the data folder, if the system tells them.
#[cfg(unix)]
pub(super) fn free_bytes() -> Option<u128> {
    let mut disk = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the path ends with a zero byte, and the call fills the structure if it returns 0.
    let disk = unsafe { (libc::statvfs(c".".as_ptr(), disk.as_mut_ptr()) == 0).then(|| disk.assume_init()) }?;
    Some(u128::from(disk.f_bavail) * u128::from(disk.f_frsize))
}

#[cfg(not(unix))]
pub(super) fn free_bytes() -> Option<u128> {
    None
}
