//! Unread request bodies: the rest is read after the response, so that the connection can be used again.

use crate::limit::{BODY_BYTES_MAX, REST_TIME_MAX};
use axum::body::HttpBody;
use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

/// Receives the body if the handler drops it before its end.
#[derive(Clone, Default)]
pub(crate) struct Rest(Arc<Mutex<Option<Left>>>);

/// A body that was not read to its end.
struct Left {
    body: Incoming,
    /// Whether the client waits for `100 Continue` before it sends the body (`Expect: 100-continue`).
    is_awaited: bool,
}

/// A body that a handler reads. When dropped, it returns the unread rest.
pub(crate) struct Lent {
    left: Option<Left>,
    rest: Rest,
}

impl Rest {
    /// Wraps a body for a handler.
    pub(crate) fn lend(&self, body: Incoming, headers: &HeaderMap) -> Lent {
        Lent { left: Some(Left { body, is_awaited: headers.contains_key(EXPECT) }), rest: self.clone() }
    }

    /// Reads the rest of the body. Returns false if it is too large, takes too long, or was never sent.
    pub(crate) async fn read(&self) -> bool {
        let left = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(Left { body, is_awaited }) = left else { return true };
        if is_awaited || body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return false;
        }
        let mut body = Limited::new(body, BODY_BYTES_MAX);
        let all = async {
            while let Some(frame) = body.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(REST_TIME_MAX, all).await.unwrap_or(false)
    }
}

impl HttpBody for Lent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(left) = &mut self.left else { return Poll::Ready(None) };
        left.is_awaited = false;
        let frame = std::task::ready!(Pin::new(&mut left.body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.left = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.left.as_ref().is_none_or(|left| left.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.left.as_ref().map_or_else(|| SizeHint::with_exact(0), |left| left.body.size_hint())
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let left = self.left.take().filter(|left| !left.body.is_end_stream());
        *self.rest.0.lock().unwrap_or_else(PoisonError::into_inner) = left;
    }
}
