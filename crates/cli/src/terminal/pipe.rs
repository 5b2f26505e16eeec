//! The silent end of a command when the reader of its output is gone, as with `head`. Sockets raise no signal.

use signal_hook::consts::SIGPIPE;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static IS_FATAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(true.into()));
static IS_CLOSED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

pub fn end_when_closed() -> io::Result<()> {
    signal_hook::flag::register(SIGPIPE, Arc::clone(&IS_CLOSED))?;
    signal_hook::flag::register_conditional_default(SIGPIPE, Arc::clone(&IS_FATAL)).map(drop)
}

/// Postpones that end until work is done. Its writes fail meanwhile, so it can release what it holds on a node.
pub async fn end_after<T>(work: impl Future<Output = T>) -> T {
    IS_FATAL.store(false, Ordering::SeqCst);
    let result = work.await;
    IS_FATAL.store(true, Ordering::SeqCst);
    if IS_CLOSED.load(Ordering::SeqCst) {
        drop(signal_hook::low_level::raise(SIGPIPE));
    }
    result
}
