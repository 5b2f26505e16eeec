//! The clients of the bank workload. They only record responses; `check::bank` checks them.

use super::{ACCOUNT_COUNT, ACCOUNTS, RECEIPTS, Rules, Shared, TOTAL, account};
use crate::check::bank::{Page, Transfer};
use crate::client::{CALL_WITHIN, Endpoint, call};
use crate::history::OperationOutcome;
use crate::process::POLL;
use crate::workload::mix;
use holdfast_client::{Failure, Method, Request};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The pause of a client between two transfers, or two pages.
const PAUSE: Duration = Duration::from_millis(50);
/// The time from the start of a transfer until its client gives up.
const TRANSFER_WITHIN: Duration = Duration::from_secs(10);
/// The largest amount of an ordinary transfer.
const AMOUNT_MAX: u64 = 400;
/// Under constraints, one in this many transfers overdraws its account, and another one reuses a serial number.
const BROKEN_EACH: u64 = 10;
/// The levels at which pages are read, in turn.
const LEVELS: [&str; 2] = ["linearizable", "local"];

impl Shared {
    fn is_running(&self) -> bool {
        !self.is_stopping.load(Ordering::Relaxed)
    }

    /// Picks a node of a region, round-robin by `turn`.
    fn node(&self, region: usize, turn: usize) -> &Endpoint {
        let nodes: Vec<&Endpoint> = self.endpoints.iter().filter(|endpoint| endpoint.region == region).collect();
        nodes[turn % nodes.len()]
    }

    /// Transfers until the bank stops. Returns the transfers, each with whether a node accepted or refused it.
    pub(super) async fn transfer_in(self: Arc<Self>, region: usize) -> Vec<(Transfer, bool)> {
        let mut transfers = Vec::new();
        while self.is_running() {
            let mut transfer = self.draw();
            let is_answered = self.carry_out(&mut transfer, region, transfers.len()).await;
            transfers.push((transfer, is_answered));
            tokio::time::sleep(PAUSE).await;
        }
        transfers
    }

    fn draw(&self) -> Transfer {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let draw = mix(number);
        let from = draw % ACCOUNT_COUNT;
        let step = 1 + (draw >> 16) % (ACCOUNT_COUNT - 1);
        let amount = (1 + (draw >> 32) % AMOUNT_MAX).cast_signed();
        let (serial, amount) = match (self.rules, number % BROKEN_EACH) {
            (Rules::Constrained, 0) => (number, TOTAL + 1),
            (Rules::Constrained, 2) => (number - 1, amount),
            _ => (number, amount),
        };
        let to = account(from + step);
        let from = account(from);
        let receipt = format!("t-{number:07}");
        Transfer { receipt, serial, from, to, amount, outcome: OperationOutcome::Failed }
    }

    /// Tries the nodes of a region, starting at index `first`, and records the outcome in the transfer. Returns whether
    /// a node accepted it, or refused it because of a constraint.
    async fn carry_out(&self, transfer: &mut Transfer, region: usize, first: usize) -> bool {
        let request = self.request(transfer);
        let deadline = Instant::now() + TRANSFER_WITHIN;
        for turn in first.. {
            match self.client.send(self.node(region, turn), &request).await.map(|answer| answer.status) {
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
            tokio::time::sleep(POLL).await;
        }
        false
    }

    fn request(&self, Transfer { receipt, serial, from, to, amount, .. }: &Transfer) -> Request {
        let add = |key: &str, amount: i64| json!({"op": "patch", "table": ACCOUNTS, "key": key, "increment": {"balance": amount}, "if_match": "*"});
        let put = json!({"op": "put", "table": RECEIPTS, "key": receipt, "fields": {"serial": serial}});
        let body = json!({"operations": [add(from, -amount), add(to, *amount), put]});
        let request = call(Method::POST, self.transactions(), &self.token).json(&body);
        request.header("idempotency-key", receipt).within(CALL_WITHIN)
    }

    /// Reads pages from the nodes of a region in turn until the bank stops. Returns them with their times.
    pub(super) async fn read_in(self: Arc<Self>, region: usize) -> Vec<(Instant, Page)> {
        let mut pages = Vec::new();
        let mut turn = 0;
        while self.is_running() {
            let page = self.page(self.node(region, turn), LEVELS[turn % LEVELS.len()]).await;
            turn += 1;
            pages.extend(page.map(|page| (Instant::now(), page)));
            tokio::time::sleep(PAUSE).await;
        }
        pages
    }

    /// Reads all accounts in one request; `None` if the request fails.
    pub(super) async fn page(&self, endpoint: &Endpoint, level: &str) -> Option<Page> {
        let request = call(Method::GET, format!("{}/records?level={level}", self.table(ACCOUNTS)), &self.token);
        let answer = self.client.send(endpoint, &request.within(CALL_WITHIN)).await.ok()?;
        // A record without a balance is left out, which the checker finds.
        let balance =
            |record: &Value| Some((record["key"].as_str()?.to_owned(), record["fields"]["balance"].as_i64()?));
        let balances = answer.body["records"].as_array()?.iter().filter_map(balance).collect();
        Some(Page { node: endpoint.node.clone(), balances })
    }
}
