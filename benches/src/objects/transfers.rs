//! Puts and gets in a closed loop. A failed request ends the measurement.

use super::client::{Client, Endpoint};
use super::content::Object;
use anyhow::{Context as _, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The lowest object number that no set has used yet.
static UNUSED: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Writes each object once.
    Put,
    /// Reads the objects again and again.
    Get,
}

/// Objects of one size, with consecutive numbers.
#[derive(Clone, Copy)]
pub struct Load {
    first: u64,
    pub count: u64,
    pub size: u64,
}

/// The transfers of a turn.
pub struct Done {
    pub count: u64,
    /// The time until the last of them had ended.
    pub seconds: f64,
}

impl Load {
    /// Returns new objects of about `bytes` together, and at least one for each client.
    pub fn new(size: u64, bytes: u64) -> Self {
        let count = (bytes / size).max(clients(size) as u64);
        Self { first: UNUSED.fetch_add(count, Ordering::Relaxed), count, size }
    }

    pub fn object(self, index: u64) -> Object {
        Object { number: self.first + index % self.count, size: self.size }
    }

    /// Starts transfers for a duration, and waits until all have finished.
    pub async fn run(self, endpoint: &Endpoint, direction: Direction, lasting: Duration) -> Result<Done> {
        let mut opened = Vec::new();
        for number in 0..clients(self.size) {
            opened.push(endpoint.client(number).await?);
        }
        let next = Arc::new(AtomicU64::new(0));
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for client in opened {
            tasks.spawn(self.drive(client, direction, Arc::clone(&next), began + lasting));
        }
        let mut count = 0;
        while let Some(done) = tasks.join_next().await {
            count += done?.context(endpoint.name)?;
        }
        Ok(Done { count, seconds: began.elapsed().as_secs_f64() })
    }

    async fn drive(self, mut client: Client, direction: Direction, next: Arc<AtomicU64>, end: Instant) -> Result<u64> {
        let mut count = 0;
        while Instant::now() < end {
            let index = next.fetch_add(1, Ordering::Relaxed);
            match direction {
                Direction::Put if index >= self.count => break,
                Direction::Put => client.put(self.object(index)).await?,
                Direction::Get => _ = client.get(self.object(index), None).await?,
            }
            count += 1;
        }
        Ok(count)
    }
}

/// Returns the number of clients for a size: a multiple of the servers, and enough to keep them busy.
pub fn clients(size: u64) -> usize {
    match size >> 20 {
        0 => 24,
        1..16 => 12,
        _ => 3,
    }
}
