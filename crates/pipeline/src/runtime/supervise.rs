//! Supervision of tasks that must not end. A task that fails is restarted with backoff; its component counts as down
//! until then.

use super::counters::Counters;
use crate::resource::OpenError;
use crate::source::{Batch, Source};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The backoff before the first restart. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The maximum backoff. A task that ran for longer starts again with the minimum.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The state of one task of a component: up or down, the time of its last start, and the next backoff.
pub(super) struct Supervisor {
    name: Arc<str>,
    counters: Arc<Counters>,
    is_up: bool,
    since: Instant,
    pause: Duration,
}

impl Supervisor {
    pub(super) fn new(name: &Arc<str>, counters: &Arc<Counters>) -> Self {
        let name = Arc::clone(name);
        let counters = Arc::clone(counters);
        Self { name, counters, is_up: true, since: Instant::now(), pause: PAUSE_MIN }
    }

    pub(super) fn mark_up(&mut self) {
        self.since = Instant::now();
        if !self.is_up {
            self.counters.task_restarted();
        }
        self.is_up = true;
    }

    /// Marks the task as failed. Returns when it is time for a restart.
    pub(super) async fn fail_and_wait(&mut self, why: &str) {
        if self.is_up && self.since.elapsed() > PAUSE_MAX {
            self.pause = PAUSE_MIN;
        }
        let waits_ms = self.pause.as_millis();
        tracing::error!(component = %self.name, why, waits_ms, "a task has failed and will be restarted");
        self.mark_down();
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    fn mark_down(&mut self) {
        if self.is_up {
            self.counters.task_failed();
        }
        self.is_up = false;
    }
}

/// Runs a task and converts a panic into an error.
pub(super) async fn catch_panic<T>(task: impl Future<Output = T>) -> Result<T, String> {
    AssertUnwindSafe(task).catch_unwind().await.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        format!("task panicked: {}", text.unwrap_or("no message"))
    })
}

/// Runs a task until it returns, and restarts it after a panic. `$task` is evaluated again for each restart.
macro_rules! supervised {
    ($supervisor:expr, $task:expr) => {{
        let mut supervisor = $supervisor;
        async move {
            loop {
                supervisor.mark_up();
                match $crate::runtime::supervise::catch_panic($task).await {
                    Ok(()) => return,
                    Err(reason) => supervisor.fail_and_wait(&reason).await,
                }
            }
        }
    }};
}
pub(super) use supervised;

/// Runs a source, and reopens it whenever it ends while the pipeline still reads from it.
pub(super) async fn run_configured(
    mut supervisor: Supervisor,
    first: Box<dyn Source>,
    reopen: impl Fn() -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> + Send,
    out: mpsc::Sender<Batch>,
) {
    let mut open = Some(first);
    while !out.is_closed() {
        let why = match open.take() {
            Some(source) => {
                supervisor.mark_up();
                match catch_panic(source.run(out.clone())).await {
                    _ if out.is_closed() => return,
                    Ok(Ok(())) => "the source's input has ended".to_owned(),
                    Ok(Err(error)) => error.to_string(),
                    Err(panic) => panic,
                }
            }
            None => match catch_panic(reopen()).await {
                Ok(Ok(source)) => {
                    open = Some(source);
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic,
            },
        };
        supervisor.fail_and_wait(&why).await;
    }
}

/// Runs a built-in source, and after each failure its successor.
pub(super) async fn run_builtin(mut supervisor: Supervisor, source: Box<dyn Source>, out: mpsc::Sender<Batch>) {
    let mut next = Some(source);
    while let Some(source) = next {
        next = source.successor();
        supervisor.mark_up();
        let why = match catch_panic(source.run(out.clone())).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(panic) => panic,
        };
        supervisor.fail_and_wait(&why).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Invalid;
    use parking_lot::Mutex;
    use std::io;

    /// A source that returns, fails or panics as its text says, or otherwise runs for ever.
    struct Ends(&'static str);
    impl Source for Ends {
        fn successor(&self) -> Option<Box<dyn Source>> {
            Some(Box::new(Self("well")))
        }
        fn counters(&self) -> Arc<crate::source::Counters> {
            Arc::default()
        }
        fn run(self: Box<Self>, _out: mpsc::Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
            Box::pin(async move {
                match self.0 {
                    "well" => Ok(()),
                    "error" => Err(io::Error::other("no more")),
                    "panic" => panic!("at the disco"),
                    _ => std::future::pending().await,
                }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_ends_in_any_way_is_opened_again() {
        let counters = Arc::<Counters>::default();
        let (out, _listens) = mpsc::channel(1);
        let turns = Arc::new(Mutex::new(vec!["stays", "well", "error", "cannot be opened", "panic"]));
        let reopen = {
            let turns = Arc::clone(&turns);
            move || -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> {
                let turn = turns.lock().pop().expect("one reopening per exit");
                Box::pin(async move {
                    match turn {
                        "cannot be opened" => Err(Invalid::new("address", "taken").into()),
                        turn => Ok(Box::new(Ends(turn)) as Box<dyn Source>),
                    }
                })
            }
        };
        let supervisor = Supervisor::new(&"source".into(), &counters);
        let task = tokio::spawn(run_configured(supervisor, Box::new(Ends("error")), reopen, out));
        let stays = async {
            while !turns.lock().is_empty() {
                let counts = counters.read();
                assert!(counts.running == 0 || counts.restarts > 0 || turns.lock().len() == 5, "{counts:?}");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), stays).await.expect("the source reopens after each exit");
        tokio::time::sleep(Duration::from_millis(1)).await;
        let counts = counters.read();
        assert_eq!((counts.running, counts.restarts), (1, 4));
        assert!(!task.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn an_own_source_that_panics_is_restarted() {
        let counters = Arc::<Counters>::default();
        let (out, _listens) = mpsc::channel(1);
        run_builtin(Supervisor::new(&"audit".into(), &counters), Box::new(Ends("well")), out.clone()).await;
        assert_eq!(counters.read().running, 1, "a normal exit is not a failure");
        run_builtin(Supervisor::new(&"audit".into(), &counters), Box::new(Ends("panic")), out).await;
        assert_eq!((counters.read().running, counters.read().restarts), (1, 1));
    }
}
