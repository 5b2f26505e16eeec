//! Supervision of tasks that must not end. A task that fails is restarted with backoff; its component counts as down
//! until then.

use super::counters::ComponentCounters;
use crate::resource::OpenError;
use crate::source::{Source, SourceBatch};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The backoff before the first restart. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// The maximum backoff. A task that ran for longer starts again with the minimum.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The state of one task of a component: up or down, the time of its last start, and the next backoff.
pub(super) struct Supervisor {
    name: Arc<str>,
    counters: Arc<ComponentCounters>,
    is_up: bool,
    started_at: Instant,
    backoff: Duration,
}

impl Supervisor {
    pub(super) fn new(name: &Arc<str>, counters: &Arc<ComponentCounters>) -> Self {
        let name = Arc::clone(name);
        let counters = Arc::clone(counters);
        Self { name, counters, is_up: true, started_at: Instant::now(), backoff: BACKOFF_MIN }
    }

    pub(super) fn mark_up(&mut self) {
        self.started_at = Instant::now();
        if !self.is_up {
            self.counters.task_restarted();
        }
        self.is_up = true;
    }

    /// Marks the task as failed. Returns when it is time for a restart.
    pub(super) async fn fail_and_wait(&mut self, reason: &str) {
        if self.is_up && self.started_at.elapsed() > BACKOFF_MAX {
            self.backoff = BACKOFF_MIN;
        }
        let waits_ms = self.backoff.as_millis();
        tracing::error!(component = %self.name, reason, waits_ms, "a task has failed and will be restarted");
        self.mark_down();
        tokio::time::sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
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
    out: mpsc::Sender<SourceBatch>,
) {
    let mut current = Some(first);
    while !out.is_closed() {
        let reason = match current.take() {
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
                    current = Some(source);
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic,
            },
        };
        supervisor.fail_and_wait(&reason).await;
    }
}

/// Runs a built-in source, and after each failure its successor.
pub(super) async fn run_builtin(mut supervisor: Supervisor, source: Box<dyn Source>, out: mpsc::Sender<SourceBatch>) {
    let mut next = Some(source);
    while let Some(source) = next {
        next = source.successor();
        supervisor.mark_up();
        let reason = match catch_panic(source.run(out.clone())).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(panic) => panic,
        };
        supervisor.fail_and_wait(&reason).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::SettingError;
    use parking_lot::Mutex;
    use std::io;

    /// A source that returns, fails or panics as its text says, or otherwise runs for ever.
    struct ScriptedSource(&'static str);
    impl Source for ScriptedSource {
        fn successor(&self) -> Option<Box<dyn Source>> {
            Some(Box::new(Self("well")))
        }
        fn counters(&self) -> Arc<crate::source::SourceCounters> {
            Arc::default()
        }
        fn run(self: Box<Self>, _out: mpsc::Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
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
    async fn supervisor_reopens_source_after_any_exit() {
        let counters = Arc::<ComponentCounters>::default();
        let (out, _receiver) = mpsc::channel(1);
        let script = Arc::new(Mutex::new(vec!["stays", "well", "error", "cannot be opened", "panic"]));
        let reopen = {
            let script = Arc::clone(&script);
            move || -> BoxFuture<'static, Result<Box<dyn Source>, OpenError>> {
                let behaviour = script.lock().pop().expect("one reopening per exit");
                Box::pin(async move {
                    match behaviour {
                        "cannot be opened" => Err(SettingError::new("address", "taken").into()),
                        behaviour => Ok(Box::new(ScriptedSource(behaviour)) as Box<dyn Source>),
                    }
                })
            }
        };
        let supervisor = Supervisor::new(&"source".into(), &counters);
        let task = tokio::spawn(run_configured(supervisor, Box::new(ScriptedSource("error")), reopen, out));
        let script_finished = async {
            while !script.lock().is_empty() {
                let counts = counters.snapshot();
                assert!(counts.running == 0 || counts.restarts > 0 || script.lock().len() == 5, "{counts:?}");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), script_finished)
            .await
            .expect("the source reopens after each exit");
        tokio::time::sleep(Duration::from_millis(1)).await;
        let counts = counters.snapshot();
        assert_eq!((counts.running, counts.restarts), (1, 4));
        assert!(!task.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn builtin_source_restarts_after_panic() {
        let counters = Arc::<ComponentCounters>::default();
        let (out, _receiver) = mpsc::channel(1);
        run_builtin(Supervisor::new(&"audit".into(), &counters), Box::new(ScriptedSource("well")), out.clone()).await;
        assert_eq!(counters.snapshot().running, 1, "a normal exit is not a failure");
        run_builtin(Supervisor::new(&"audit".into(), &counters), Box::new(ScriptedSource("panic")), out).await;
        assert_eq!((counters.snapshot().running, counters.snapshot().restarts), (1, 1));
    }
}
