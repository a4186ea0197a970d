//! The service files of `psql`, which give names to sets of options.

use crate::config::OriginFileProblem;
use crate::sql::database_url::{invalid, variable};
use std::path::{Path, PathBuf};

/// Where builds of `psql` have the file of the system.
const SYSTEM_FOLDERS: [&str; 3] = ["/etc/postgresql-common", "/etc/sysconfig/pgsql", "/etc"];

/// The options of a service, from the first file that has it.
pub(super) fn options(service: &str) -> Result<Vec<(String, String)>, OriginFileProblem> {
    let own = variable("PGSERVICEFILE").map(PathBuf::from);
    let own = own.or_else(|| std::env::home_dir().map(|home| home.join(".pg_service.conf")));
    let folders = variable("PGSYSCONFDIR").map_or_else(|| SYSTEM_FOLDERS.map(String::from).to_vec(), |it| vec![it]);
    let files = own.into_iter().chain(folders.iter().map(|folder| Path::new(folder).join("pg_service.conf")));
    let mut texts = files.filter_map(|path| larder_base::text_file::read(&path).ok());
    let advice = "names a service that neither PGSERVICEFILE nor ~/.pg_service.conf has; add it there";
    texts.find_map(|text| section(&text, service)).ok_or_else(|| invalid("service", advice))
}

/// The first line with a name counts, so it comes last.
fn section(text: &str, service: &str) -> Option<Vec<(String, String)>> {
    let head = format!("[{service}]");
    let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.find(|line| line.starts_with(&head))?;
    let options = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    let mut options: Vec<_> = options.map(|(name, value)| (name.trim().to_owned(), value.to_owned())).collect();
    options.reverse();
    Some(options)
}
