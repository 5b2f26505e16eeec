//! `holdfast recordings`: the recordings of a bucket, their locks and their listeners. Their bytes travel over S3.

mod listens;
pub(super) mod search;

use self::search::RecordingSearch;
use super::buckets::BucketName;
use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, comma_list, format_time, parse_enum, parse_time, text_if, to_text};
use anyhow::Result;
use clap::{Args, Subcommand};
use recordings::types::{
    RecordingList, RecordingLock, RecordingLockChange, RecordingRetention, RecordingView, RetentionMode,
};
use serde_json::json;

#[derive(Subcommand)]
#[command(after_help = "Upload, download and delete recordings with any S3 client: see `holdfast s3-credentials`.\n\n\
    Examples:\n  \
    holdfast recordings list acme/recordings --prefix 2026/12/\n  \
    holdfast recordings listens acme/recordings 2026/12/c-9.wav\n  \
    holdfast recordings retain acme/orders c-9.wav --mode governance --until 2031-12-31T00:00:00Z")]
pub enum Command {
    /// List the recordings of a bucket, by name.
    List {
        /// The bucket.
        #[arg(value_name = "TENANT/BUCKET")]
        bucket: BucketName,
        /// Only recordings whose names begin with this text.
        #[arg(long)]
        prefix: Option<String>,
        /// List all versions and delete markers.
        #[arg(long)]
        versions: bool,
        /// Only recordings whose metadata `subject` names this person, or one of `A,B`. It reads the whole list.
        #[arg(long, value_name = "PERSON")]
        subject: Option<String>,
        /// Only the version with this id, as reports of erasures and the audit log name it. It implies --versions.
        #[arg(long)]
        id: Option<String>,
        /// The maximum number of recordings.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Show the metadata and the lock of a recording.
    Show(RecordingArgs),
    /// List who has listened to any version of a recording, in all regions.
    Listens {
        /// The bucket.
        #[arg(value_name = "TENANT/BUCKET")]
        bucket: BucketName,
        /// The name of the recording, which is its key in S3.
        name: String,
        /// Only the version with this id.
        #[arg(long, value_name = "ID")]
        version_id: Option<String>,
    },
    /// Add people to the metadata `subject` of a recording, by which erasures find it. Its age stays.
    AddSubject {
        #[command(flatten)]
        target: RecordingArgs,
        /// The people, such as the key of a customer.
        #[arg(value_name = "PERSON", required = true)]
        subjects: Vec<String>,
    },
    /// Place a recording under a legal hold: it cannot be purged.
    Hold(RecordingArgs),
    /// Release the legal hold of a recording. It needs the role custodian.
    Release(RecordingArgs),
    /// Set the time until which a recording cannot be purged.
    Retain(RetainArgs),
    /// Give a tenant's recordings a new key. It rewrites no file, and needs all regions.
    RotateKey {
        /// The tenant.
        tenant: String,
    },
}

#[derive(Args)]
pub struct RecordingArgs {
    /// The bucket.
    #[arg(value_name = "TENANT/BUCKET")]
    bucket: BucketName,
    /// The name of the recording, which is its key in S3.
    name: String,
    /// The id of a version. Default: the current one.
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
}

#[derive(Args)]
pub struct RetainArgs {
    #[command(flatten)]
    target: RecordingArgs,
    /// The end of the retention, such as 2031-12-31T00:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "mode", required_unless_present = "remove")]
    until: Option<u64>,
    /// The mode: governance, which a custodian can shorten, or compliance, which nobody can.
    #[arg(long, value_parser = parse_enum::<RetentionMode>, requires = "until")]
    mode: Option<RetentionMode>,
    /// Remove the retention.
    #[arg(long, conflicts_with_all = ["until", "mode"])]
    remove: bool,
    /// Shorten, remove or change the mode of a governance retention. It needs the role custodian.
    #[arg(long)]
    bypass: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl RecordingArgs {
    /// Returns the path of the recording in the API, with `suffix` for a sub-resource.
    fn path(&self, suffix: &str) -> String {
        let parameters = [("name", Some(self.name.clone())), ("version", self.version_id.clone())];
        with_query(&format!("{}/recording{suffix}", self.bucket.path()), parameters)
    }

    async fn change_lock(
        &self,
        remote: &Remote,
        client: &Client,
        change: RecordingLockChange,
        state: &str,
    ) -> Result<()> {
        let changed = client.put(&self.path("/lock"), &change).await?;
        remote.print(&changed, |()| show::sanitise(&format!("{} {state}.", self.name)))
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let hold = |is_held: bool| RecordingLockChange { hold: Some(is_held), ..RecordingLockChange::default() };
    if let Command::List { prefix, id, .. } = &command {
        super::name::warn_of_pattern(prefix.as_deref());
        let is_valid_id = id.as_deref().is_none_or(|id| recordings::Id::parse(id).is_some());
        anyhow::ensure!(
            is_valid_id,
            "--id is the whole id of a version, of 32 hexadecimal digits; --prefix finds a name"
        );
    }
    match command {
        Command::List { bucket, prefix, versions, subject: None, id: None, limit } => {
            let parameters = [("prefix", prefix), ("versions", Some(versions.to_string()))];
            let path = with_query(&format!("{}/recordings", bucket.path()), parameters);
            remote.print(&client.get_pages(&path, limit, |page: RecordingList| page.next).await?, format_list)
        }
        Command::List { bucket, prefix, versions, subject, id, limit } => {
            let versions = versions || id.is_some();
            let subjects = subject
                .iter()
                .flat_map(|names| names.split(','))
                .map(|recording| recording.trim().to_owned())
                .collect();
            let search = RecordingSearch { prefix, versions, subjects, id, limit };
            let mut listing = RecordingList { recordings: Vec::new(), prefixes: Vec::new(), next: None };
            if search.run(&client, &bucket, &mut listing.recordings).await? {
                eprintln!("More than {limit} match: raise --limit.");
            }
            remote.print(&Response(json!(listing)), format_list)
        }
        Command::RotateKey { tenant } => {
            let path = format!("/v1/tenants/{}/recording-key", holdfast_client::encode(&tenant));
            let mut position = json!({});
            while position.get("resume") != Some(&json!(null)) {
                position = client.post(&path, &position).await?.0;
            }
            remote.print(&Response(position), |_: serde_json::Value| {
                format!("The recordings of {tenant} have a new key.")
            })
        }
        Command::Show(recording) => remote.print(&client.get(&recording.path("")).await?, describe),
        Command::Listens { bucket, name, version_id } => {
            listens::run(remote, &client, &bucket, &name, version_id).await
        }
        Command::AddSubject { target: recording, subjects } => {
            let added = client.post(&recording.path("/subjects"), &json!({"subjects": subjects})).await?;
            remote.print(&added, |()| show::sanitise(&format!("{} is of {}.", recording.name, subjects.join(", "))))
        }
        Command::Hold(recording) => recording.change_lock(remote, &client, hold(true), "is under a legal hold").await,
        Command::Release(recording) => {
            recording.change_lock(remote, &client, hold(false), "has no legal hold of its own").await
        }
        Command::Retain(RetainArgs { target: recording, until, mode, remove, bypass, confirmation }) => {
            if mode == Some(RetentionMode::Compliance) {
                confirmation.confirm_irreversible(&format!(
                    "Let nobody purge {} until {}",
                    recording.name,
                    format_time(until)
                ))?;
            }
            let retention = mode.zip(until).map(|(mode, until_ms)| RecordingRetention { mode, until_ms });
            let change = RecordingLockChange { hold: None, retention, remove_retention: remove, bypass };
            let state =
                if remove { "has no retention".to_owned() } else { format!("is kept until {}", format_time(until)) };
            recording.change_lock(remote, &client, change, &state).await
        }
    }
}

pub(super) fn format_lock(lock: RecordingLock) -> String {
    let retention = lock
        .retention
        .map(|retention| format!("{} until {}", to_text(&retention.mode), format_time(retention.until_ms)));
    comma_list(lock.hold.then(|| "legal hold".to_owned()).into_iter().chain(retention))
}

pub(super) fn version_state(recording: &RecordingView) -> &'static str {
    match recording {
        RecordingView { marker: true, .. } => "delete marker",
        RecordingView { replaced: true, .. } => "replaced",
        RecordingView { latest: true, .. } => "current",
        _ => "earlier",
    }
}

fn format_list(listing: RecordingList) -> String {
    let row = |recording: &RecordingView| {
        cells![
            recording.name,
            recording.size,
            format_time(recording.created_ms),
            recording.id,
            version_state(recording),
            format_lock(recording.lock)
        ]
    };
    let header = ["name", "bytes", "uploaded", "version", "state", "lock"];
    let more = text_if(listing.next.is_some(), "\nThere are more: raise --limit, or narrow the list with --prefix.");
    show::table_or("No recordings.", header, listing.recordings.iter().map(row)) + more
}

fn describe(recording: RecordingView) -> String {
    let facts = [
        cells!["version", recording.id],
        cells!["state", version_state(&recording)],
        cells!["bytes", recording.size],
        cells!["type", recording.content_type],
        cells!["ETag", recording.etag],
        cells!["uploaded", format!("{} in {}", format_time(recording.created_ms), recording.region)],
        cells!["lock", format_lock(recording.lock)],
    ];
    show::table(["name", &show::sanitise(&recording.name)], facts)
        + &show::section(
            "Metadata",
            ["name", "value"],
            recording.metadata.iter().map(|(name, value)| cells![name, value]),
        )
        + &show::section("Tags", ["key", "value"], recording.tags.iter().map(|(key, value)| cells![key, value]))
}
