//! `holdfast`: the only program of the platform.

use clap::{CommandFactory as _, Parser, Subcommand};
use cli::backup::zone;
use cli::{
    access, account, alerts, allocator, audit, backup, cluster, detection, dev, erasures, escalation, events,
    incidents, init, keys, notices, pipeline, programs, records, remote, renew, restore, retention, rules, soc, tables,
    tenants, tickets, users,
};
use node::birth;
use node::birth::Said;
use node::config::Config;
use node::prepared::Prepared;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A multi-region, multi-master store of tenants' data with its security operations built in.
#[derive(Parser)]
#[command(name = "holdfast", version, propagate_version = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster of one node with a sample tenant, user and records, for trying Holdfast out and for tests of other
    /// programs.
    Dev(dev::Dev),
    /// Create the files of a new cluster: its description, certificates, keys, node configurations and first
    /// administrator.
    Init(init::Init),
    /// Issue new certificates for the nodes of a cluster. They are valid for a year.
    Renew(renew::Renew),
    /// Prepare the empty data folder of a node: once before the first start of a new node, or with --rejoin after its
    /// disk was lost.
    Format {
        /// The node's configuration file (node.toml).
        #[arg(long)]
        config: PathBuf,
        /// The secrets of a new cluster, written by `holdfast init`; by default bootstrap.toml beside the
        /// configuration, if it is there.
        #[arg(long)]
        bootstrap: Option<PathBuf>,
        /// This node lost its disk. At its next start it fetches all data from the other nodes.
        #[arg(long, conflicts_with = "bootstrap")]
        rejoin: bool,
    },
    /// Run a node until SIGTERM.
    Start {
        /// The node's configuration file (node.toml).
        #[arg(long)]
        config: PathBuf,
        /// This is the first start of a new cluster, without `holdfast format`: the disk is empty because it is new,
        /// not because it was lost.
        #[arg(long)]
        first: bool,
        /// This node lost its disk. It fetches all data from the other nodes before it counts as a member again.
        #[arg(long, conflicts_with = "first")]
        rejoin: bool,
        /// The secrets of a new cluster, written by `holdfast init`.
        #[arg(long, requires = "first")]
        bootstrap: Option<PathBuf>,
    },
    /// Check a node's configuration, keys, certificates and rules without starting the node.
    CheckConfig {
        /// The node's configuration file (node.toml).
        config: PathBuf,
    },
    /// Show, replace and destroy the keys that encrypt the data of nodes.
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Show the schedule of backups, make, list and check them.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a region from backups, or tables beside the living ones.
    #[command(subcommand)]
    Restore(restore::RestoreCommand),
    /// Show the state of the cluster, or check that its regions hold the same data.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Verify the audit log.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Log in, show one's own account, and change its password and second factor.
    #[command(subcommand)]
    Account(account::AccountCommand),
    /// Create, change, disable, unlock and end the accounts of people.
    #[command(subcommand)]
    Users(users::UsersCommand),
    /// Ask for access, decide about that of others, and review it.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Create programs, which are the accounts of application services, and give them secrets.
    #[command(subcommand)]
    Programs(programs::ProgramsCommand),
    /// List, delete and restore tenants, and limit the requests of their users.
    #[command(subcommand)]
    Tenants(tenants::TenantsCommand),
    /// Copy tables, and find records with the same values.
    #[command(subcommand)]
    Tables(tables::TablesCommand),
    /// Import records from files, and export them.
    #[command(subcommand)]
    Records(records::RecordsCommand),
    /// Search stored events, run detection rules over them, and show how long they are kept.
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Check, test and explain detection rules, without a cluster.
    #[command(subcommand)]
    Rules(rules::RulesCommand),
    /// Show how detection runs: shards, rules on trial, backlog and losses.
    #[command(subcommand)]
    Detection(detection::DetectionCommand),
    /// List and show alerts, and write exceptions for them.
    #[command(subcommand)]
    Alerts(alerts::AlertsCommand),
    /// Work on incidents: list, assign, comment, report and close them.
    #[command(subcommand)]
    Incidents(incidents::IncidentsCommand),
    /// Show the incidents live in the terminal, and work on them there.
    Soc(soc::Soc),
    /// Manage who is called when: the escalation policy, who is on call, and running escalations.
    #[command(subcommand)]
    Escalation(escalation::EscalationCommand),
    /// Manage tickets, which track the work on incidents in other systems.
    #[command(subcommand)]
    Tickets(tickets::TicketsCommand),
    /// List, resend or drop notifications that a sink rejected for good.
    #[command(subcommand)]
    Notices(notices::NoticesCommand),
    /// Check, draw and test the event pipeline, and manage its dead letters.
    #[command(subcommand)]
    Pipeline(pipeline::PipelineCommand),
    /// Show and set how long things are kept, and place legal holds.
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Erase the data of persons, and show what was removed where.
    #[command(subcommand)]
    Erasures(erasures::ErasuresCommand),
    /// Print the completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands into a folder.
    Man {
        /// The folder; created if it does not exist.
        folder: PathBuf,
    },
    /// Print the current one-time code for a base32 secret.
    Totp {
        /// The secret, from `holdfast init` or from the enrolment URI.
        secret: String,
    },
}

