//! Two small files that tell the next start which invalidations the node has made, even if it saves no keys.
//!
//! | File | Is written | Has |
//! |---|---|---|
//! | `site-NAME.stopped` | at an orderly stop. The next start removes it | the node's own watermarks, and its mark |
//! | `site-NAME.undelivered` | once a second, while invalidations wait for a link | the watermarks |

use larder_base::files;
use larder_base::stamp::Stamp;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_sites::{LinkReport, Site, Tail, Wire};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_blocking};

const WRITE_EVERY: Duration = Duration::from_secs(1);

/// A stopping node takes marks for a few more seconds after it has saved its keys.
const STOP_MS_MAX: u64 = 5000;

fn path(site: &Site, ending: &str) -> PathBuf {
    format!("site-{}.{ending}", site.names[0]).into()
}

fn read(path: &Path) -> Option<(Vec<Stamp>, Tail<Stamp>)> {
    Wire::take(&mut &std::fs::read(path).ok()?[..]).ok()
}

/// Passes the files to the site, once the node has loaded its keys.
pub fn load(site: &Site, engine: &Engine) {
    let stopped = path(site, "stopped");
    let mut is_intact = engine.settings.appendonly() && engine.settings.appendfsync() == AppendSync::Always;
    let mut noted = read(&path(site, "undelivered")).unwrap_or_default().0;
    // A file that stays would vouch for the next run, too.
    if let Some((at_stop, Tail(mark))) = read(&stopped)
        && std::fs::remove_file(&stopped).and_then(|()| files::sync_folder(Path::new("."))).is_ok()
    {
        let is_recent = mark.is_none_or(|mark| mark.unix_ms() <= site.mark().unix_ms() + STOP_MS_MAX);
        is_intact |= is_recent && at_stop == site.own_watermarks();
        noted = at_stop;
    }
    site.loaded(noted, is_intact);
}

/// Notes an orderly stop, after the last command.
pub fn write_stop(site: &Site) {
    let file = path(site, "stopped");
    if let Err(error) = files::replace(&file, &(site.own_watermarks(), site.mark()).to_bytes()) {
        tracing::warn!(%error, "cannot write {}: the next start counts as one after a crash", file.display());
    }
}

/// Keeps `site-NAME.undelivered` current, without waiting for the disk.
#[derive(Default)]
pub struct UndeliveredNote {
    written: Vec<Stamp>,
    last_write: Option<(Instant, JoinHandle<io::Result<()>>)>,
    has_warned: bool,
}

impl UndeliveredNote {
    pub async fn step(&mut self, site: &Site, reports: &[LinkReport]) {
        let is_done =
            |(began, task): &mut (Instant, JoinHandle<_>)| task.is_finished() && began.elapsed() > WRITE_EVERY;
        if let Some((_, task)) = self.last_write.take_if(is_done)
            && let Ok(Err(error)) = task.await
        {
            self.written.clear();
            if !std::mem::replace(&mut self.has_warned, true) {
                let file = path(site, "undelivered");
                tracing::warn!(%error, "cannot write {}: a crash would lose invalidations", file.display());
            }
        }
        if self.last_write.is_some() || !reports.iter().any(LinkReport::is_late) {
            return;
        }
        let watermarks = site.own_watermarks();
        if watermarks != self.written && watermarks.iter().any(|watermark| *watermark != Stamp::NONE) {
            let file = path(site, "undelivered");
            let bytes = watermarks.to_bytes();
            self.written = watermarks;
            self.last_write = Some((Instant::now(), spawn_blocking(move || files::replace(&file, &bytes))));
        }
    }
}
