//! `holdfast buckets`: the buckets of recordings, and their settings.

use crate::connection::Remote;
use crate::terminal::show::{self, cells, format_time, parse_enum, to_text};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_client::encode;
use recordings::types::{BucketChanges, BucketList, BucketRetention, BucketVersioning, BucketView, NewBucket};
use std::fmt;
use std::str::FromStr;

#[derive(Subcommand)]
#[command(after_help = "Roles, retention periods and `holdfast tables restore` name a bucket like a table.\n\n\
    Examples:\n  \
    holdfast buckets create acme/recordings --remote-copies 1\n  \
    holdfast buckets create acme/orders --object-lock --default-retention compliance:1825d")]
pub enum Command {
    /// List the buckets of a tenant.
    List {
        /// The tenant. Default: your own.
        tenant: Option<String>,
    },
    /// Create a bucket.
    Create {
        #[command(flatten)]
        settings: BucketArgs,
    },
    /// Change the settings of a bucket. Either all changes are made, or none.
    Change {
        #[command(flatten)]
        settings: BucketArgs,
        /// Give new versions no retention any more.
        #[arg(long, conflicts_with = "default_retention")]
        no_default_retention: bool,
        /// Bring the files back from object storage, and keep them on the nodes' disks.
        #[arg(long, conflicts_with = "move_out")]
        no_move_out: bool,
    },
    /// Delete an empty bucket.
    Delete {
        /// The bucket.
        #[arg(value_name = "TENANT/BUCKET")]
        bucket: BucketName,
    },
}

#[derive(Args)]
pub struct BucketArgs {
    /// The bucket.
    #[arg(value_name = "TENANT/BUCKET")]
    bucket: BucketName,
    /// Whether earlier versions are kept: off, enabled or suspended. It cannot return to off.
    #[arg(long, value_name = "STATE", value_parser = parse_enum::<BucketVersioning>)]
    versioning: Option<BucketVersioning>,
    /// Allow retentions and legal holds of versions. It enables versioning, and cannot be turned off.
    #[arg(long)]
    object_lock: bool,
    /// The lock of new versions, such as governance:90d. Nobody can shorten one of the mode compliance.
    #[arg(long, value_name = "MODE:DAYS", value_parser = parse_retention)]
    default_retention: Option<BucketRetention>,
    /// The number of other regions that must have an upload before it is acknowledged.
    #[arg(long, value_name = "NUMBER")]
    remote_copies: Option<u8>,
    /// The number of days that a new retention may reach ahead; 0 for no limit.
    #[arg(long, value_name = "DAYS")]
    longest_lock: Option<u32>,
    /// The age at which files move to the object store of each region that has one.
    #[arg(long, value_name = "DAYS", value_parser = |text: &str| text.strip_suffix('d').unwrap_or(text).parse::<u32>())]
    move_out: Option<u32>,
}

/// `TENANT/BUCKET`. Both parts are valid names, which need no escaping in a URL.
#[derive(Clone)]
pub struct BucketName {
    pub(crate) tenant: String,
    pub(crate) bucket: String,
}

impl BucketName {
    /// Returns the bucket's path in the API.
    pub fn path(&self) -> String {
        format!("/v1/tenants/{}/buckets/{}", self.tenant, self.bucket)
    }
}

impl FromStr for BucketName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('/').filter(|(tenant, bucket)| {
            model::schema::check_name(tenant).is_ok() && !bucket.contains(|c: char| c == '/' || c.is_uppercase())
        });
        let Some((tenant, bucket)) = parts else {
            bail!("'{text}' is not TENANT/BUCKET, such as acme/recordings: {}", super::name::diagnose_name(text))
        };
        model::bucket::check_name(bucket).map_err(anyhow::Error::msg)?;
        Ok(Self { tenant: tenant.into(), bucket: bucket.into() })
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.bucket)
    }
}

