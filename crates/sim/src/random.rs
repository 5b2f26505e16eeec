//! The entropy of simulated nodes, which depends on the seed alone.

use model::entropy::Entropy;
use parking_lot::Mutex;
pub use reference::Random;

/// A node's entropy. It depends on the seed and on how often the node has started.
pub struct SeededEntropy(Mutex<Random>);

impl SeededEntropy {
    /// Creates the entropy for one boot of a node.
    pub fn new(random: Random) -> Self {
        Self(Mutex::new(random))
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        let mut random = self.0.lock();
        for chunk in bytes.chunks_mut(8) {
            let number = random.next_u64().to_le_bytes();
            chunk.copy_from_slice(&number[..chunk.len()]);
        }
    }
}
