//! Discards the part of a request body that its handler did not read, so that the connection can be used again.

use crate::limit::{BODY_BYTES_MAX, DRAIN_TIME_MAX};
use axum::body::HttpBody;
use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

/// Receives the body if the handler drops it before its end. [`BodyDrain::finish`] reads it after the handler has returned.
#[derive(Clone, Default)]
pub(crate) struct BodyDrain(Arc<Mutex<Option<UnreadBody>>>);

/// A body that was not read to its end.
struct UnreadBody {
    body: Incoming,
    /// Whether the client waits for `100 Continue` before it sends the body (`Expect: 100-continue`).
    awaits_continue: bool,
}

/// The body as the handler sees it. When dropped, it hands its unread part to the [`BodyDrain`].
pub(crate) struct TrackedBody {
    unread: Option<UnreadBody>,
    drain: BodyDrain,
}

impl BodyDrain {
    pub(crate) fn track(&self, body: Incoming, headers: &HeaderMap) -> TrackedBody {
        TrackedBody {
            unread: Some(UnreadBody { body, awaits_continue: headers.contains_key(EXPECT) }),
            drain: self.clone(),
        }
    }

    /// Discards the unread part, if any. Returns false if it is too large, takes too long, or was never sent.
    pub(crate) async fn finish(&self) -> bool {
        let unread = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(UnreadBody { body, awaits_continue }) = unread else { return true };
        if awaits_continue || body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return false;
        }
        let mut body = Limited::new(body, BODY_BYTES_MAX);
        let discard_all = async {
            while let Some(frame) = body.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(DRAIN_TIME_MAX, discard_all).await.unwrap_or(false)
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(unread) = &mut self.unread else { return Poll::Ready(None) };
        // The first poll makes hyper send `100 Continue`.
        unread.awaits_continue = false;
        let frame = std::task::ready!(Pin::new(&mut unread.body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.unread = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.unread.as_ref().is_none_or(|unread| unread.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.unread.as_ref().map_or_else(|| SizeHint::with_exact(0), |unread| unread.body.size_hint())
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        let unread = self.unread.take().filter(|unread| !unread.body.is_end_stream());
        *self.drain.0.lock().unwrap_or_else(PoisonError::into_inner) = unread;
    }
}
