//! The environment of one node behind traits. The binary opens it on a real machine; the simulator provides its own.

use model::entropy::Entropy;
use model::time::Clock;
use std::sync::Arc;
use std::time::Duration;
use storage::Engine;
use transport::Link;

/// The clock, randomness, disk, network and threads of one node.
#[derive(Clone)]
pub struct World {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub engine: Arc<dyn Engine>,
    /// The connections to other nodes.
    pub link: Arc<dyn Link>,
    /// The runtime for work that no client waits for.
    pub background: tokio::runtime::Handle,
    /// The runtime for detection, whose threads have the priority of those that serve requests.
    pub detection: tokio::runtime::Handle,
}

impl World {
    /// Returns the time until the monotonic clock reaches the next multiple of `interval`. Timers that are aligned like
    /// this fire together, and waking up is most of what an idle node does.
    pub fn until_next_tick(&self, interval: Duration) -> Duration {
        interval - Duration::from_nanos_u128(self.clock.monotonic().as_nanos() % interval.as_nanos().max(1))
    }
}

/// The clocks of the machine.
pub struct SystemClock {
    start: std::time::Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts now.
    #[expect(clippy::disallowed_methods, reason = "all other code reads the time here")]
    pub fn new() -> Self {
        Self { start: std::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "all other code reads the time here")]
    fn wall_ms(&self) -> u64 {
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// The randomness of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        use rand::TryRng as _;
        rand::rngs::SysRng.try_fill_bytes(bytes).expect("the operating system has randomness");
    }
}
