//! `holdfast tenants`: the tenants of a cluster, their quotas and their regions.

use crate::backups::events;
use crate::connection::Remote;
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time};
use crate::topology;
use ::topology::types::TopologyChange;
use clap::{ArgGroup, Subcommand};
use holdfast_client::{Method, encode};
use node::types::{MissingData, NewRecovery};
use recordings::types::LostEventFiles;
use std::str::FromStr;
use store::types::{ErasureView, NewTenant, Quota, TenantChanges, TenantList, TenantView};

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast tenants create acme --region eu --region us\n  \
    holdfast tenants change acme --requests 500 --bytes 10000000\n  \
    holdfast tenants move acme --regions us,ap")]
pub enum Command {
    /// List tenants with their regions and quotas.
    List,
    /// Create a tenant.
    Create {
        /// The name: lower-case letters, digits, '_' and '-'.
        tenant: String,
        /// A region that may store its data. Can be repeated; the first is its home region. Default: all.
        #[arg(long)]
        region: Vec<String>,
        /// The continuity class, from 0 (real time) to 3 (supporting).
        #[arg(long, value_name = "CLASS", default_value_t = 0)]
        continuity_class: u8,
    },
    /// Replace a tenant's quota: a limit that is not given, or is `none`, is removed.
    ///
    /// Rates apply on each node, to all users together; requests beyond them get 429.
    #[command(group(ArgGroup::new("limit").required(true).multiple(true)))]
    Change {
        /// The tenant.
        tenant: String,
        /// The number of requests per second.
        #[arg(long, group = "limit")]
        requests: Option<QuotaLimit<u32>>,
        /// The bytes of requests and responses per second.
        #[arg(long, group = "limit")]
        bytes: Option<QuotaLimit<u64>>,
        /// The bytes of all its recordings, for all nodes together. Further uploads are refused.
        #[arg(long, group = "limit", value_name = "BYTES")]
        stored_bytes: Option<QuotaLimit<u64>>,
        /// Keep the limits that are not given.
        #[arg(long, conflicts_with = "no_quota")]
        merge: bool,
        /// Remove all limits.
        #[arg(long, alias = "none", group = "limit", conflicts_with_all = ["requests", "bytes", "stored_bytes"])]
        no_quota: bool,
    },
    /// Change the regions of a tenant. New ones copy its data first, and those that it leaves erase it.
    Move {
        /// The tenant.
        tenant: String,
        /// All its regions from now on; the first is its home region.
        #[arg(long, value_delimiter = ',', required = true)]
        regions: Vec<String>,
        #[command(flatten)]
        options: topology::ChangeOptions,
    },
    /// Delete a tenant. Its users are locked out at once, and it can be restored until its data is erased.
    Delete {
        /// The tenant.
        tenant: String,
    },
    /// Give up the data of a tenant that is missing after a loss, so that the rest is served. `holdfast restore tenant`
    /// brings it back instead.
    AcceptLoss {
        /// The tenant.
        tenant: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Restore a deleted tenant.
    Restore {
        /// The tenant.
        tenant: String,
    },
}

/// A number, or `none`.
#[derive(Clone, Copy)]
pub struct QuotaLimit<T>(Option<T>);

impl<T: FromStr> FromStr for QuotaLimit<T> {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = (text != "none").then(|| text.parse()).transpose();
        number.map(Self).map_err(|_| "expected a whole number without a unit, or none")
    }
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    let path = |tenant: &str| format!("/v1/tenants/{}", encode(tenant));
    let response = match command {
        Command::List => {
            return remote.print(&client.get("/v1/tenants").await?, |data: TenantList| format_list(&data.tenants));
        }
        Command::Create { tenant, region, continuity_class } => {
            client.post("/v1/tenants", &NewTenant { name: tenant, allowed_regions: region, continuity_class }).await?
        }
        Command::Change { tenant, requests, bytes, stored_bytes, merge, no_quota } => {
            // The API replaces the whole quota.
            let TenantView { quota, etag, .. } = client.read(&path(&tenant)).await?;
            let dropped = [
                ("requests", quota.requests_per_second.map(u64::from).filter(|_| requests.is_none())),
                ("bytes", quota.bytes_per_second.filter(|_| bytes.is_none())),
                ("stored-bytes", quota.stored_bytes.filter(|_| stored_bytes.is_none())),
            ];
            for (flag, limit) in dropped.into_iter().filter(|_| !merge && !no_quota) {
                let Some(limit) = limit else { continue };
                eprintln!(
                    "holdfast: warning: this removes --{flag} {limit}; --merge keeps the limits that are not given"
                );
            }
            let old = if merge { quota } else { Quota::default() };
            let quota = Some(Quota {
                requests_per_second: requests.map_or(old.requests_per_second, |limit| limit.0),
                bytes_per_second: bytes.map_or(old.bytes_per_second, |limit| limit.0),
                stored_bytes: stored_bytes.map_or(old.stored_bytes, |limit| limit.0),
            });
            client.send_if_match(Method::PATCH, &path(&tenant), &TenantChanges { quota }, Some(&etag)).await?
        }
        Command::Move { tenant, regions, options } => {
            return topology::run_change(remote, &client, TopologyChange::MoveTenant { tenant, regions }, &options)
                .await;
        }
        Command::Delete { tenant } => {
            return remote.print(&client.delete(&path(&tenant)).await?, |erasure: ErasureView| {
                let until = format_time(erasure.begins_ms);
                format!("{tenant} is deleted. It can be restored until {until}; then its data is erased.")
            });
        }
        Command::AcceptLoss { tenant, confirmation } => {
            let path = format!("{}/missing", path(&tenant));
            let data: MissingData = client.read(&path).await?;
            let is_complete = data.lost.is_empty() && data.waiting.is_empty() && data.files.is_empty();
            anyhow::ensure!(
                !is_complete,
                format!("nothing of {tenant} is known to be missing\n{}", format_missing(&data)).trim_end().to_owned()
            );
            eprintln!("{}", format_missing(&data));
            if tenant == "platform" && !data.files.is_empty() {
                let mut lost: LostEventFiles = client.read(events::PATH).await?;
                lost.files.retain(|file| !file.accepted);
                let table = events::format_files(&lost.files);
                eprintln!("Those in {}, which `holdfast restore events` may bring back:\n{table}", lost.region);
            }
            confirmation.require("Go on without this data?")?;
            let request =
                NewRecovery { tables: [data.lost, data.waiting].concat(), files: data.files, restored_ms: None };
            return remote.print(&client.post(&path, &request).await?, |remaining: MissingData| {
                format!("The loss is on record.\n{}", format_missing(&remaining)).trim_end().to_owned()
            });
        }
        Command::Restore { tenant } => client.post_empty(&format!("{}/restore", path(&tenant))).await?,
    };
    remote.print(&response, |tenant| format_list(&[tenant]))
}

fn format_missing(data: &MissingData) -> String {
    let lists = [
        ("Tables and buckets that no region has", &data.lost),
        ("Tables and buckets that wait for another region", &data.waiting),
        ("Files of recordings or events that no running node can read", &data.files),
        ("Regions that are silent or still check their files, and may have lost more", &data.unchecked_regions),
    ];
    let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
    let lists = lists.map(|(title, names)| format!("{title} ({}): {}", names.len(), names.join(", ")));
    let more =
        (data.more_files > 0).then(|| format!("{} more files are lost: run this again for them", data.more_files));
    lists.chain(more).collect::<Vec<_>>().join("\n")
}

fn format_list(tenants: &[TenantView]) -> String {
    let row = |tenant: &TenantView| {
        cells![
            tenant.name,
            tenant.allowed_regions.join(", "),
            tenant.quota.requests_per_second,
            tenant.quota.bytes_per_second,
            tenant.quota.stored_bytes
        ]
    };
    show::table(
        ["tenant", "regions", "requests per second", "bytes per second", "stored bytes"],
        tenants.iter().map(row),
    )
}