/// Parses `governance:90d`. It takes no other unit: `6m`, meant as months, must not end a retention early.
fn parse_retention(text: &str) -> Result<BucketRetention> {
    let parts =
        text.split_once(':').and_then(|(mode, days)| Some((mode, days.strip_suffix('d')?.parse::<u32>().ok()?)));
    let (mode, days) = parts.context("expected a mode and days, such as governance:90d")?;
    Ok(BucketRetention { mode: parse_enum(mode)?, days })
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let (bucket, response) = match command {
        Command::List { tenant } => {
            let tenant = if tenant.is_some() { tenant } else { client.me().await?.user.tenant };
            let tenant = tenant.context("your account belongs to no tenant: name one")?;
            let listing = client.get(&format!("/v1/tenants/{}/buckets", encode(&tenant))).await?;
            return remote.print(&listing, |listing: BucketList| {
                let note = "\nThe periods after which recordings expire are in `holdfast retention show`.";
                describe(&tenant, &listing.buckets)
                    + show::text_if(!listing.buckets.is_empty(), note)
                    + &listing
                        .stored_bytes
                        .map(|bytes| format!("\n{bytes} bytes count towards the quota."))
                        .unwrap_or_default()
            });
        }
        Command::Create {
            settings:
                BucketArgs { bucket, versioning, object_lock, default_retention, remote_copies, longest_lock, move_out },
        } => {
            let name = bucket.bucket.clone();
            let remote_copies = remote_copies.unwrap_or(0);
            let new = NewBucket {
                name,
                longest_lock_days: longest_lock.filter(|days| *days > 0),
                move_out_days: move_out,
                versioning,
                object_lock,
                default_retention,
                remote_copies,
            };
            let created = client.post(&format!("/v1/tenants/{}/buckets", bucket.tenant), &new).await?;
            (bucket, created)
        }
        Command::Change { settings, no_default_retention, no_move_out } => {
            let changes = BucketChanges {
                versioning: settings.versioning.or(settings.object_lock.then_some(BucketVersioning::Enabled)),
                object_lock: settings.object_lock.then_some(true),
                default_retention: settings.default_retention,
                remove_default_retention: no_default_retention,
                remote_copies: settings.remote_copies,
                longest_lock_days: settings.longest_lock,
                move_out_days: settings.move_out,
                remove_move_out: no_move_out,
                lifecycle: None,
            };
            ensure!(changes != BucketChanges::default(), "no change is given: see `holdfast buckets change --help`");
            let changed = client.patch(&settings.bucket.path(), &changes).await?;
            (settings.bucket, changed)
        }
        Command::Delete { bucket } => {
            let deleted = client.delete(&bucket.path()).await?;
            return remote.print(&deleted, |()| format!("{bucket} is deleted."));
        }
    };
    remote.print(&response, |view: BucketView| describe(&bucket.tenant, &[view]))
}

fn describe(tenant: &str, buckets: &[BucketView]) -> String {
    let row = |bucket: &BucketView| {
        let retention =
            bucket.default_retention.map(|retention| format!("{}:{}d", to_text(&retention.mode), retention.days));
        let name = format!("{tenant}/{}", bucket.name);
        cells![
            name,
            bucket.versioning,
            bucket.object_lock,
            retention,
            bucket.remote_copies,
            format_time(bucket.created_ms),
            bucket.longest_lock_days.map(|days| format!("{days}d"))
        ]
    };
    let header = ["bucket", "versioning", "object lock", "default lock", "remote copies", "created", "longest lock"];
    let rules = buckets.iter().flat_map(|bucket| bucket.lifecycle.iter().map(move |rule| (&bucket.name, rule)));
    let rules = rules
        .filter(|(_, rule)| !rule.disabled)
        .map(|(name, rule)| cells![name, rule.prefix, rule.expire_days, rule.noncurrent_days, rule.abort_days]);
    let moved = buckets.iter().filter_map(|bucket| Some(cells![bucket.name, format!("{}d", bucket.move_out_days?)]));
    show::table_or("No buckets.", header, buckets.iter().map(row))
        + &show::section("Lifecycle rules, in days", ["bucket", "prefix", "expire", "noncurrent", "abort"], rules)
        + &show::section("Object storage", ["bucket", "moves out after"], moved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use recordings::types::RetentionMode;

    #[test]
    fn bucket_default_retention_requires_mode_and_days() {
        assert_eq!(
            parse_retention("compliance:90d").unwrap(),
            BucketRetention { mode: RetentionMode::Compliance, days: 90 }
        );
        for invalid in ["90d", "compliance:90", "compliance:6m", "strict:90d", "governance:d"] {
            assert!(parse_retention(invalid).is_err(), "{invalid}");
        }
    }
}
