//! Compatibility with nodes of the previous release, which send no feature version in the hello. The next release can
//! drop this module.
//!
//! Those nodes send some calls to [`Service::Archive`], with a tag in place of the call's name.

use super::call::{OpenStream, exchange};
use super::slot::PeerSlot;
use crate::link::{LinkError, Service};
use bytes::Bytes;
use model::GroupId;
use model::codec::{VERSION, decode, encode};
use quinn::Connection;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CLOCK_TAG: &str = "What time is it, and which edition do you read?";
/// In the old form, this call's request and response are the fifth variants of the request and response of `rejoin`.
const HEALTH_CALL: &str = "health";
const HEALTH_VARIANT: u8 = 4;
/// In the old form, its response is plain JSON.
const TALLY_CALL: &str = "sources.tally";
/// How long a refused poll is retried, because the node may still be starting.
const STARTUP_GRACE: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the name of each call, the prefix of its request, and the prefix of its old form.
fn call_prefixes() -> impl Iterator<Item = (&'static str, Vec<u8>, Vec<u8>)> {
    let calls = [
        ("clock", encode(CLOCK_TAG)),
        ("cluster.reading", encode("reading 1")),
        ("backups.status", encode("backups")),
        ("sources.news", encode("news of sources 1")),
        (TALLY_CALL, encode("tally of sources 1")),
        ("audit.countersign", encode("countersign")),
        (HEALTH_CALL, encode(&(GroupId::CONTROL, HEALTH_VARIANT))),
        ("rejoin", vec![VERSION]),
    ];
    calls.into_iter().map(|(name, old)| (name, [name.as_bytes(), &[0, VERSION]].concat(), old))
}

/// Returns the feature version that a node reports in response to a clock poll. The first two releases report none.
pub(super) async fn poll_feature_version(
    slot: &Arc<PeerSlot>,
    connection: &Connection,
) -> Result<Option<u8>, LinkError> {
    let started = Instant::now();
    let lost = LinkError::Closed(slot.node());
    while started.elapsed() < STARTUP_GRACE {
        let (send, receive) = connection.open_bi().await.map_err(|_| lost.clone())?;
        let opened = OpenStream { slot: Arc::clone(slot), connection: connection.clone(), send, receive };
        let timeouts = (Instant::now() + POLL_TIMEOUT, POLL_TIMEOUT);
        match exchange(opened, Service::Archive, encode(CLOCK_TAG).into(), timeouts).await {
            Err(LinkError::Refused(_)) => tokio::time::sleep(STARTUP_GRACE / 10).await,
            response => {
                let (_, _, wire_version): (u64, Option<u64>, u8) = decode(&response?).map_err(|_| lost)?;
                return Ok(wire_version.checked_add(1));
            }
        }
    }
    Ok(None)
}

/// Sends a request of [`Service::Call`], in its old form if it has one.
pub(super) async fn call(
    opened: OpenStream,
    request: Bytes,
    timeouts: (Instant, Duration),
) -> Result<Bytes, LinkError> {
    let old = call_prefixes().find_map(|(name, new, old)| Some((name, [&old, request.strip_prefix(&*new)?].concat())));
    let Some((name, old)) = old else { return exchange(opened, Service::Call, request, timeouts).await };
    let response = exchange(opened, Service::Archive, old.into(), timeouts).await?;
    Ok(match name {
        HEALTH_CALL => [&[VERSION], response.get(2..).unwrap_or_default()].concat().into(),
        TALLY_CALL => encode(&*response).into(),
        _ => response,
    })
}

/// Serves a request of an old form with the handler of [`Service::Call`].
pub(super) async fn serve_call<F: Future<Output = Option<Bytes>>>(
    request: Bytes,
    handle: impl FnOnce(Bytes) -> F,
) -> Option<Bytes> {
    let (name, new) =
        call_prefixes().find_map(|(name, new, old)| Some((name, [&new, request.strip_prefix(&*old)?].concat())))?;
    let response = handle(new.into()).await?;
    Some(match name {
        HEALTH_CALL => [&[VERSION, HEALTH_VARIANT], response.get(1..)?].concat().into(),
        TALLY_CALL => decode::<Vec<u8>>(&response).ok()?.into(),
        _ => response,
    })
}
