//! The folder of the append-only files, and its manifest.

use larder_base::files::{self, FileIoError};
use larder_config::Config;
use larder_persist::aof::manifest::{FileRole, Manifest, ManifestFile};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The size of an increment with nothing but its first `SELECT`, at most.
const UNUSED_INCREMENT_BYTES: u64 = 32;

/// The folder of append-only files.
#[derive(Clone, Debug)]
pub struct AofFolder {
    path: PathBuf,
    /// The start of all names in it: the setting `appendfilename`.
    prefix: String,
}

impl AofFolder {
    /// The folder that the settings name, whether it exists or not.
    pub fn of(config: &Config) -> AofFolder {
        AofFolder { path: PathBuf::from(&config.appenddirname), prefix: config.appendfilename.clone() }
    }

    /// Creates the folder if needed. From then on, a change of the working directory does not matter.
    ///
    /// # Errors
    ///
    /// If the folder cannot be created.
    pub fn create(config: &Config) -> Result<AofFolder, FileIoError> {
        let folder = AofFolder::of(config);
        fs::create_dir_all(&folder.path)
            .and_then(|()| files::sync_folder(files::folder_of(&folder.path)))
            .map_err(FileIoError::new("cannot create the folder", &folder.path))?;
        let path = fs::canonicalize(&folder.path).map_err(FileIoError::new("cannot use the folder", &folder.path))?;
        Ok(AofFolder { path, ..folder })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file in the folder.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn manifest_path(&self) -> PathBuf {
        self.path.join(format!("{}.manifest", self.prefix))
    }

    /// Reads the manifest. `None` if there is none.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn read_manifest(&self) -> io::Result<Option<Manifest>> {
        match fs::read(self.manifest_path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => Manifest::parse(&text?).map(Some).map_err(io::Error::other),
        }
    }

    /// Replaces the manifest.
    pub fn write_manifest(&self, manifest: &Manifest) -> Result<(), FileIoError> {
        let path = self.manifest_path();
        let temporary = self.path.join(format!("temp-{}.manifest", std::process::id()));
        files::write_atomically(&path, &temporary, &manifest.text(), |_| Ok(()))
            .and_then(|()| files::sync_folder(&self.path))
            .map_err(FileIoError::new("cannot write", &path))
    }

    /// A number that neither the manifest nor any file in the folder has, so that no file is overwritten.
    pub fn next_sequence(&self, manifest: &Manifest) -> u64 {
        let used = self.used_sequences().into_iter().max().unwrap_or(0);
        manifest.next_sequence().max(used + 1)
    }

    /// The numbers in the names of the folder's files.
    fn used_sequences(&self) -> Vec<u64> {
        let number = |name: &str| name.strip_prefix(&self.prefix)?.strip_prefix('.')?.split('.').next()?.parse().ok();
        let names = fs::read_dir(&self.path).into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| number(name.to_str()?)).collect()
    }

    /// Removes the files of rewrites that were killed before they changed the manifest: bases, and increments without
    /// writes. Other unlisted files stay, since an operator may have taken them out of the manifest.
    fn remove_unlisted(&self, manifest: &Manifest) {
        for sequence in self.used_sequences() {
            for file in [self.base(sequence), self.increment(sequence)] {
                let path = self.file(&file.name);
                let is_useless = match file.role {
                    FileRole::Base => manifest.base.is_some(),
                    _ => fs::metadata(&path).is_ok_and(|data| data.len() <= UNUSED_INCREMENT_BYTES),
                };
                let is_listed = manifest.files().any(|listed| listed.name == file.name);
                if is_useless && !is_listed && fs::remove_file(&path).is_ok() {
                    tracing::info!(file = %path.display(), "removed a file of a rewrite that was not completed");
                }
            }
        }
    }

    pub fn base(&self, sequence: u64) -> ManifestFile {
        ManifestFile { name: format!("{}.{sequence}.base.rdb", self.prefix), sequence, role: FileRole::Base }
    }

    pub fn increment(&self, sequence: u64) -> ManifestFile {
        ManifestFile { name: format!("{}.{sequence}.incr.aof", self.prefix), sequence, role: FileRole::Increment }
    }

    /// Returns the file to append to after a manifest was loaded: its last increment, or a new one.
    pub fn continue_manifest(&self, manifest: Manifest, now_s: u64) -> Result<(Manifest, ManifestFile), FileIoError> {
        let mut manifest = manifest;
        if !manifest.history.is_empty() {
            self.discard(&std::mem::take(&mut manifest.history), false, now_s)?;
            self.write_manifest(&manifest)?;
        }
        self.remove_unlisted(&manifest);
        if let Some(last) = manifest.increments.last() {
            let last = last.clone();
            return Ok((manifest, last));
        }
        let file = self.increment(self.next_sequence(&manifest));
        let path = self.file(&file.name);
        fs::File::create_new(&path).map_err(FileIoError::new("cannot create", &path))?;
        manifest.increments.push(file.clone());
        self.write_manifest(&manifest)?;
        Ok((manifest, file))
    }

    /// Removes files that a rewrite has replaced. With `keeps`, renames them, because they have data that the node has
    /// not loaded.
    pub fn discard(&self, replaced: &[ManifestFile], keeps: bool, now_s: u64) -> Result<(), FileIoError> {
        for file in replaced {
            let path = self.file(&file.name);
            let discarded = if keeps {
                let kept = files::backup_path(&path, "kept", now_s);
                tracing::warn!("{} has data that was not loaded; it is kept as {}", path.display(), kept.display());
                fs::rename(&path, &kept)
            } else {
                fs::remove_file(&path)
            };
            match discarded {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(FileIoError::new("cannot remove", &path)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
