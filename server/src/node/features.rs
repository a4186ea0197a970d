//! Puts the features into a node. Origins and sites are features of Cargo, too.

use super::error::StartError;
use super::threads::FeatureThread;
use larder_config::Config;
use larder_engine::feature::Features;
use std::sync::Arc;

/// Adds the commands of all features. They exist even where a feature is off, so that users' rules may name them.
pub fn add_commands() {
    larder_commands::table::extend(&[
        larder_advisor::COMMANDS,
        #[cfg(feature = "origins")]
        larder_origin_feature::COMMANDS,
        #[cfg(feature = "sites")]
        larder_sites_feature::COMMANDS,
    ]);
    larder_commands::table::set_sentinel_rows(larder_sentinel::COMMANDS);
}

/// The features that the settings turn on, and their threads.
pub(super) fn configured(config: &Config) -> Result<(Features, Vec<FeatureThread>), StartError> {
    let mut features = Features::default();
    let mut threads = Vec::new();
    if let Some(path) = &config.origins {
        threads.extend(add_origins(&mut features, config, path)?);
    }
    if !config.site.is_empty() {
        threads.push(add_sites(&mut features, config)?);
    }
    if config.sentinel_port > 0 || config.sentinel_tls_port > 0 {
        larder_sentinel::install(&mut features, config);
    }
    features.all.push(Arc::new(larder_advisor::Advisor::default()));
    Ok((features, threads))
}

#[cfg(feature = "origins")]
fn add_origins(
    features: &mut Features,
    config: &Config,
    path: &std::path::Path,
) -> Result<Vec<FeatureThread>, StartError> {
    use larder_engine::databases::MissingDatabase;
    use larder_origin_feature::{Origins, install, run_feeds, run_loads};
    let origins = Origins::read(path).map_err(StartError::Origins)?;
    let count = (config.databases as usize).max(larder_store::DATABASES_USUAL);
    if let Some(db) = origins.highest_db().filter(|db| *db >= count) {
        return Err(StartError::OriginDatabase(MissingDatabase { number: db as u64, count }));
    }
    install(features, origins);
    Ok(vec![("larder-origin", run_loads), ("larder-capture", run_feeds)])
}

#[cfg(not(feature = "origins"))]
fn add_origins(_: &mut Features, _: &Config, _: &std::path::Path) -> Result<Vec<FeatureThread>, StartError> {
    Err(StartError::NotBuilt("origins"))
}

#[cfg(feature = "sites")]
fn add_sites(features: &mut Features, config: &Config) -> Result<FeatureThread, StartError> {
    larder_sites_feature::install(features, config);
    Ok(("larder-sites", larder_sites_feature::run))
}

#[cfg(not(feature = "sites"))]
fn add_sites(_: &mut Features, _: &Config) -> Result<FeatureThread, StartError> {
    Err(StartError::NotBuilt("sites"))
}
