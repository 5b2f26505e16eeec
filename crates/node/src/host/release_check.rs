//! Checks the running binary against the releases that were signed off, and checks the separation of environments.
//!
//! A node still starts with the binary that it ran last, even if its sign-off has become void: a revoked signer must
//! open an incident, not stop a cluster.

use anyhow::{Context as _, ensure};
use model::TenantId;
use model::cluster::Environment;
use model::register::{RegisterEntry, kind, safeguard};
use replica::Node;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use transport::NodeIdentity;

/// The file in the data folder with the SHA-256 of the binary that ran last.
const LAST_HASH_FILE: &str = "program";
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Refuses to start a new binary that nobody has signed off, once the safeguard `releases` is on.
pub(super) async fn admit_binary(node: &Node, data_dir: &Path) -> anyhow::Result<()> {
    let Ok(last_hash) = tokio::fs::read_to_string(data_dir.join(LAST_HASH_FILE)).await else {
        // A restored state may be older than the sign-off, and the sign-off cannot be repeated because no other node is
        // running.
        if is_sign_off_required(node) && super::restore::read_report(data_dir).is_some() {
            return store_hash(data_dir).await;
        }
        return admit_on_new_disk(node, node.world.clock.wall_ms()).await;
    };
    let own_hash = own_sha256().await?;
    if last_hash != own_hash {
        // The release may have been signed off while this node was down.
        node.confirmed_now_ms().await;
    }
    if last_hash == own_hash || !is_sign_off_required(node) { Ok(()) } else { require_sign_off(node, own_hash) }
}

/// Refuses an unsigned binary on a new disk, if the baseline is on and releases were signed off before its start.
async fn admit_on_new_disk(node: &Node, started_ms: u64) -> anyhow::Result<()> {
    let control = node.control();
    let has_releases = control
        .register(TenantId::PLATFORM)
        .open_entries(kind::RELEASE)
        .any(|entry| entry.created_ms < started_ms && control.is_signed_off(entry, started_ms));
    if !(has_releases && control.has_baseline() && is_sign_off_required(node)) {
        return Ok(());
    }
    // The node may still be copying the list of releases.
    node.confirmed_now_ms().await;
    require_sign_off(node, own_sha256().await?)
}

fn require_sign_off(node: &Node, own_hash: &str) -> anyhow::Result<()> {
    ensure!(
        find_signed_release(node, own_hash).is_some(),
        "this program (sha256:{own_hash}) is no release that was signed off: start the one before, or run `holdfast releases \
         propose` at another node"
    );
    Ok(())
}

/// Stores the hash of the running binary, and observes its sign-off. Returns only if the node must stop.
pub(super) async fn run(node: Arc<Node>, data_dir: PathBuf) -> anyhow::Error {
    let started_ms = node.world.clock.wall_ms();
    let mut changes = node.control.machine.subscribe();
    let mut is_hash_stored = false;
    let mut search_binary = SearchBinary::default();
    loop {
        if !is_hash_stored
            && (data_dir.join(LAST_HASH_FILE).exists()
                || is_sign_off_required(&node) && node.confirmed_now_ms().await.is_some())
        {
            if !data_dir.join(LAST_HASH_FILE).exists()
                && let Err(refusal) = admit_on_new_disk(&node, started_ms).await
            {
                return refusal;
            }
            is_hash_stored = store_hash(&data_dir).await.inspect_err(|error| tracing::warn!("{error:#}")).is_ok();
        }
        if node.has_probes() {
            let release = match own_sha256().await.map(|own_hash| (own_hash, find_signed_release(&node, own_hash))) {
                Ok((_, Some(release))) if !is_tested(&node, &release) => {
                    Err(format!("no registered tester has signed the reports of {}", release.content.id))
                }
                Ok((own_hash, Some(release))) => search_binary
                    .check_against(&release)
                    .await
                    .map(|()| format!("runs the release {} (sha256:{own_hash})", release.content.id)),
                Ok((own_hash, None)) => Err(format!("runs sha256:{own_hash}, which has no valid sign-off")),
                Err(error) => Err(format!("{error:#}")),
            };
            for (name, finding) in [("release", release), ("environment", check_environment(&node))] {
                if let Err(error) = node.store_observation(name, &node.local.name, finding).await {
                    tracing::warn!(%error, name, "an observation could not be stored");
                }
            }
        }
        let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
    }
}

