//! The clients of the bank workload. They only record responses; `check::bank` checks them.

use super::{ACCOUNT_COUNT, ACCOUNTS, BankMode, BankState, RECEIPTS, TOTAL_BALANCE, account_key};
use crate::check::bank::{BalancePage, Transfer};
use crate::client::{Endpoint, LOAD_REQUEST_TIMEOUT, api_request};
use crate::history::OperationOutcome;
use crate::process::POLL_INTERVAL;
use crate::workload::splitmix64;
use holdfast_client::{Failure, Method, Request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The pause of a client between two transfers, or two pages.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// The time from the start of a transfer until its client gives up.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest amount of an ordinary transfer.
const AMOUNT_MAX: u64 = 400;
/// Under constraints, one in this many transfers overdraws its account, and another one reuses a serial number.
const INVALID_TRANSFER_PERIOD: u64 = 10;
/// The levels at which pages are read, in turn.
const READ_LEVELS: [&str; 2] = ["linearizable", "local"];

impl BankState {
    fn is_running(&self) -> bool {
        !self.is_stopping.load(Ordering::Relaxed)
    }

    /// Picks a node of a region, round-robin by `index`.
    fn pick_endpoint(&self, region: usize, index: usize) -> &Endpoint {
        let nodes: Vec<&Endpoint> = self.endpoints.iter().filter(|endpoint| endpoint.region == region).collect();
        nodes[index % nodes.len()]
    }

    /// Transfers until the bank stops. Returns the transfers, each with whether a node accepted or refused it.
    pub(super) async fn run_transfers(self: Arc<Self>, region: usize) -> Vec<(Transfer, bool)> {
        let mut transfers = Vec::new();
        while self.is_running() {
            let mut transfer = self.next_random_transfer();
            let is_answered = self.send_transfer(&mut transfer, region, transfers.len()).await;
            transfers.push((transfer, is_answered));
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        transfers
    }

    fn next_random_transfer(&self) -> Transfer {
        let number = self.next_transfer.fetch_add(1, Ordering::Relaxed);
        let random = splitmix64(number);
        let from = random % ACCOUNT_COUNT;
        let offset = 1 + (random >> 16) % (ACCOUNT_COUNT - 1);
        let amount = (1 + (random >> 32) % AMOUNT_MAX).cast_signed();
        let (serial, amount) = match (self.mode, number % INVALID_TRANSFER_PERIOD) {
            (BankMode::Constrained, 0) => (number, TOTAL_BALANCE + 1),
            (BankMode::Constrained, 2) => (number - 1, amount),
            _ => (number, amount),
        };
        let to = account_key(from + offset);
        let from = account_key(from);
        let receipt = format!("t-{number:07}");
        Transfer { receipt, serial, from, to, amount, outcome: OperationOutcome::Failed }
    }

    /// Tries the nodes of a region, starting at index `first_node`, and records the outcome in the transfer. Returns whether
    /// a node accepted it, or refused it because of a constraint.
    async fn send_transfer(&self, transfer: &mut Transfer, region: usize, first_node: usize) -> bool {
        let request = self.transfer_request(transfer);
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        for attempt in first_node.. {
            match self.client.send(self.pick_endpoint(region, attempt), &request).await.map(|response| response.status)
            {
                Ok(200..300) => {
                    transfer.outcome = OperationOutcome::Ok;
                    return true;
                }
                Ok(425 | 429) | Err(Failure::NotSent { .. }) => {}
                Ok(500..) | Err(Failure::Lost(_)) => transfer.outcome = OperationOutcome::Unknown,
                // An earlier attempt that was lost may still take effect, so its outcome stays.
                Ok(status) => return status == 409,
            }
            if Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    fn transfer_request(&self, Transfer { receipt, serial, from, to, amount, .. }: &Transfer) -> Request {
        let add = |key: &str, amount: i64| json!({"op": "patch", "table": ACCOUNTS, "key": key, "increment": {"balance": amount}, "if_match": "*"});
        let put = json!({"op": "put", "table": RECEIPTS, "key": receipt, "fields": {"serial": serial}});
        let body = json!({"operations": [add(from, -amount), add(to, *amount), put]});
        let request = api_request(Method::POST, self.transactions_path(), &self.token).json(&body);
        request.header("idempotency-key", receipt).within(LOAD_REQUEST_TIMEOUT)
    }

    /// Reads pages from the nodes of a region in turn until the bank stops. Returns them with their times.
    pub(super) async fn run_reader(self: Arc<Self>, region: usize) -> Vec<(Instant, BalancePage)> {
        let mut pages = Vec::new();
        let mut round = 0;
        while self.is_running() {
            let page = self.read_page(self.pick_endpoint(region, round), READ_LEVELS[round % READ_LEVELS.len()]).await;
            round += 1;
            pages.extend(page.map(|page| (Instant::now(), page)));
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        pages
    }

    /// Reads all accounts in one request; `None` if the request fails.
    pub(super) async fn read_page(&self, endpoint: &Endpoint, level: &str) -> Option<BalancePage> {
        let request =
            api_request(Method::GET, format!("{}/records?level={level}", self.table_path(ACCOUNTS)), &self.token);
        let response = self.client.send(endpoint, &request.within(LOAD_REQUEST_TIMEOUT)).await.ok()?;
        // A record without a balance is left out, which the checker finds.
        let balance =
            |record: &Value| Some((record["key"].as_str()?.to_owned(), record["fields"]["balance"].as_i64()?));
        let balances = response.body["records"].as_array()?.iter().filter_map(balance).collect();
        Some(BalancePage { node: endpoint.node.clone(), balances })
    }
}
