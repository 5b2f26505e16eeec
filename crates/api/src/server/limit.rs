//! Limits on the number of connections, in total and for each client address, so that no client can take all of them.

use crate::limit::{CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX};
use identity::lockout::counting_address;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) struct ConnectionLimit {
    total: Arc<Semaphore>,
    by_address: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// Counts a connection towards the total limit until it is dropped.
pub(crate) struct GlobalPermit {
    _permit: OwnedSemaphorePermit,
}

/// Counts a connection towards the limit of an address until it is dropped.
pub(crate) struct AddressPermit {
    address: IpAddr,
    by_address: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

impl ConnectionLimit {
    pub(crate) fn new() -> Self {
        Self { total: Arc::new(Semaphore::new(CONNECTIONS_MAX)), by_address: Arc::default() }
    }

    /// Waits until the total limit allows another connection.
    pub(crate) async fn acquire_global(&self) -> GlobalPermit {
        GlobalPermit { _permit: Arc::clone(&self.total).acquire_owned().await.expect("the semaphore is never closed") }
    }

    /// Counts a connection for an address (for IPv6, for its /64). Returns `None` if the address has reached its limit.
    pub(crate) fn try_acquire_for(&self, address: IpAddr) -> Option<AddressPermit> {
        let address = counting_address(address);
        let mut by_address = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        let count = by_address.entry(address).or_default();
        if *count >= CONNECTIONS_PER_ADDRESS_MAX {
            drop(by_address);
            tracing::debug!(%address, "a client address has reached its connection limit");
            return None;
        }
        *count += 1;
        drop(by_address);
        Some(AddressPermit { address, by_address: Arc::clone(&self.by_address) })
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut by_address = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_limit_applies_per_client_address() {
        let limit = ConnectionLimit::new();
        let acquire = async |address: &str| {
            Some((limit.acquire_global().await, limit.try_acquire_for(address.parse().unwrap())?))
        };
        let mut permits = Vec::new();
        for number in 0..CONNECTIONS_PER_ADDRESS_MAX {
            permits.push(acquire(&format!("2001:db8::{number:x}")).await.expect("there is room"));
        }
        assert!(acquire("2001:db8::ffff:1").await.is_none(), "the same network");
        assert!(acquire("2001:db8:0:1::1").await.is_some() && acquire("192.0.2.1").await.is_some());
        permits.pop();
        assert!(acquire("2001:db8::ffff:1").await.is_some());
        drop(permits);
        assert!(limit.by_address.lock().unwrap().is_empty(), "released addresses are removed");
        assert_eq!(limit.total.available_permits(), CONNECTIONS_MAX);
    }
}