/// The `holdfast-search` that this node starts. It gets the records of each query, and can be replaced at any time.
#[derive(Default)]
struct SearchBinary {
    /// The inode and the time of the last change of the file that was hashed.
    file_version: Option<(u64, i64, i64)>,
    sha256: String,
}

impl SearchBinary {
    async fn check_against(&mut self, release: &RegisterEntry) -> Result<(), String> {
        let Some(path) = archive::searcher::find_binary() else { return Ok(()) };
        let read_error = |error: std::io::Error| format!("holdfast-search cannot be read: {}", error.kind());
        let metadata = path.metadata().map_err(read_error)?;
        let file_version = Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec()));
        if self.file_version != file_version {
            let hash = tokio::task::spawn_blocking(move || audit::sha256_stream(std::fs::File::open(path)?)).await;
            self.sha256 = hex::encode(hash.map_err(|error| read_error(error.into()))?.map_err(read_error)?);
            self.file_version = file_version;
        }
        match (release.field("search_sha256"), &release.content.id) {
            (signed_hash, _) if signed_hash == self.sha256 => Ok(()),
            ("", id) => Err(format!("the sign-off of {id} does not cover holdfast-search: propose the release again")),
            (_, id) => Err(format!("holdfast-search is sha256:{}, which is not that of the release {id}", self.sha256)),
        }
    }
}

async fn store_hash(data_dir: &Path) -> anyhow::Result<()> {
    let temporary = data_dir.join(LAST_HASH_FILE).with_extension("new");
    let path = data_dir.join(LAST_HASH_FILE);
    tokio::fs::write(&temporary, own_sha256().await?).await?;
    tokio::fs::File::open(&temporary).await?.sync_all().await?;
    tokio::fs::rename(temporary, &path).await.with_context(|| path.display().to_string())
}

fn is_sign_off_required(node: &Node) -> bool {
    node.control().safeguard(TenantId::PLATFORM, safeguard::RELEASES).is_some()
}

/// Returns whether a release has the signed reports that the baseline demands.
fn is_tested(node: &Node, release: &RegisterEntry) -> bool {
    let control = node.control();
    !control.has_baseline()
        || release.field("testers").split(',').all(|id| controls::signed_report::is_trusted(&control, id))
}

fn find_signed_release(node: &Node, sha256: &str) -> Option<Arc<RegisterEntry>> {
    let control = node.control();
    let now_ms = node.world.clock.wall_ms();
    let matching = control
        .register(TenantId::PLATFORM)
        .open_entries(kind::RELEASE)
        .filter(|entry| entry.field("sha256") == sha256);
    matching.filter(|release| control.is_signed_off(release, now_ms)).max_by_key(|release| release.changed_ms).cloned()
}

/// Returns the hash of the file that this process runs, even if that was replaced since.
async fn own_sha256() -> anyhow::Result<&'static str> {
    static HASH: OnceCell<String> = OnceCell::const_new();
    let read = || audit::sha256_stream(std::fs::File::open("/proc/self/exe")?).map(hex::encode);
    let hash = HASH.get_or_try_init(|| async { tokio::task::spawn_blocking(read).await? }).await;
    Ok(hash.context("cannot read this node's binary")?.as_str())
}

/// Checks that links refuse this node's own identity when its environment is replaced by each other one.
fn check_environment(node: &Node) -> Result<String, String> {
    let identity =
        NodeIdentity::from_cluster(&node.cluster(), node.local.id).ok_or("the node is not in the description")?;
    let environments = [Environment::Development, Environment::Qa, Environment::Staging, Environment::Production];
    let others = environments.into_iter().filter(|other| *other != identity.environment);
    match others
        .map(|environment| NodeIdentity { environment, ..identity.clone() })
        .find(|other| identity.check_peer(other, |_| true).is_ok())
    {
        Some(other) => Err(format!("accepts a peer of {:?}", other.environment)),
        None => Ok(format!("is of {:?}, and refuses peers of other environments", identity.environment)),
    }
}
