//! Runs reads of audit logs on blocking threads. They compute much, and wait only for the logs of other nodes.

use api::ApiResult;
use futures::FutureExt as _;
use replica::problems::internal_problem;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;

#[derive(Default)]
struct NotifyWaker(Notify);

impl Wake for NotifyWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls a future on the blocking threads of a runtime. It occupies none while it waits.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> ApiResult<T> {
    let mut work = work.boxed();
    let wakeup = Arc::new(NotifyWaker::default());
    loop {
        let waker = Waker::from(Arc::clone(&wakeup));
        let poll = move || {
            let polled = work.poll_unpin(&mut Context::from_waker(&waker));
            (polled, work)
        };
        match runtime.spawn_blocking(poll).await.map_err(|error| internal_problem("audit read task failed", &error))? {
            (Poll::Ready(result), _) => return Ok(result),
            (Poll::Pending, unfinished) => work = unfinished,
        }
        wakeup.0.notified().await;
    }
}

/// Like [`run_on`] with the current runtime. In the simulator it runs inline, to stay deterministic.
pub(crate) async fn run<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> ApiResult<T> {
    let runtime = Handle::current();
    if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work.await);
    }
    run_on(&runtime, work).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn future_on_blocking_thread_resumes_after_wakeup() {
        let (request_sender, request) = tokio::sync::oneshot::channel();
        let (response_sender, response) = tokio::sync::oneshot::channel();
        let work = async move {
            request_sender.send(()).unwrap();
            response.await.unwrap()
        };
        let responder = async {
            request.await.unwrap();
            response_sender.send(7_u8).unwrap();
        };
        let runtime = Handle::current();
        assert_eq!(tokio::join!(run_on(&runtime, work), responder).0.unwrap(), 7);
    }
}
