//! Runs reads of audit logs on blocking threads. They compute much, and wait only for the logs of other nodes.

use api::ApiResult;
use futures::FutureExt as _;
use replica::problems::internal_problem;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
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
    let woken = Arc::new(Woken::default());
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        let poll = move || {
            let polled = work.poll_unpin(&mut Context::from_waker(&waker));
            (polled, work)
        };
        match runtime.spawn_blocking(poll).await.map_err(|error| internal_problem("audit read task failed", &error))? {
            (Poll::Ready(result), _) => return Ok(result),
            (Poll::Pending, rest) => work = rest,
        }
        woken.0.notified().await;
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
    async fn work_goes_on_after_it_has_waited() {
        let (ask, asked) = tokio::sync::oneshot::channel();
        let (respond, response) = tokio::sync::oneshot::channel();
        let work = async move {
            ask.send(()).unwrap();
            response.await.unwrap()
        };
        let other = async {
            asked.await.unwrap();
            respond.send(7_u8).unwrap();
        };
        let runtime = Handle::current();
        assert_eq!(tokio::join!(run_on(&runtime, work), other).0.unwrap(), 7);
    }
}
