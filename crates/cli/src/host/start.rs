//! `holdfast format`, `start` and `check-config`: prepare, run and check one node.

use clap::Args;
use node::config::Config;
use node::host::data_folder::{self, StartFlags};
use node::host::prepared::PreparedStart;
use node::host::{self, diverged, leaving, telemetry};
use pipeline::gate::{ExposureGateState, Gate};
use std::path::{Path, PathBuf};

/// The exit status of a node that was removed or has diverged (`EX_CONFIG`). The systemd unit does not restart it.
const EXIT_NO_RESTART: i32 = 78;

/// The configuration of a node.
#[derive(Args)]
pub(crate) struct NodeConfigArg {
    /// The node's configuration file (node.toml).
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
}

#[derive(Args)]
pub(crate) struct FormatArgs {
    #[command(flatten)]
    node: NodeConfigArg,
    /// The secrets of a new cluster, from `holdfast init`. Default: bootstrap.toml beside the configuration.
    #[arg(long, value_name = "FILE")]
    bootstrap: Option<PathBuf>,
    /// This node lost its disk. At its next start it fetches all data from the other nodes.
    #[arg(long, conflicts_with = "bootstrap")]
    rejoin: bool,
}

#[derive(Args)]
pub(crate) struct StartArgs {
    #[command(flatten)]
    pub node: NodeConfigArg,
    /// The first start of a new cluster, without `holdfast format`: the disk is empty because it is new.
    #[arg(long)]
    first: bool,
    /// This node lost its disk. It fetches all data from the other nodes before it counts as a member again.
    #[arg(long, conflicts_with = "first")]
    rejoin: bool,
    /// Serve data whose past is not the cluster's, without backups, sources or notifications. Cut the node off first.
    #[arg(long, conflicts_with = "rejoin")]
    rescue: bool,
    /// The secrets of a new cluster, from `holdfast init`.
    #[arg(long, value_name = "FILE", requires = "first")]
    bootstrap: Option<PathBuf>,
}

impl NodeConfigArg {
    pub fn check(&self) -> anyhow::Result<()> {
        let (config, cluster) = Config::load(&self.config)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let _guard = runtime.enter();
        let mut prepared = PreparedStart::read(config, cluster, StartFlags::default())?;
        prepared.dry_run()?;
        prepared.warnings.iter().for_each(|warning| println!("warning: {warning}"));
        for key in node::settings::ignored_keys(&prepared.config)? {
            println!(
                "warning: {key} is ignored here, because the cluster stores its settings: see `holdfast settings`"
            );
        }
        let path = self.config.display();
        let node = &prepared.config.node;
        let cluster = &prepared.cluster;
        println!("{path}: node {node} of cluster {} ({} regions)", cluster.name, cluster.regions.len());
        Ok(())
    }
}

impl FormatArgs {
    pub fn run(&self) -> anyhow::Result<()> {
        data_folder::format(&self.node.config, self.bootstrap.as_deref(), self.rejoin)
    }
}

impl StartArgs {
    pub fn run(&self) -> anyhow::Result<()> {
        let flags = StartFlags {
            first: self.first,
            rejoin: self.rejoin,
            rescue: self.rescue,
            secrets: self.bootstrap.as_deref(),
        };
        let result = run(&self.node.config, flags, |_| {});
        let must_not_restart =
            |error: &&anyhow::Error| error.is::<leaving::RemovedError>() || error.is::<diverged::DivergedError>();
        if let Some(reason) = result.as_ref().err().filter(must_not_restart) {
            eprintln!("holdfast: {reason:#}");
            std::process::exit(EXIT_NO_RESTART);
        }
        result
    }
}

/// Runs the node of a configuration. `adjust` lets the simulator plant a defect in a real node.
pub fn run(config: &Path, flags: StartFlags<'_>, adjust: impl FnOnce(&mut PreparedStart)) -> anyhow::Result<()> {
    let (config, cluster) = Config::load(config)?;
    let runtimes = super::background::Runtimes::start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let gate = Gate::new(ExposureGateState::Undecided);
        let tracer = telemetry::start(&config.telemetry, &config.node, &gate)?;
        let running = async {
            if leaving::resume_removal(&config, &cluster).await? {
                return Ok(());
            }
            let mut prepared = PreparedStart::read(config, cluster, flags)?;
            adjust(&mut prepared);
            host::run(prepared, gate, runtimes.handles()).await
        };
        let result: anyhow::Result<()> = running.await;
        if let Err(error) = &result {
            tracing::error!(error = format!("{error:#}"), "ended");
        }
        telemetry::stop(tracer);
        result
    })
}
