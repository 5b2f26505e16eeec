//! All commands of `holdfast`, and the headings under which `--help` lists them.

use crate::access::{proposals, strict};
use crate::accounts::{account, login, s3_credentials, service_accounts, users};
use crate::backups::{commands as backups, options::is_zone_config, restore};
use crate::connection::{Remote, RemoteCommand};
use crate::controls::{self, bia, deliveries, registers, releases, sites, subjects};
use crate::data::{buckets, erasures, recordings, records, retention, sql, tables, tenants};
use crate::hints;
use crate::host::{bundle, certificates, cluster, dev, init, keys, root_key, start};
use crate::incidents::{commands as incidents, escalation, mutes, notifications, soc, tickets};
use crate::security::blocks;
use crate::security::{alerts, audit, detection, events, pipeline, rules, searches};
use crate::terminal::pipe;
use crate::{access, backups::zone, compat, drill};
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use std::ffi::OsString;
use std::path::PathBuf;

/// The headings of `--help`: the first command below each, and its text.
const HEADINGS: [(&str, &str); 9] = [
    ("dev", "Nodes and cluster"),
    ("login", "Accounts"),
    ("access", "Access"),
    ("tenants", "Data"),
    ("backups", "Backups"),
    ("audit", "Security monitoring"),
    ("incidents", "Incidents"),
    ("controls", "Compliance"),
    ("completions", "Shell"),
];

/// A multi-region data store for many tenants, with security operations built in.
#[derive(Parser)]
#[command(name = "holdfast", version, propagate_version = true)]
enum Command {
    /// Run a one-node cluster with sample data, for evaluation and tests.
    Dev(dev::DevArgs),
    /// Create the configuration, certificates and keys of a new cluster.
    Init(init::InitArgs),
    /// Add this machine to a running cluster, with a token.
    Join(init::JoinArgs),
    /// Prepare the empty data folder of a node, once before its first start.
    Format(start::FormatArgs),
    /// Run a node until SIGTERM.
    Start(start::StartArgs),
    /// Check a node's configuration, keys, certificates and rules.
    CheckConfig(start::NodeConfigArg),
    /// Show what needs attention in all regions, worst first.
    Status(crate::host::status::StatusArgs),
    /// Make the company or a tenant as a file describes it.
    Apply(crate::apply::ApplyArgs),
    /// Print the company or a tenant as a file for `apply`.
    Describe(crate::apply::DescribeArgs),
    /// Change and roll back the stored rules, pipelines, lists, backups and log level.
    Settings(RemoteCommand<crate::host::settings::Command>),
    /// Show the state of the cluster, and change its nodes and regions.
    Cluster(RemoteCommand<cluster::Command>),
    /// Collect the state of a node and its cluster for support, without secrets and tenants' data.
    SupportBundle(bundle::BundleArgs),
    /// Renew the certificates of nodes.
    #[command(subcommand)]
    Certificates(certificates::Command),
    /// Rotate and destroy the store keys of all nodes.
    Keys(RemoteCommand<keys::Command>),
    /// Show and rotate the root key of a node on this machine.
    #[command(subcommand)]
    RootKey(root_key::Command),

    /// Log in, and store the session for later commands.
    Login(login::LoginArgs),
    /// End the stored session, and delete it.
    Logout,
    /// Show your account, and change its password and second factors.
    Account(RemoteCommand<account::Command>),
    /// Manage the accounts of people.
    Users(RemoteCommand<users::Command>),
    /// Manage the accounts of applications, and their secrets.
    ServiceAccounts(RemoteCommand<service_accounts::Command>),
    /// Print the variables with which clients of S3 act as your account.
    #[command(name = "s3-credentials")]
    S3Credentials(s3_credentials::S3CredentialsArgs),
    /// Print the current one-time code for a secret.
    Totp {
        /// The secret in base32, or its otpauth:// URI.
        secret: String,
    },

