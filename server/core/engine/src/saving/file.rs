//! Replaces files atomically: data goes to a temporary file, which is synced and renamed. So the file under its final
//! name is always complete.

use larder_base::files::{self, FileIoError};
use larder_persist::rdb::file_write::FileChecksum;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// How many bytes to write between syncs, so that the last one is quick.
const SYNC_BYTES: u64 = 4 << 20;

/// Replaces an RDB file. `write` writes all but its end, which has a checksum if `sums` is set. `ready` is called just
/// before the complete file is renamed.
///
/// Returns the result of `write` and the length of the file.
///
/// # Errors
///
/// What failed. The old file is then still in place.
pub fn replace<T>(
    path: &Path,
    temporary: &Path,
    sums: bool,
    write: impl FnOnce(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<T>,
    ready: impl FnOnce() -> io::Result<()>,
) -> Result<(T, u64), FileIoError> {
    let at = FileIoError::new;
    let mut file = files::create_temporary(temporary).map_err(at("cannot create", temporary))?;
    let mut sink = Sink { file: &mut file, bytes: 0, synced: 0, sum: FileChecksum::default() };
    let written = write(&mut |bytes| sink.write(bytes))
        .map_err(at("cannot write", temporary))
        .and_then(|result| {
            let end = sink.sum.end(sums);
            sink.file.write_all(&end).and_then(|()| sink.file.sync_all()).map_err(at("cannot write", temporary))?;
            Ok((result, sink.bytes + end.len() as u64))
        })
        .and_then(|written| {
            ready().and_then(|()| fs::rename(temporary, path)).map_err(at("cannot rename the new file to", path))?;
            // The rename is durable only after the folder is synced.
            files::sync_folder(files::folder_of(path)).map_err(at("cannot sync the folder of", path))?;
            Ok(written)
        });
    if written.is_err() {
        // The file is useless, and may have filled the disk.
        let _ = fs::remove_file(temporary);
    }
    written
}

struct Sink<'a> {
    file: &'a mut File,
    bytes: u64,
    synced: u64,
    sum: FileChecksum,
}

impl Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sum.add(bytes);
        self.file.write_all(bytes)?;
        self.bytes += bytes.len() as u64;
        if self.bytes - self.synced >= SYNC_BYTES {
            self.synced = self.bytes;
            self.file.sync_data()?;
        }
        Ok(())
    }
}
