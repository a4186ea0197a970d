//! The file `hot.marks`. After a clean stop it has the marks. Otherwise it has only their header, and vouches for the
//! shared memory that has the rest.
//!
//! It is an image of that memory, followed by a checksum. Format 1 was the mapped memory itself, and has no checksum.

use larder_base::digest;
use larder_base::files;
use larder_base::hash::random_seeds;
use larder_observe::process;
use larder_store::change_marks::{HEADER_BYTES, IMAGE_BYTES, MarksHeader, MarksMemory};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

/// The first word of the file. On a machine with another byte order it differs, and the marks count as damaged.
const FORMAT: u64 = u64::from_le_bytes(*b"LRDMARK2");
const FORMAT_1: u64 = u64::from_le_bytes(*b"LRDMARK1");

const CHECKSUM_BYTES: usize = 8;

/// An intact file.
pub struct MarksRecord {
    pub image: Vec<u8>,
    parsed_header: MarksMemory,
    /// Differs between any two files, even if one is a copy of the other.
    pub id: u64,
    /// Whether it is the file that a node has written, and not a copy.
    pub is_original: bool,
    /// Whether it has all marks that its node has made.
    pub is_complete: bool,
}

impl MarksRecord {
    /// Reads a file. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// If it is unreadable or damaged.
    pub fn read(path: &Path) -> io::Result<Option<MarksRecord>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let file_id = files::instance_id(&file.metadata()?);
        let mut image = Vec::new();
        file.take((IMAGE_BYTES + CHECKSUM_BYTES + 1) as u64).read_to_end(&mut image)?;
        let parsed_header = MarksMemory::private();
        parsed_header.fill(&image[..image.len().min(HEADER_BYTES)]);
        let header = parsed_header.header();
        let is_original = header.file_id.load(Relaxed) == file_id;
        let len = image.len().saturating_sub(CHECKSUM_BYTES);
        let checksum = digest::of(&image[..len]);
        let is_complete = match header.format.load(Relaxed) {
            FORMAT if image[len..] == checksum.to_ne_bytes() => {
                image.truncate(len);
                len == IMAGE_BYTES
            }
            FORMAT_1 if image.len() == IMAGE_BYTES => {
                let opened_in = header.open_in_boot.load(Relaxed);
                let boot = process::boot_id().map(|id| digest::of(id.as_bytes()));
                opened_in == 0 || is_original && Some(opened_in) == boot
            }
            _ => return Err(io::Error::new(ErrorKind::InvalidData, "its length or checksum is wrong")),
        };
        Ok(Some(MarksRecord { image, parsed_header, id: checksum ^ file_id, is_original, is_complete }))
    }

    pub fn header(&self) -> &MarksHeader {
        self.parsed_header.header()
    }
}

/// Replaces the file by the first `len` bytes of the marks: [`HEADER_BYTES`] or [`IMAGE_BYTES`]. Returns its
/// [id](MarksRecord::id).
///
/// # Errors
///
/// That of the disk.
pub fn write(path: &Path, memory: &MarksMemory, len: usize) -> io::Result<u64> {
    let temporary = path.with_extension("marks.tmp");
    // The file is private, as it has the seeds with which a client could construct collisions.
    let file_id = files::instance_id(&files::open_private(&temporary)?.metadata()?);
    let header = memory.header();
    header.format.store(FORMAT, Relaxed);
    header.file_id.store(file_id, Relaxed);
    header.nonce.store(random_seeds()[0], Relaxed);
    let mut bytes = memory.image(len);
    let checksum = digest::of(&bytes);
    bytes.extend(checksum.to_ne_bytes());
    files::write_atomically(path, &temporary, &bytes, |_| Ok(()))?;
    files::sync_folder(files::folder_of(path))?;
    Ok(checksum ^ file_id)
}

/// Removes the file durably, which needs no room on the disk.
///
/// # Errors
///
/// That of the disk.
pub fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    files::sync_folder(files::folder_of(path))
}
