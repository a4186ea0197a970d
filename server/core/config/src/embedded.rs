//! The configuration of a node that is embedded in another program.

use crate::raw::ConfigError;
use crate::{BindAddress, ConfigErrors, Invocation, NodeConfig, table};

impl NodeConfig {
    /// Builds the configuration of an embedded node from the names and values of settings, as in a `redis.conf`.
    ///
    /// By default the node has one worker, does not listen on any port, and saves no snapshots. With `port` but without
    /// `bind`, it listens on this machine alone. Environment variables are ignored. Files go to the working directory of the program.
    ///
    /// # Errors
    ///
    /// [`ConfigErrors`], with all errors.
    pub fn embedded<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<NodeConfig, ConfigErrors> {
        let flags = settings.into_iter().flat_map(|(name, value)| [format!("--{name}"), value.to_owned()]);
        let args = std::iter::once("larder".to_owned()).chain(flags).map(Into::into);
        let mut run = match crate::read(args, std::iter::empty())? {
            Invocation::Run(run) => *run,
            _ => return Err(refused("these are not settings of a node")),
        };
        let is_said = |name| table::find(name).is_some_and(|id| run.raw.of(id).next().is_some());
        if is_said("data-dir") {
            return Err(refused("it uses the working directory of the program: leave data-dir out"));
        }
        let (has_port, has_bind, has_save, has_workers) =
            (is_said("port"), is_said("bind"), is_said("save"), is_said("workers"));
        if !has_bind {
            run.config.bind = if has_port { BindAddress::LOOPBACK.into() } else { Vec::new() };
        }
        if !has_save {
            run.config.save.clear();
        }
        if !has_workers {
            run.config.workers = 1;
        }
        Ok(run)
    }
}

fn refused(why: &str) -> ConfigErrors {
    ConfigErrors { errors: vec![ConfigError::new("an embedded node", why)] }
}
