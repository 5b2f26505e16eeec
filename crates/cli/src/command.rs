//! All commands of `holdfast`, and the headings under which `--help` lists them.

use crate::access::{proposals, strict};
use crate::accounts::{account, login, s3_credentials, service_accounts, users};
use crate::backups::{commands as backups, options::is_zone, restore};
use crate::connection::{Connected, Remote};
use crate::controls::{self, bia, deliveries, registers, releases, sites, subjects};
use crate::data::{buckets, erasures, recordings, records, retention, sql, tables, tenants};
use crate::host::{bundle, certificates, cluster, dev, init, keys, root_key, start};
use crate::incidents::{commands as incidents, escalation, mutes, notifications, soc, tickets};
use crate::security::blocks;
use crate::security::{alerts, audit, detection, events, pipeline, rules, searches};
use crate::terminal::pipe;
use crate::words;
use crate::{access, backups::zone, drill, released};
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
    Dev(dev::Dev),
    /// Create the configuration, certificates and keys of a new cluster.
    Init(init::Init),
    /// Add this machine to a running cluster, with a token.
    Join(init::Join),
    /// Prepare the empty data folder of a node, once before its first start.
    Format(start::Format),
    /// Run a node until SIGTERM.
    Start(start::Start),
    /// Check a node's configuration, keys, certificates and rules.
    CheckConfig(start::Configuration),
    /// Show what needs attention in all regions, worst first.
    Status(crate::host::status::Status),
    /// Make the company or a tenant as a file describes it.
    Apply(crate::apply::Apply),
    /// Print the company or a tenant as a file for `apply`.
    Describe(crate::apply::Describe),
    /// Change and roll back the stored rules, pipelines, lists, backups and log level.
    Settings(Connected<crate::host::settings::Command>),
    /// Show the state of the cluster, and change its nodes and regions.
    Cluster(Connected<cluster::Command>),
    /// Collect the state of a node and its cluster for support, without secrets and tenants' data.
    SupportBundle(bundle::Bundle),
    /// Renew the certificates of nodes.
    #[command(subcommand)]
    Certificates(certificates::Command),
    /// Rotate and destroy the store keys of all nodes.
    Keys(Connected<keys::Command>),
    /// Show and rotate the root key of a node on this machine.
    #[command(subcommand)]
    RootKey(root_key::Command),

    /// Log in, and store the session for later commands.
    Login(login::Login),
    /// End the stored session, and delete it.
    Logout,
    /// Show your account, and change its password and second factors.
    Account(Connected<account::Command>),
    /// Manage the accounts of people.
    Users(Connected<users::Command>),
    /// Manage the accounts of applications, and their secrets.
    ServiceAccounts(Connected<service_accounts::Command>),
    /// Print the variables with which clients of S3 act as your account.
    #[command(name = "s3-credentials")]
    S3Credentials(s3_credentials::Options),
    /// Print the current one-time code for a secret.
    Totp {
        /// The secret in base32, or its otpauth:// URI.
        secret: String,
    },

    /// Request, approve and review access, and manage the access policy.
    Access(Connected<access::Command>),
    /// List everything that waits for you, and read and sign it.
    Inbox(controls::inbox::Options),
    /// Turn strict mode on and off, and delegate rights to the platform.
    Strict(Connected<strict::Command>),
    /// Approve or refuse commands that need a second person.
    Proposals(Connected<proposals::Command>),

    /// Manage tenants, their quotas and their regions.
    Tenants(Connected<tenants::Command>),
    /// Manage tables, their fields and their indexes.
    Tables(Connected<tables::Command>),
    /// Read, write, find, import and export records.
    Records(Connected<records::Command>),
    /// Run a query in SQL over the tables of a tenant.
    Sql(sql::Sql),
    /// Manage the buckets that hold recordings.
    Buckets(Connected<buckets::Command>),
    /// List recordings and their listeners, and lock them.
    Recordings(Connected<recordings::Command>),
    /// Manage retention periods and legal holds.
    Retention(Connected<retention::Command>),
    /// Erase personal data, and show the progress in each region.
    Erasures(Connected<erasures::Command>),

    /// Create, list and verify backups.
    #[command(subcommand)]
    Backups(backups::Command),
    /// Restore a region or tables from backups.
    #[command(subcommand)]
    Restore(restore::Command),

    /// List the entries of the audit log, and verify it.
    Audit(Connected<audit::Command>),
    /// Search stored events, and run detection rules over them.
    #[command(subcommand)]
    Events(events::Command),
    /// List, show and cancel searches and hunts.
    Searches(Connected<searches::Command>),
    /// Check and test detection rules, and list and promote those of a cluster.
    #[command(subcommand)]
    Rules(rules::Command),
    /// Show the state of detection: shards, rollouts, backlog and losses.
    Detection(Connected<detection::Command>),
    /// List and show alerts, and write exceptions for them.
    Alerts(Connected<alerts::Command>),
    /// List, add and lift blocks of addresses.
    Blocks(Connected<blocks::Command>),
    /// Check, draw and test the event pipeline, and manage its dead letters.
    #[command(subcommand)]
    Pipeline(pipeline::Command),

    /// List, assign, comment on and close incidents.
    Incidents(Connected<incidents::Command>),
    /// Work on incidents in a live terminal view.
    Soc(soc::Soc),
    /// Stop pages about an incident, an entity or a rule for a while.
    Mutes(Connected<mutes::Command>),
    /// Manage the escalation policy, and show who is on call and was paged.
    #[command(subcommand)]
    Escalation(escalation::Command),
    /// Manage tickets, which track incidents in other systems.
    Tickets(Connected<tickets::Command>),
    /// List, replay and delete notifications that a sink rejected.
    Notifications(Connected<notifications::Command>),

    /// Show, probe and export the state of the 134 measures.
    Controls(Connected<controls::Command>),
    /// Keep sites, policies, devices, suppliers, agreements and vulnerabilities, with their evidence.
    Registers(Connected<registers::Command>),
    /// Reconcile and review the entries to sites.
    Sites(Connected<sites::Command>),
    /// List the data that went to recipients.
    Deliveries(deliveries::Deliveries),
    /// Answer the requests of data subjects.
    Subjects(Connected<subjects::Command>),
    /// Have releases signed off, and list them.
    Releases(Connected<releases::Command>),
    /// Check the business impact analysis against the cluster, import drills, and write firewall rules.
    Bia(Connected<bia::Command>),
    /// Inject faults into a staging cluster under load, and measure its recovery.
    Drill(drill::Options),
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
    let line = words::translate(&parser, released::translate(&parser, line))?;
    // clap has no headings for subcommands.
    let mut listing = String::new();
    let bold = *parser.get_styles().get_header();
    listing += &format!("\n{bold}Start with:{bold:#}\n{}", words::FIRST);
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
    // These survive a closed output pipe: a node must keep serving, and a drill must heal the fault that it injected.
    match matches!(parsed.subcommand_name(), Some("start" | "dev" | "drill")) {
        true => execute_until_approved(&parsed),
        false => pipe::end_when_closed(|| execute_until_approved(&parsed)),
    }
}

