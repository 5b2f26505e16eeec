//! Puts and gets in a closed loop. A failed request ends the measurement.

use super::client::{S3Client, S3Endpoint};
use super::content::TestObject;
use anyhow::{Context as _, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The lowest object number that no set has used yet.
static NEXT_OBJECT_NUMBER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Writes each object once.
    Put,
    /// Reads the objects again and again.
    Get,
}

/// Objects of one size, with consecutive numbers.
#[derive(Clone, Copy)]
pub struct ObjectSet {
    first_number: u64,
    pub count: u64,
    pub size: u64,
}

/// The transfers of a turn.
pub struct TransferStats {
    pub count: u64,
    /// The time until the last of them had ended.
    pub seconds: f64,
}

impl ObjectSet {
    /// Returns new objects of about `total_bytes` together, and at least one for each client.
    pub fn new(size: u64, total_bytes: u64) -> Self {
        let count = (total_bytes / size).max(client_count(size) as u64);
        Self { first_number: NEXT_OBJECT_NUMBER.fetch_add(count, Ordering::Relaxed), count, size }
    }

    pub fn object(self, index: u64) -> TestObject {
        TestObject { number: self.first_number + index % self.count, size: self.size }
    }

    /// Starts transfers for a duration, and waits until all have finished.
    pub async fn transfer(
        self,
        endpoint: &S3Endpoint,
        direction: Direction,
        duration: Duration,
    ) -> Result<TransferStats> {
        let mut clients = Vec::new();
        for number in 0..client_count(self.size) {
            clients.push(endpoint.connect(number).await?);
        }
        let next_index = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn(self.run_client(client, direction, Arc::clone(&next_index), started + duration));
        }
        let mut count = 0;
        while let Some(result) = tasks.join_next().await {
            count += result?.context(endpoint.name)?;
        }
        Ok(TransferStats { count, seconds: started.elapsed().as_secs_f64() })
    }

    async fn run_client(
        self,
        mut client: S3Client,
        direction: Direction,
        next_index: Arc<AtomicU64>,
        end: Instant,
    ) -> Result<u64> {
        let mut count = 0;
        while Instant::now() < end {
            let index = next_index.fetch_add(1, Ordering::Relaxed);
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
pub fn client_count(size: u64) -> usize {
    match size >> 20 {
        0 => 24,
        1..16 => 12,
        _ => 3,
    }
}
