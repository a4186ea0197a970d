//! The manifest of append-only files: which files there are, and in which order they are loaded.

use larder_base::quote::{SplitArgs, push_quoted};
use std::fmt;

/// The content of a file in the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// All data at one point in time.
    Base,
    /// The commands since the base, or since the file before.
    Increment,
    /// Nothing that is still needed. The server was about to remove it.
    History,
}

/// A file of the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestFile {
    /// Its name in the folder of the manifest.
    pub name: String,
    pub sequence: u64,
    pub role: FileRole,
}

/// The files to load, in order: the base, if there is one, and the increments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub base: Option<ManifestFile>,
    pub increments: Vec<ManifestFile>,
    pub history: Vec<ManifestFile>,
}

/// Why a manifest cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestError {
    /// The line, from 1.
    pub line: usize,
    pub problem: ManifestProblem,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestProblem {
    /// The line is not `file NAME seq NUMBER type b|i|h`.
    Format,
    /// The name is a path.
    Path(String),
    SecondBase,
    /// The number of an increment is not higher than that of the one before.
    Order,
    /// There are no files.
    Empty,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.line;
        match &self.problem {
            ManifestProblem::Format => write!(f, "line {line}: expected \"file NAME seq NUMBER type b|i|h\""),
            ManifestProblem::Path(name) => write!(f, "line {line}: {name:?} is not the name of a file in this folder"),
            ManifestProblem::SecondBase => write!(f, "line {line}: there is a second file of type b"),
            ManifestProblem::Order => write!(f, "line {line}: the files of type i are not in ascending order"),
            ManifestProblem::Empty => f.write_str("it lists no files"),
        }
    }
}

impl std::error::Error for ManifestError {}

impl Manifest {
    /// Parses the text of a manifest. Fields that later versions of Redis have added are ignored.
    ///
    /// # Errors
    ///
    /// [`ManifestError`]
    pub fn parse(text: &[u8]) -> Result<Manifest, ManifestError> {
        let mut manifest = Manifest::default();
        let mut last = 0;
        for (number, line) in text.split(|byte| *byte == b'\n').enumerate() {
            last = number + 1;
            if line.trim_ascii().is_empty() || line.starts_with(b"#") {
                continue;
            }
            manifest.add_line(line).map_err(|problem| ManifestError { line: last, problem })?;
        }
        if manifest.files().next().is_none() {
            return Err(ManifestError { line: last, problem: ManifestProblem::Empty });
        }
        Ok(manifest)
    }

    fn add_line(&mut self, line: &[u8]) -> Result<(), ManifestProblem> {
        let file = parse_file(line).ok_or(ManifestProblem::Format)?;
        if file.name.is_empty() || file.name.contains(['/', '\\']) || [".", ".."].contains(&file.name.as_str()) {
            return Err(ManifestProblem::Path(file.name));
        }
        match file.role {
            FileRole::Base if self.base.is_some() => return Err(ManifestProblem::SecondBase),
            FileRole::Base => self.base = Some(file),
            FileRole::Increment if self.increments.last().is_some_and(|last| last.sequence >= file.sequence) => {
                return Err(ManifestProblem::Order);
            }
            FileRole::Increment => self.increments.push(file),
            FileRole::History => self.history.push(file),
        }
        Ok(())
    }

    /// The files to load, in order.
    pub fn files(&self) -> impl Iterator<Item = &ManifestFile> {
        self.base.iter().chain(&self.increments)
    }

    /// A number that no file has.
    pub fn next_sequence(&self) -> u64 {
        self.files().chain(&self.history).map(|file| file.sequence).max().unwrap_or(0) + 1
    }

    /// The text of the manifest.
    pub fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for file in self.base.iter().chain(&self.history).chain(&self.increments) {
            text.extend_from_slice(b"file ");
            match file.name.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"'\\".contains(&byte)) {
                true => text.extend_from_slice(file.name.as_bytes()),
                false => push_quoted(&mut text, file.name.as_bytes()),
            }
            let role = match file.role {
                FileRole::Base => 'b',
                FileRole::Increment => 'i',
                FileRole::History => 'h',
            };
            text.extend_from_slice(format!(" seq {} type {role}\n", file.sequence).as_bytes());
        }
        text
    }
}

/// Parses pairs of names and values.
fn parse_file(line: &[u8]) -> Option<ManifestFile> {
    let mut split = SplitArgs::new();
    split.split(line.trim_ascii()).ok()?;
    let words: Vec<&[u8]> = split.iter().collect();
    let (mut name, mut sequence, mut role) = (None, None, None);
    for pair in words.chunks(2) {
        let [field, value] = pair else { return None };
        let value = str::from_utf8(value).ok()?;
        match field.to_ascii_lowercase().as_slice() {
            b"file" => name = Some(value.to_owned()),
            b"seq" => sequence = Some(value.parse().ok()?),
            b"type" => {
                role = Some(match value {
                    "b" => FileRole::Base,
                    "i" => FileRole::Increment,
                    "h" => FileRole::History,
                    _ => return None,
                });
            }
            _ => {}
        }
    }
    Some(ManifestFile { name: name?, sequence: sequence?, role: role? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, sequence: u64, role: FileRole) -> ManifestFile {
        ManifestFile { name: name.to_owned(), sequence, role }
    }

    #[test]
    fn manifests_of_redis_are_read() {
        let text = "file appendonly.aof.2.base.rdb seq 2 type b\nfile appendonly.aof.1.incr.aof seq 1 type h\n# note\n\
                    file appendonly.aof.2.incr.aof seq 2 type i startoffset 118 endoffset 200\r\n\
                    file \"with space.3.incr.aof\" seq 3 type i\n";
        let manifest = Manifest::parse(text.as_bytes()).unwrap();
        let expected = Manifest {
            base: Some(file("appendonly.aof.2.base.rdb", 2, FileRole::Base)),
            increments: vec![
                file("appendonly.aof.2.incr.aof", 2, FileRole::Increment),
                file("with space.3.incr.aof", 3, FileRole::Increment),
            ],
            history: vec![file("appendonly.aof.1.incr.aof", 1, FileRole::History)],
        };
        assert_eq!(manifest, expected);
        assert_eq!(manifest.next_sequence(), 4);
        assert_eq!(Manifest::parse(&manifest.text()).unwrap(), expected);
    }

    #[test]
    fn invalid_manifests_are_rejected_with_their_line() {
        for (text, expected) in [
            ("", "it lists no files"),
            ("file a seq 1 type h\n", "it lists no files"),
            ("\nfile a seq 1\n", "line 2: expected \"file NAME seq NUMBER type b|i|h\""),
            ("file a seq x type b\n", "line 1: expected \"file NAME seq NUMBER type b|i|h\""),
            ("file a seq 1 type b extra\n", "line 1: expected \"file NAME seq NUMBER type b|i|h\""),
            ("file ../a seq 1 type b\n", "line 1: \"../a\" is not the name of a file in this folder"),
            ("file a seq 1 type b\nfile b seq 2 type b\n", "line 2: there is a second file of type b"),
            ("file a seq 2 type i\nfile b seq 2 type i\n", "line 2: the files of type i are not in ascending order"),
        ] {
            assert_eq!(Manifest::parse(text.as_bytes()).unwrap_err().to_string(), expected, "{text}");
        }
    }
}
