//! Fills this node's new archive from another node of the region, if the region's logs no longer have all events.

use super::Search;
use super::worker::{RETRY, blocking};
use crate::ingest::streams;
use anyhow::Context as _;
use archive::Archive;
use archive::layout::Partition;
use archive::transfer::Import;
use bytes::Bytes;
use model::NodeId;
use model::codec::{decode, encode};
use parking_lot::Mutex;
use replica::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use transport::{FrameStream, Service};

/// The request, and the response of a node that has no archive either.
const REQUEST: &[u8] = b"archive";
pub(super) const NOTHING: &[u8] = b"nothing";
/// The request for the events of one tenant and hour.
pub(super) const PARTITION: &[u8] = b"partition";
/// The time after which no further attempt begins. New events wait in the region's log meanwhile.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// The hashes of so many files fit into a request.
const RESUMED_FILES_MAX: usize = 500_000;

/// Returns whether the region's logs have removed events that an archive has not got. Gaps in the logs of other
/// nodes are found when those are read.
pub(super) fn lacks(node: &Node, archive: &Archive) -> bool {
    streams::names(node).iter().filter(|stream| streams::is_local(node, stream)).any(|stream| {
        let (next, head) = (archive.next(stream), streams::head(node, stream));
        let first = |turn: streams::Turn| turn.events.first().map_or(head, |(sequence, _)| *sequence);
        streams::try_turn(node, None, stream, next).is_ok_and(|turn| first(turn) > next)
    })
}

/// Fills a new archive from the first neighbour that has one, or else records what it lacks.
pub(super) async fn fill(node: &Node, archive: &Arc<Archive>) {
    let mut others: Vec<NodeId> =
        node.region_nodes().iter().map(|one| one.id).filter(|id| *id != node.local.id).collect();
    let (keepers, mut until) = (node.archive_keepers(), Instant::now() + COPY_TIMEOUT);
    let mut arrived = 0;
    // The last is asked first. A node that is no keeper may have been away for long.
    others.sort_by_key(|id| keepers.contains(id));
    let import = Arc::new(Mutex::new(Import::new(Arc::clone(archive))));
    // A node that fails is asked again, until it is removed or the time is up.
    while let Some(from) = others.pop().filter(|_| Instant::now() < until) {
        let began = Instant::now();
        match receive(node, from, &import).await {
            Ok(true) => return tracing::info!(from = node.node_name(from), "the archive of events was copied"),
            Ok(false) => {}
            Err(_) if node.topology().state_of(from).is_none() => {}
            Err(error) => {
                tracing::warn!(from = node.node_name(from), %error, "the archive of events was not copied yet");
                // The time in which a large archive was arriving does not count.
                until += began.elapsed().saturating_sub(2 * CHUNK_TIMEOUT);
                // Only this node has the files that have arrived.
                let files = import.lock().resume(RESUMED_FILES_MAX).len();
                others.insert(if files > std::mem::replace(&mut arrived, files) { others.len() } else { 0 }, from);
                tokio::time::sleep(RETRY / 5).await;
            }
        }
    }
    // Its files would count after the commit of a gap.
    drop(import);
    // Nothing is missing if the region was never restored (incarnation 0) and its logs still have all events.
    if node.region.incarnation == 0 && !lacks(node, archive) {
        return;
    }
    tracing::warn!("no other node has sent its archive: earlier events are missing here, and searches report the gap");
    while let Err(error) = archive.note_gap(node.world.clock.wall_ms()) {
        tracing::error!(%error, "events cannot be archived: they wait in the region's log");
        tokio::time::sleep(RETRY).await;
    }
}

/// Imports the archive of another node. Returns `false` if that has none.
async fn receive(node: &Node, from: NodeId, import: &Arc<Mutex<Import>>) -> anyhow::Result<bool> {
    let mut stream = timeout(CHUNK_TIMEOUT, node.world.link.open(from, Service::Archive)).await??;
    let received = import.lock().resume(RESUMED_FILES_MAX);
    let hashes = if received.is_empty() { Vec::new() } else { encode(&received) };
    stream.send([REQUEST, &hashes].concat().into()).await?;
    loop {
        let chunk =
            timeout(CHUNK_TIMEOUT, stream.receive()).await??.context("it is starting, or has stopped sending")?;
        if chunk == NOTHING {
            return Ok(false);
        }
        let import = Arc::clone(import);
        if blocking(move || import.lock().take(&chunk)).await.context("the work has ended early")?? {
            return Ok(true);
        }
    }
}

/// Sends the archive, or one partition, to a node of this region.
pub async fn serve(search: &Search, mut stream: Box<dyn FrameStream>) {
    let Ok(Ok(Some(request))) = timeout(CHUNK_TIMEOUT, stream.receive()).await else { return };
    // It may not be known yet whether this node has an archive.
    let Some(worker) = search.opened.get() else { return };
    let archive = worker.as_ref().map(|worker| Arc::clone(&worker.archive));
    let export = if let Some(hashes) = request.strip_prefix(REQUEST) {
        let mut export = archive.filter(|archive| !archive.is_new()).map(|archive| archive.export());
        export.iter_mut().for_each(|export| export.received = decode(hashes).unwrap_or_default());
        export
    } else {
        let Some(Ok((tenant, hour))) = request.strip_prefix(PARTITION).map(decode::<(String, u64)>) else { return };
        let (partition, now_ms) = (Partition { tenant: tenant.into(), hour }, search.node.world.clock.wall_ms());
        // The other node may have written events to files that are still open here.
        let export = move |archive: Arc<Archive>| archive.roll(now_ms).ok().map(|_| archive.export().only(&partition));
        blocking(move || archive.and_then(export)).await.flatten()
    };
    let (sender, mut chunks) = tokio::sync::mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        let send = |chunk: &[u8]| sender.blocking_send(Bytes::copy_from_slice(chunk)).map_err(std::io::Error::other);
        let sent = export.map_or_else(|| send(NOTHING), |export| export.send(send));
        sent.unwrap_or_else(|error| tracing::warn!(%error, "the archive of events was not sent"));
    });
    while let Some(chunk) = chunks.recv().await {
        if !matches!(timeout(CHUNK_TIMEOUT, stream.send(chunk)).await, Ok(Ok(()))) {
            return;
        }
    }
    // Closing the stream would drop what is still on its way.
    let _ = timeout(CHUNK_TIMEOUT, stream.receive()).await;
}
