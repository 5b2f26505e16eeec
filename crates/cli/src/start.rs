//! `holdfast start`: runs a node until it is told to stop.

use node::birth::Said;
use node::config::Config;
use node::prepared::Prepared;
use node::{host, telemetry};
use std::path::Path;

/// Runs the node of a configuration. `adjust` lets the simulator plant a bug in a real node.
pub fn run(config: &Path, said: Said<'_>, adjust: impl FnOnce(&mut Prepared)) -> anyhow::Result<()> {
    let (config, cluster) = Config::load(config)?;
    let background = crate::background::runtime()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let tracer = telemetry::start(&config.telemetry, &config.node)?;
        let ended = match Prepared::read(config, cluster, said) {
            Ok(mut prepared) => {
                adjust(&mut prepared);
                host::run(prepared, background.handle().clone()).await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = &ended {
            tracing::error!(error = format!("{error:#}"), "ended");
        }
        telemetry::stop(tracer);
        ended
    })
}
