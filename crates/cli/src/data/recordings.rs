//! `holdfast recordings`: the recordings of a bucket, their locks and their listeners. Their bytes travel over S3.

mod listens;
pub(super) mod search;

use self::search::Search;
use super::buckets::BucketName;
use crate::connection::{Client, Remote, Response, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, list, parse_time, text, time, when, word};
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
    Show(One),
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
        one: One,
        /// The people, such as the key of a customer.
        #[arg(value_name = "PERSON", required = true)]
        subjects: Vec<String>,
    },
    /// Place a recording under a legal hold: it cannot be purged.
    Hold(One),
    /// Release the legal hold of a recording. It needs the role custodian.
    Release(One),
    /// Set the time until which a recording cannot be purged.
    Retain(Retain),
    /// Give a tenant's recordings a new key. It rewrites no file, and needs all regions.
    RotateKey {
        /// The tenant.
        tenant: String,
    },
}

#[derive(Args)]
pub struct One {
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
pub struct Retain {
    #[command(flatten)]
    one: One,
    /// The end of the retention, such as 2031-12-31T00:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "mode", required_unless_present = "remove")]
    until: Option<u64>,
    /// The mode: governance, which a custodian can shorten, or compliance, which nobody can.
    #[arg(long, value_parser = word::<RetentionMode>, requires = "until")]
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

impl One {
    /// Returns the path of the recording in the API, with `suffix` for a sub-resource.
    fn path(&self, below: &str) -> String {
        let parameters = [("name", Some(self.name.clone())), ("version", self.version_id.clone())];
        query(&format!("{}/recording{below}", self.bucket.path()), parameters)
    }

    async fn lock(&self, remote: &Remote, client: &Client, change: RecordingLockChange, state: &str) -> Result<()> {
        let changed = client.put(&self.path("/lock"), &change).await?;
        remote.print(&changed, |()| show::plain(&format!("{} {state}.", self.name)))
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let hold = |is_held: bool| RecordingLockChange { hold: Some(is_held), ..RecordingLockChange::default() };
    if let Command::List { prefix, id, .. } = &command {
        super::name::warn_of_pattern(prefix.as_deref());
        let is_id = id.as_deref().is_none_or(|id| recordings::Id::parse(id).is_some());
        anyhow::ensure!(is_id, "--id is the whole id of a version, of 32 hexadecimal digits; --prefix finds a name");
    }
    match command {
        Command::List { bucket, prefix, versions, subject: None, id: None, limit } => {
            let parameters = [("prefix", prefix), ("versions", Some(versions.to_string()))];
            let path = query(&format!("{}/recordings", bucket.path()), parameters);
            remote.print(&client.pages(&path, limit, |page: RecordingList| page.next).await?, recordings)
        }
        Command::List { bucket, prefix, versions, subject, id, limit } => {
            let versions = versions || id.is_some();
            let subjects = subject.iter().flat_map(|all| all.split(',')).map(|one| one.trim().to_owned()).collect();
            let search = Search { prefix, versions, subjects, id, limit };
            let mut found = RecordingList { recordings: Vec::new(), prefixes: Vec::new(), next: None };
            if search.run(&client, &bucket, &mut found.recordings).await? {
                eprintln!("More than {limit} match: raise --limit.");
            }
            remote.print(&Response(json!(found)), recordings)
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
        Command::Show(one) => remote.print(&client.get(&one.path("")).await?, describe),
        Command::Listens { bucket, name, version_id } => {
            listens::run(remote, &client, &bucket, &name, version_id).await
        }
        Command::AddSubject { one, subjects } => {
            let added = client.post(&one.path("/subjects"), &json!({"subjects": subjects})).await?;
            remote.print(&added, |()| show::plain(&format!("{} is of {}.", one.name, subjects.join(", "))))
        }
        Command::Hold(one) => one.lock(remote, &client, hold(true), "is under a legal hold").await,
        Command::Release(one) => one.lock(remote, &client, hold(false), "has no legal hold of its own").await,
        Command::Retain(Retain { one, until, mode, remove, bypass, confirmation }) => {
            if mode == Some(RetentionMode::Compliance) {
                confirmation.ask(&format!("Let nobody purge {} until {}", one.name, time(until)))?;
            }
            let retention = mode.zip(until).map(|(mode, until_ms)| RecordingRetention { mode, until_ms });
            let change = RecordingLockChange { hold: None, retention, remove_retention: remove, bypass };
            let state = if remove { "has no retention".to_owned() } else { format!("is kept until {}", time(until)) };
            one.lock(remote, &client, change, &state).await
        }
    }
}

pub(super) fn lock(lock: RecordingLock) -> String {
    let retention = lock.retention.map(|one| format!("{} until {}", text(&one.mode), time(one.until_ms)));
    list(lock.hold.then(|| "legal hold".to_owned()).into_iter().chain(retention))
}

pub(super) fn state(one: &RecordingView) -> &'static str {
    match one {
        RecordingView { marker: true, .. } => "delete marker",
        RecordingView { replaced: true, .. } => "replaced",
        RecordingView { latest: true, .. } => "current",
        _ => "earlier",
    }
}

fn recordings(found: RecordingList) -> String {
    let row =
        |one: &RecordingView| cells![one.name, one.size, time(one.created_ms), one.id, state(one), lock(one.lock)];
    let header = ["name", "bytes", "uploaded", "version", "state", "lock"];
    let more = when(found.next.is_some(), "\nThere are more: raise --limit, or narrow the list with --prefix.");
    show::table_or("No recordings.", header, found.recordings.iter().map(row)) + more
}

fn describe(one: RecordingView) -> String {
    let facts = [
        cells!["version", one.id],
        cells!["state", state(&one)],
        cells!["bytes", one.size],
        cells!["type", one.content_type],
        cells!["ETag", one.etag],
        cells!["uploaded", format!("{} in {}", time(one.created_ms), one.region)],
        cells!["lock", lock(one.lock)],
    ];
    show::table(["name", &show::plain(&one.name)], facts)
        + &show::section("Metadata", ["name", "value"], one.metadata.iter().map(|(name, value)| cells![name, value]))
        + &show::section("Tags", ["key", "value"], one.tags.iter().map(|(key, value)| cells![key, value]))
}