/// Runs a command. With `--wait-for-approval`, waits for each proposal that it opens, and then repeats it.
fn execute_until_approved(parsed: &clap::ArgMatches) -> anyhow::Result<()> {
    let last = std::iter::successors(Some(parsed), |matches| Some(matches.subcommand()?.1)).last().unwrap_or(parsed);
    loop {
        let command = Command::from_arg_matches(parsed).unwrap_or_else(|error| error.exit());
        let Err(error) = execute(command) else { return Ok(()) };
        let waits = matches!(last.try_get_one("wait_for_approval"), Ok(Some(&true)));
        let Some(id) = proposals::opened(&error).filter(|_| waits) else { return Err(error) };
        block_on(proposals::wait(&Remote::from_arg_matches(last)?, id))?;
    }
}

fn execute(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Dev(dev) => dev::run(&dev),
        Command::Init(init) => init::run(&init),
        Command::Join(join) => block_on(join.run()),
        Command::Format(format) => format.run(),
        Command::Start(start) if is_zone(&start.node.config) => block_on(zone::serve(&start.node.config)),
        Command::Start(start) => start.run(),
        Command::CheckConfig(node) if is_zone(&node.config) => zone::check(&node.config),
        Command::CheckConfig(node) => node.check(),
        Command::Status(status) => block_on(status.run()),
        Command::Apply(apply) => block_on(apply.run()),
        Command::Describe(describe) => block_on(describe.run()),
        Command::Settings(on) => block_on(crate::host::settings::run(&on.remote, on.command)),
        Command::Cluster(on) => block_on(cluster::run(&on.remote, on.command)),
        Command::SupportBundle(bundle) => block_on(bundle.run()),
        Command::Certificates(command) => certificates::run(command),
        Command::Keys(on) => block_on(keys::run(&on.remote, on.command)),
        Command::RootKey(command) => root_key::run(command),
        Command::Login(login) => block_on(login.run()),
        Command::Logout => block_on(login::log_out()),
        Command::Account(on) => block_on(account::run(&on.remote, on.command)),
        Command::Users(on) => block_on(users::run(&on.remote, on.command)),
        Command::ServiceAccounts(on) => block_on(service_accounts::run(&on.remote, on.command)),
        Command::S3Credentials(options) => block_on(s3_credentials::run(options)),
        Command::Totp { secret } => login::totp(&secret).map(|code| println!("{code}")),
        Command::Access(on) => block_on(access::run(&on.remote, on.command)),
        Command::Inbox(inbox) => block_on(inbox.run()),
        Command::Strict(on) => block_on(strict::run(&on.remote, on.command)),
        Command::Proposals(on) => block_on(proposals::run(&on.remote, on.command)),
        Command::Tenants(on) => block_on(tenants::run(&on.remote, on.command)),
        Command::Tables(on) => block_on(tables::run(&on.remote, on.command)),
        Command::Records(on) => block_on(records::run(&on.remote, on.command)),
        Command::Sql(query) => block_on(sql::run(query)),
        Command::Buckets(on) => block_on(buckets::run(&on.remote, on.command)),
        Command::Recordings(on) => block_on(recordings::run(&on.remote, on.command)),
        Command::Retention(on) => block_on(retention::run(&on.remote, on.command)),
        Command::Erasures(on) => block_on(erasures::run(&on.remote, on.command)),
        Command::Backups(command) => block_on(backups::run(&command)),
        Command::Restore(command) => block_on(restore::run(&command)),
        Command::Audit(on) => block_on(audit::run(&on.remote, on.command)),
        Command::Events(command) => block_on(events::run(command)),
        Command::Searches(on) => block_on(searches::run(&on.remote, on.command)),
        Command::Rules(command) => block_on(rules::run(&command)),
        Command::Detection(on) => block_on(detection::run(&on.remote, on.command)),
        Command::Alerts(on) => block_on(alerts::run(&on.remote, on.command)),
        Command::Blocks(on) => block_on(blocks::run(&on.remote, on.command)),
        Command::Pipeline(command) => pipeline::run(&command),
        Command::Incidents(on) => block_on(incidents::run(&on.remote, on.command)),
        Command::Soc(soc) => block_on(soc::run(&soc)),
        Command::Mutes(on) => block_on(mutes::run(&on.remote, on.command)),
        Command::Escalation(command) => block_on(escalation::run(command)),
        Command::Tickets(on) => block_on(tickets::run(&on.remote, on.command)),
        Command::Notifications(on) => block_on(notifications::run(&on.remote, on.command)),
        Command::Controls(on) => block_on(controls::run(&on.remote, on.command)),
        Command::Registers(on) => block_on(registers::run(&on.remote, on.command)),
        Command::Sites(on) => block_on(sites::run(&on.remote, on.command)),
        Command::Subjects(on) => block_on(subjects::run(&on.remote, on.command)),
        Command::Releases(on) => block_on(releases::run(&on.remote, on.command)),
        Command::Bia(on) => block_on(bia::run(&on.remote, on.command)),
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

fn block_on(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    // The audit log verifier blocks on requests inside synchronous code, which only a multi-threaded runtime allows.
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(work)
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
    pub fn parsed(words: &str) -> Result<clap::ArgMatches, clap::Error> {
        parse(["holdfast"].into_iter().chain(words.split(' ')).map(OsString::from).collect())
    }

    #[test]
    fn the_help_lists_every_command_under_a_heading() {
        parser().debug_assert();
        let help = parsed("--help").unwrap_err();
        assert_eq!(help.kind(), ErrorKind::DisplayHelp);
        let help = help.to_string();
        for (first, heading) in HEADINGS {
            assert!(help.contains(&format!("\n{heading}:\n  {first} ")), "{help}");
        }
        assert!(parser().get_subcommands().all(|one| help.contains(&format!("\n  {} ", one.get_name()))), "{help}");
    }
}
