//! The options of `holdfast init`.

use clap::Args;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Several machines are described in a file:

    [[regions]]
    name = \"eu\"
    nodes = [
      { address = \"10.1.0.11\", clients = [\"eu-1.example.com\"] },
      { address = \"10.1.0.12\", clients = [\"eu-2.example.com\"] },
      { address = \"10.1.0.13\", clients = [\"eu-3.example.com\"] },
    ]

  address   where the other nodes reach it: an IP address or a name
  clients   where clients reach it; all are in the API's certificate (default: address)
  listen    where it listens, if not there: 0.0.0.0 behind address translation
  port      the first of its four ports: nodes (UDP), clients, metrics, S3 (default: --base-port)
  name      by default the region's name and a number
  zone      its security zone (default: protected)
  data      its data folder (default: /var/lib/holdfast/NAME)

Examples:
  holdfast init try --regions eu --nodes 1
  holdfast init try --regions eu,us --nodes 3,1
  holdfast init acme --name acme --environment production --machines machines.toml --safe";

/// The arguments of `holdfast init`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct InitArgs {
    /// The folder to write to. It must be empty or not exist yet.
    pub(super) folder: PathBuf,
    /// The cluster's name, which is part of every certificate.
    #[arg(long, default_value = "demo")]
    pub(super) name: String,
    /// A TOML file that describes the machines of the nodes. Without it, all nodes run on this machine.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["regions", "nodes"])]
    pub(super) machines: Option<PathBuf>,
    /// The names of the regions, in order.
    #[arg(long, value_delimiter = ',', default_value = "eu,us,ap")]
    pub(super) regions: Vec<String>,
    /// The number of nodes in each region: one number for all regions, or one for each. Use odd numbers: a region works
    /// as long as more than half of its nodes do.
    #[arg(long, value_delimiter = ',', default_value = "3", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) nodes: Vec<u16>,
    /// The first port. Each node needs four. 0 picks free ports on this machine.
    #[arg(long, default_value_t = 7400)]
    pub(super) base_port: u16,
    /// The number of Raft groups in each region; 5 with --safe.
    #[arg(long, default_value_t = 2, default_value_if("safe", "true", "5"))]
    pub(super) groups: u16,
    /// The number of detection shards in each region. The region's nodes share them out.
    #[arg(long, default_value_t = 2)]
    pub(super) detection_shards: u16,
    /// The number of partitions of the tenants' data. It can never be changed.
    #[arg(long, default_value_t = 64)]
    pub(super) partitions: u16,
    /// The environment: development, qa, staging or production. Drills refuse to run in production.
    #[arg(long, default_value = "development")]
    pub(super) environment: String,
    /// The login of the first administrator.
    #[arg(long, default_value = "ada")]
    pub(super) admin: String,
    /// A folder of Sigma rules to detect with, instead of the built-in rule pack.
    #[arg(long)]
    pub(super) rules: Option<PathBuf>,
    /// Do not detect anything.
    #[arg(long, conflicts_with = "rules")]
    pub(super) no_rules: bool,
    /// Begin in strict mode: access needs a second person, people need a second factor, and listeners and sinks need
    /// TLS and authentication.
    #[arg(long, default_value_if("safe", "true", "true"))]
    pub(super) strict: bool,
    /// Begin with every safeguard on: strict mode, change control, probes, renewing certificates, stored settings, and
    /// backups with test restores. Asks for what the following options do not say.
    #[arg(long, conflicts_with_all = ["rules", "no_rules"])]
    pub(super) safe: bool,
    /// The folder in which each machine has its root key, on another disk than its data.
    #[arg(long, value_name = "FOLDER", requires = "safe")]
    pub(super) root_keys: Option<String>,
    /// The destination of backups, at another site: a folder on each machine, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION", requires = "safe")]
    pub(super) backup_to: Option<String>,
    /// The URL of the S3 server that has that bucket.
    #[arg(long, value_name = "URL", requires = "safe")]
    pub(super) backup_endpoint: Option<String>,
    /// The region of that bucket.
    #[arg(long, value_name = "REGION", requires = "safe")]
    pub(super) backup_region: Option<String>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

impl InitArgs {
    /// Returns the arguments for a cluster of one node on this machine.
    pub fn single_node(folder: &Path, base_port: u16) -> Self {
        Self {
            folder: folder.to_owned(),
            name: "dev".into(),
            machines: None,
            regions: vec!["eu".into()],
            nodes: vec![1],
            base_port,
            groups: 1,
            detection_shards: 1,
            partitions: 64,
            environment: "development".into(),
            admin: "ada".into(),
            rules: None,
            no_rules: false,
            strict: false,
            safe: false,
            root_keys: None,
            backup_to: None,
            backup_endpoint: None,
            backup_region: None,
            json: false,
        }
    }
}