    /// Request, approve and review access, and manage the access policy.
    Access(RemoteCommand<access::Command>),
    /// List everything that waits for you, and read and sign it.
    Inbox(controls::inbox::InboxArgs),
    /// Turn strict mode on and off, and delegate rights to the platform.
    Strict(RemoteCommand<strict::Command>),
    /// Approve or refuse commands that need a second person.
    Proposals(RemoteCommand<proposals::Command>),

    /// Manage tenants, their quotas and their regions.
    Tenants(RemoteCommand<tenants::Command>),
    /// Manage tables, their fields and their indexes.
    Tables(RemoteCommand<tables::Command>),
    /// Read, write, find, import and export records.
    Records(RemoteCommand<records::Command>),
    /// Run a query in SQL over the tables of a tenant.
    Sql(sql::SqlArgs),
    /// Manage the buckets that hold recordings.
    Buckets(RemoteCommand<buckets::Command>),
    /// List recordings and their listeners, and lock them.
    Recordings(RemoteCommand<recordings::Command>),
    /// Manage retention periods and legal holds.
    Retention(RemoteCommand<retention::Command>),
    /// Erase personal data, and show the progress in each region.
    Erasures(RemoteCommand<erasures::Command>),

    /// Create, list and verify backups.
    #[command(subcommand)]
    Backups(backups::Command),
    /// Restore a region or tables from backups.
    #[command(subcommand)]
    Restore(restore::Command),

    /// List the entries of the audit log, and verify it.
    Audit(RemoteCommand<audit::Command>),
    /// Search stored events, and run detection rules over them.
    #[command(subcommand)]
    Events(events::Command),
    /// List, show and cancel searches and hunts.
    Searches(RemoteCommand<searches::Command>),
    /// Check and test detection rules, and list and promote those of a cluster.
    #[command(subcommand)]
    Rules(rules::Command),
    /// Show the state of detection: shards, rollouts, backlog and losses.
    Detection(RemoteCommand<detection::Command>),
    /// List and show alerts, and write exceptions for them.
    Alerts(RemoteCommand<alerts::Command>),
    /// List, add and lift blocks of addresses.
    Blocks(RemoteCommand<blocks::Command>),
    /// Check, draw and test the event pipeline, and manage its dead letters.
    #[command(subcommand)]
    Pipeline(pipeline::Command),

    /// List, assign, comment on and close incidents.
    Incidents(RemoteCommand<incidents::Command>),
    /// Work on incidents in a live terminal view.
    Soc(soc::SocArgs),
    /// Stop pages about an incident, an entity or a rule for a while.
    Mutes(RemoteCommand<mutes::Command>),
    /// Manage the escalation policy, and show who is on call and was paged.
    #[command(subcommand)]
    Escalation(escalation::Command),
    /// Manage tickets, which track incidents in other systems.
    Tickets(RemoteCommand<tickets::Command>),
    /// List, replay and delete notifications that a sink rejected.
    Notifications(RemoteCommand<notifications::Command>),

    /// Show, probe and export the state of the 134 measures.
    Controls(RemoteCommand<controls::Command>),
    /// Keep sites, policies, devices, suppliers, agreements and vulnerabilities, with their evidence.
    Registers(RemoteCommand<registers::Command>),
    /// Reconcile and review the entries to sites.
    Sites(RemoteCommand<sites::Command>),
    /// List the data that went to recipients.
    Deliveries(deliveries::DeliveriesArgs),
    /// Answer the requests of data subjects.
    Subjects(RemoteCommand<subjects::Command>),
    /// Have releases signed off, and list them.
    Releases(RemoteCommand<releases::Command>),
    /// Check the business impact analysis against the cluster, import drills, and write firewall rules.
    Bia(RemoteCommand<bia::Command>),
    /// Inject faults into a staging cluster under load, and measure its recovery.
    Drill(drill::DrillArgs),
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
}