#[derive(Subcommand)]
enum AuditCommand {
    /// Fetch every audit log of a region and recompute it: entries, hashes, checkpoints, details.
    Verify {
        #[command(flatten)]
        remote: remote::Remote,
        /// Also list the entries about this resource, such as access/12, as they were recomputed.
        #[arg(long)]
        resource: Option<String>,
    },
}

#[global_allocator]
static ALLOCATOR: allocator::Recycling = allocator::Recycling;

fn main() -> ExitCode {
    allocator::configure();
    rustls::crypto::aws_lc_rs::default_provider().install_default().expect("nothing was installed before");
    let command = Arguments::parse().command;
    if !matches!(command, Command::Start { .. } | Command::Dev(_)) {
        end_with_the_reader();
    }
    match run(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Makes a command end silently when the reader of its output is gone, as with `head`. Never used for a running node.
/// Sockets are not affected, because writing to them raises no signal.
fn end_with_the_reader() {
    let always = Arc::new(AtomicBool::new(true));
    if let Err(error) = signal_hook::flag::register_conditional_default(signal_hook::consts::SIGPIPE, always) {
        eprintln!("holdfast: {error}");
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Dev(dev) => dev::run(&dev),
        Command::Init(init) => init::run(&init),
        Command::Renew(renew) => renew::run(&renew),
        Command::Format { config, bootstrap, rejoin } => birth::format(&config, bootstrap.as_deref(), rejoin),
        Command::Start { config, .. } if zone::is_configured(&config) => wait(zone::serve(&config)),
        Command::CheckConfig { config } if zone::is_configured(&config) => zone::check(&config),
        Command::Start { config, first, rejoin, bootstrap } => {
            cli::start::run(&config, Said { first, rejoin, secrets: bootstrap.as_deref() }, |_| {})
        }
        Command::CheckConfig { config: path } => {
            let (config, cluster) = Config::load(&path)?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let _inside = runtime.enter();
            let mut prepared = Prepared::read(config, cluster, Said::default())?;
            prepared.try_out()?;
            for concern in &prepared.concerns {
                println!("warning: {concern}");
            }
            println!(
                "{}: node {} of cluster {} ({} regions)",
                path.display(),
                prepared.config.node,
                prepared.cluster.name,
                prepared.cluster.regions.len()
            );
            Ok(())
        }
        Command::Keys(command) => wait(keys::run(&command)),
        Command::Backup(command) => wait(backup::run(&command)),
        Command::Restore(command) => wait(restore::run(&command)),
        Command::Cluster(command) => wait(cluster::run(&command)),
        Command::Audit(AuditCommand::Verify { remote, resource }) => wait(audit::verify(&remote, resource.as_deref())),
        Command::Access(command) => wait(access::run(&command)),
        Command::Account(command) => wait(account::run(&command)),
        Command::Users(command) => wait(users::run(&command)),
        Command::Programs(command) => wait(programs::run(&command)),
        Command::Tenants(command) => wait(tenants::run(&command)),
        Command::Tables(command) => wait(tables::run(&command)),
        Command::Records(command) => wait(records::run(&command)),
        Command::Events(command) => wait(events::run(&command)),
        Command::Rules(command) => rules::run(&command),
        Command::Pipeline(command) => pipeline::run(&command),
        Command::Detection(command) => wait(detection::run(&command)),
        Command::Alerts(command) => wait(alerts::run(&command)),
        Command::Incidents(command) => wait(incidents::run(&command)),
        Command::Soc(soc) => wait(soc::run(&soc)),
        Command::Escalation(command) => wait(escalation::run(&command)),
        Command::Tickets(command) => wait(tickets::run(&command)),
        Command::Notices(command) => wait(notices::run(&command)),
        Command::Retention(command) => wait(retention::run(&command)),
        Command::Erasures(command) => wait(erasures::run(&command)),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Arguments::command(), "holdfast", &mut std::io::stdout());
            Ok(())
        }
        Command::Man { folder } => {
            std::fs::create_dir_all(&folder)?;
            Ok(clap_mangen::generate_to(Arguments::command(), &folder)?)
        }
        Command::Totp { secret } => {
            println!("{}", remote::totp(&secret)?);
            Ok(())
        }
    }
}

fn wait(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    // The audit log verifier blocks on requests inside synchronous code, which only a multi-threaded runtime allows.
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(work)
}
