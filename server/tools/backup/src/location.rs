//! Where a backup is: in a file, or in S3.

use crate::BackupError;
use crate::s3::{Download, S3Object, Upload};
use larder_base::files::{self, FileIoError};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const READ_BYTES: u64 = 256 << 10;

/// The name of an unfinished backup, before the id of its process.
const TEMPORARY: &str = ".larder-backup-";

pub enum Location {
    File(PathBuf),
    S3(Box<S3Object>),
}

/// A backup that is being written. If it is dropped before `commit`, its location stays as it was.
pub trait BackupSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError>;
    fn commit(&mut self) -> Result<(), BackupError>;
}

/// A backup that is being read. It never returns bytes of another one that replaces it meanwhile.
pub trait BackupSource {
    fn size(&self) -> u64;
    /// Some bytes from an offset on; none at the end.
    fn read_at(&mut self, offset: u64) -> Result<Vec<u8>, BackupError>;
}

impl Location {
    /// Parses a path or `s3://BUCKET/KEY`. `variable` looks up the environment's `AWS_*` variables.
    ///
    /// # Errors
    ///
    /// If it is neither, or a variable is missing or invalid.
    pub fn parse(text: &OsStr, variable: &dyn Fn(&str) -> Option<String>) -> Result<Location, BackupError> {
        match text.to_str().and_then(|text| text.split_once("://")) {
            Some(("s3", name)) => Ok(Location::S3(S3Object::new(name, variable)?.into())),
            Some((scheme, _)) => Err(BackupError::UnknownScheme(scheme.to_owned())),
            None if text == "-" || fs::metadata(text).is_ok_and(|found| !found.is_file()) => {
                Err(BackupError::NotAFile(text.into()))
            }
            None => Ok(Location::File(text.into())),
        }
    }

    pub(crate) fn create(self) -> Result<Box<dyn BackupSink>, BackupError> {
        Ok(match self {
            Location::File(path) => Box::new(FileSink::create(&path)?),
            Location::S3(object) => Box::new(Upload::start(*object)?),
        })
    }

    pub(crate) fn open(self) -> Result<Box<dyn BackupSource>, BackupError> {
        Ok(match self {
            Location::File(path) => {
                let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
                let (size, file) = opened.map_err(FileIoError::new("cannot open", &path))?;
                Box::new(FileSource { file, path, size })
            }
            Location::S3(object) => Box::new(Download::start(*object)?),
        })
    }
}

struct FileSink {
    file: File,
    path: PathBuf,
    temporary: PathBuf,
}

impl FileSink {
    fn create(path: &Path) -> Result<FileSink, FileIoError> {
        // The target of a symbolic link is replaced, not the link.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let folder = files::folder_of(&path);
        files::remove_leftovers(folder, |name| name.strip_prefix(TEMPORARY)?.parse().ok());
        let temporary = folder.join(format!("{TEMPORARY}{}", std::process::id()));
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.write(true).create_new(true).open(&temporary);
        let file = file.map_err(FileIoError::new("cannot create a file in", folder))?;
        // The lock shows other containers that the file is in use. Not every file system has locks.
        let _ = file.try_lock();
        Ok(FileSink { file, path, temporary })
    }
}

impl BackupSink for FileSink {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        Ok(self.file.write_all(bytes).map_err(FileIoError::new("cannot write", &self.path))?)
    }

    fn commit(&mut self) -> Result<(), BackupError> {
        let renamed = self.file.sync_all().and_then(|()| fs::rename(&self.temporary, &self.path));
        let durable = renamed.and_then(|()| files::sync_folder(files::folder_of(&self.path)));
        Ok(durable.map_err(FileIoError::new("cannot write", &self.path))?)
    }
}

impl Drop for FileSink {
    fn drop(&mut self) {
        // After `commit` there is no such file.
        let _ = fs::remove_file(&self.temporary);
    }
}

struct FileSource {
    file: File,
    path: PathBuf,
    size: u64,
}

impl BackupSource for FileSource {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&mut self, offset: u64) -> Result<Vec<u8>, BackupError> {
        let (mut file, mut bytes) = (&self.file, Vec::with_capacity(READ_BYTES as usize));
        let read = file.seek(SeekFrom::Start(offset)).and_then(|_| file.take(READ_BYTES).read_to_end(&mut bytes));
        read.map_err(FileIoError::new("cannot read", &self.path))?;
        Ok(bytes)
    }
}