/// Parses a command line, whose first word is the name of the binary.
pub fn parse(line: Vec<OsString>) -> Result<clap::ArgMatches, clap::Error> {
    let parser = Command::command();
    let line = hints::translate(&parser, compat::translate(&parser, line))?;
    // clap has no headings for subcommands.
    let mut listing = String::new();
    let bold = *parser.get_styles().get_header();
    listing += &format!("\n{bold}Start with:{bold:#}\n{}", hints::FIRST_STEPS);
    for command in parser.get_subcommands() {
        if let Some((_, heading)) = HEADINGS.iter().find(|(first, _)| *first == command.get_name()) {
            listing += &format!("\n{bold}{heading}:{bold:#}\n");
        }
        listing += &format!("  {:<18}{}\n", command.get_name(), command.get_about().unwrap_or_default());
    }
    let help = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n{listing}\n{bold}Options:{bold:#}\n{{options}}");
    parser.help_template(help).try_get_matches_from(line)
}

/// Runs a command line, whose first word is the name of the binary. Exits with status 2 if it cannot be parsed.
pub fn run(line: Vec<OsString>) -> anyhow::Result<()> {
    let parsed = parse(line).unwrap_or_else(|error| error.exit());
    // These commands survive a closed output pipe: a node must keep serving, and a drill must heal the fault that it
    // injected.
    match matches!(parsed.subcommand_name(), Some("start" | "dev" | "drill")) {
        true => execute_until_approved(&parsed),
        false => pipe::exit_on_broken_pipe(|| execute_until_approved(&parsed)),
    }
}

/// Runs a command. With `--wait-for-approval`, waits for each proposal that it opens, and then repeats it.
fn execute_until_approved(parsed: &clap::ArgMatches) -> anyhow::Result<()> {
    let leaf = std::iter::successors(Some(parsed), |matches| Some(matches.subcommand()?.1)).last().unwrap_or(parsed);
    loop {
        let command = Command::from_arg_matches(parsed).unwrap_or_else(|error| error.exit());
        let Err(error) = execute(command) else { return Ok(()) };
        let waits = matches!(leaf.try_get_one("wait_for_approval"), Ok(Some(&true)));
        let Some(id) = proposals::id_from_error(&error).filter(|_| waits) else { return Err(error) };
        block_on(proposals::wait_for_approval(&Remote::from_arg_matches(leaf)?, id))?;
    }
}

fn execute(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Dev(dev) => dev::run(&dev),
        Command::Init(init) => init::run(&init),
        Command::Join(join) => block_on(join.run()),
        Command::Format(format) => format.run(),
        Command::Start(start) if is_zone_config(&start.node.config) => block_on(zone::serve(&start.node.config)),
        Command::Start(start) => start.run(),
        Command::CheckConfig(node) if is_zone_config(&node.config) => zone::check(&node.config),
        Command::CheckConfig(node) => node.check(),
        Command::Status(status) => block_on(status.run()),
        Command::Apply(apply) => block_on(apply.run()),
        Command::Describe(describe) => block_on(describe.run()),
        Command::Settings(args) => block_on(crate::host::settings::run(&args.remote, args.command)),
        Command::Cluster(args) => block_on(cluster::run(&args.remote, args.command)),
        Command::SupportBundle(bundle) => block_on(bundle.run()),
        Command::Certificates(command) => certificates::run(command),
        Command::Keys(args) => block_on(keys::run(&args.remote, args.command)),
        Command::RootKey(command) => root_key::run(command),
        Command::Login(login) => block_on(login.run()),
        Command::Logout => block_on(login::log_out()),
        Command::Account(args) => block_on(account::run(&args.remote, args.command)),
        Command::Users(args) => block_on(users::run(&args.remote, args.command)),
        Command::ServiceAccounts(args) => block_on(service_accounts::run(&args.remote, args.command)),
        Command::S3Credentials(options) => block_on(s3_credentials::run(options)),
        Command::Totp { secret } => login::totp_code(&secret).map(|code| println!("{code}")),
        Command::Access(args) => block_on(access::run(&args.remote, args.command)),
        Command::Inbox(inbox) => block_on(inbox.run()),
        Command::Strict(args) => block_on(strict::run(&args.remote, args.command)),
        Command::Proposals(args) => block_on(proposals::run(&args.remote, args.command)),
        Command::Tenants(args) => block_on(tenants::run(&args.remote, args.command)),
        Command::Tables(args) => block_on(tables::run(&args.remote, args.command)),
        Command::Records(args) => block_on(records::run(&args.remote, args.command)),
        Command::Sql(query) => block_on(sql::run(query)),
        Command::Buckets(args) => block_on(buckets::run(&args.remote, args.command)),
        Command::Recordings(args) => block_on(recordings::run(&args.remote, args.command)),
        Command::Retention(args) => block_on(retention::run(&args.remote, args.command)),
        Command::Erasures(args) => block_on(erasures::run(&args.remote, args.command)),
        Command::Backups(command) => block_on(backups::run(&command)),
        Command::Restore(command) => block_on(restore::run(&command)),
        Command::Audit(args) => block_on(audit::run(&args.remote, args.command)),
        Command::Events(command) => block_on(events::run(command)),
        Command::Searches(args) => block_on(searches::run(&args.remote, args.command)),
        Command::Rules(command) => block_on(rules::run(&command)),
        Command::Detection(args) => block_on(detection::run(&args.remote, args.command)),
        Command::Alerts(args) => block_on(alerts::run(&args.remote, args.command)),
        Command::Blocks(args) => block_on(blocks::run(&args.remote, args.command)),
        Command::Pipeline(command) => pipeline::run(&command),
        Command::Incidents(args) => block_on(incidents::run(&args.remote, args.command)),
        Command::Soc(soc) => block_on(soc::run(&soc)),
        Command::Mutes(args) => block_on(mutes::run(&args.remote, args.command)),
        Command::Escalation(command) => block_on(escalation::run(command)),
        Command::Tickets(args) => block_on(tickets::run(&args.remote, args.command)),
        Command::Notifications(args) => block_on(notifications::run(&args.remote, args.command)),
        Command::Controls(args) => block_on(controls::run(&args.remote, args.command)),
        Command::Registers(args) => block_on(registers::run(&args.remote, args.command)),
        Command::Sites(args) => block_on(sites::run(&args.remote, args.command)),
        Command::Subjects(args) => block_on(subjects::run(&args.remote, args.command)),
        Command::Releases(args) => block_on(releases::run(&args.remote, args.command)),
        Command::Bia(args) => block_on(bia::run(&args.remote, args.command)),
        Command::Drill(options) => block_on(drill::run(&options)),
        Command::Deliveries(list) => block_on(deliveries::run(list)),
        Command::Completions { shell } => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Command::command(), "holdfast", &mut script);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &script)?)
        }
        Command::Man { folder } => {
            std::fs::create_dir_all(&folder)?;
            Ok(clap_mangen::generate_to(Command::command(), &folder)?)
        }
    }
}

fn block_on(future: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    // The audit log verifier blocks on requests inside synchronous code, which only a multi-threaded runtime allows.
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(future)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use clap::error::ErrorKind;

    /// Returns the parser of the current spellings.
    pub fn parser() -> clap::Command {
        Command::command()
    }

    /// Parses the words after `holdfast`.
    pub fn parse_words(words: &str) -> Result<clap::ArgMatches, clap::Error> {
        parse(["holdfast"].into_iter().chain(words.split(' ')).map(OsString::from).collect())
    }

    #[test]
    fn help_lists_every_command_under_its_heading() {
        parser().debug_assert();
        let help = parse_words("--help").unwrap_err();
        assert_eq!(help.kind(), ErrorKind::DisplayHelp);
        let help = help.to_string();
        for (first, heading) in HEADINGS {
            assert!(help.contains(&format!("\n{heading}:\n  {first} ")), "{help}");
        }
        assert!(
            parser().get_subcommands().all(|command| help.contains(&format!("\n  {} ", command.get_name()))),
            "{help}"
        );
    }
}
