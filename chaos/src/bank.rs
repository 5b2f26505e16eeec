//! A load of transactions: clients in every region move amounts between accounts, and others read all accounts as one
//! page.
//!
//! Balances are counters, so transfers of several regions merge. A client repeats a transfer only in its own region, and
//! with the same `Idempotency-Key`.

mod teller;

use crate::access::Pass;
use crate::check::Finding;
use crate::check::bank::{Balances, Books, Page, Transfer, check_books, check_constraints, check_pages};
use crate::client::{Client, Endpoint, call};
use crate::history::OperationOutcome;
use crate::probe;
use crate::process::POLL;
use crate::tenancy::Site;
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The names of the tables.
const ACCOUNTS: &str = "accounts";
const RECEIPTS: &str = "receipts";
/// The number of accounts, and the balance with which each is opened.
const ACCOUNT_COUNT: u64 = 16;
const OPENING: i64 = 1_000;
/// The sum of all balances.
const TOTAL: i64 = OPENING * ACCOUNT_COUNT as i64;
/// The time until the accounts must have reached every node.
const OPENED_WITHIN: Duration = Duration::from_secs(20);

/// The constraints that the store enforces on the bank's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// No constraints, so every region commits transfers independently.
    Merged,
    /// Balances cannot fall below zero, and serial numbers of receipts are unique. Some transfers violate these
    /// constraints on purpose.
    Constrained,
}

/// The accounts, their clients, and the results that the clients recorded.
pub struct Bank {
    shared: Arc<Shared>,
    tellers: JoinSet<Vec<(Transfer, bool)>>,
    readers: JoinSet<Vec<(Instant, Page)>>,
    transfers: Vec<Transfer>,
    /// The number of transfers that no node accepted or refused.
    unanswered: usize,
    pages: Vec<Page>,
}

/// The state that all clients share.
struct Shared {
    client: Client,
    endpoints: Vec<Endpoint>,
    regions: Vec<String>,
    tenant: String,
    token: String,
    rules: Rules,
    number: AtomicU64,
    is_stopping: AtomicBool,
}

/// The statistics of a bank workload, and the results of its checks.
#[derive(Clone, Debug, Serialize)]
pub struct Statement {
    /// The sum with which the accounts were opened.
    pub total: i64,
    /// The number of acknowledged transfers.
    pub acknowledged: usize,
    /// The number of transfers that were certainly not applied.
    pub failed: usize,
    /// The number of transfers with an unknown outcome.
    pub unknown: usize,
    /// The number of transfers that no node accepted or refused.
    pub unanswered: usize,
    /// The number of pages whose sum was checked.
    pub pages: u64,
    /// The number of pages with a wrong sum.
    pub pages_wrong: u64,
    /// The final sum in each region.
    pub sums: BTreeMap<String, i64>,
    /// The results of the checkers.
    pub findings: Vec<Finding>,
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { total, acknowledged, failed, unknown, pages, pages_wrong, sums, .. } = self;
        let sums: Vec<String> = sums.iter().map(|(region, sum)| format!("{region} {sum}")).collect();
        write!(f, "{acknowledged} transfers ({failed} more failed, {unknown} unknown); ")?;
        write!(f, "{} of {pages} pages sum to {total}; in the end {}", pages - pages_wrong, sums.join(", "))
    }
}

impl Bank {
    /// Creates the tables and the accounts, and waits until every node has them.
    pub async fn open(site: &Site, tenant: &str, manager: &Pass, agent: &Pass, rules: Rules) -> Result<Self> {
        for table in tables(rules) {
            let create = call(Method::POST, format!("/v1/tenants/{tenant}/tables"), &manager.token).json(&table);
            site.client.must(site.front(), &create).await?;
        }
        for table in [ACCOUNTS, RECEIPTS] {
            site.everywhere(agent, tenant, table).await?;
        }
        let shared = Shared {
            client: site.client.clone(),
            endpoints: site.endpoints.clone(),
            regions: site.regions.clone(),
            tenant: tenant.to_owned(),
            token: agent.token.clone(),
            rules,
            number: AtomicU64::new(1),
            is_stopping: AtomicBool::new(false),
        };
        shared.fill(site.front()).await?;
        Ok(Self {
            shared: Arc::new(shared),
            tellers: JoinSet::new(),
            readers: JoinSet::new(),
            transfers: Vec::new(),
            unanswered: 0,
            pages: Vec::new(),
        })
    }

    /// Starts one transferring client in each region.
    pub fn start_transfers(&mut self) {
        for region in 0..self.shared.regions.len() {
            self.tellers.spawn(Arc::clone(&self.shared).transfer_in(region));
        }
    }

    /// Starts one client in each region that reads all accounts as a page.
    pub fn start_pages(&mut self) {
        for region in 0..self.shared.regions.len() {
            self.readers.spawn(Arc::clone(&self.shared).read_in(region));
        }
    }

    /// Stops all clients, which can be started again. Returns the times at which they got their pages.
    pub async fn stop(&mut self) -> Vec<Instant> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        for (transfer, is_answered) in std::mem::take(&mut self.tellers).join_all().await.into_iter().flatten() {
            self.transfers.push(transfer);
            self.unanswered += usize::from(!is_answered);
        }
        let read = std::mem::take(&mut self.readers).join_all().await;
        let (times, pages): (Vec<_>, Vec<_>) = read.into_iter().flatten().unzip();
        self.pages.extend(pages);
        self.shared.is_stopping.store(false, Ordering::Relaxed);
        times
    }

    /// Reads the final balances and receipts of every region, and runs all checkers. The clients must be stopped, and
    /// the replicas must have converged.
    pub async fn judge(&self, site: &Site) -> Result<Statement> {
        let mut found = BTreeMap::new();
        for (index, region) in site.regions.iter().enumerate() {
            found.insert(region.clone(), self.shared.books(site.endpoint(index)).await?);
        }
        let pages = check_pages(&opening(), &self.pages);
        let mut findings = vec![pages.clone(), check_books(&opening(), &self.transfers, &found)];
        if self.shared.rules == Rules::Constrained {
            findings.push(check_constraints(&self.transfers, &self.pages, &found));
        }
        let count = |outcome| self.transfers.iter().filter(|transfer| transfer.outcome == outcome).count();
        if count(OperationOutcome::Ok) == 0 || self.pages.is_empty() {
            bail!("too little data to check: {} transfers, {} pages", count(OperationOutcome::Ok), self.pages.len());
        }
        Ok(Statement {
            total: TOTAL,
            acknowledged: count(OperationOutcome::Ok),
            failed: count(OperationOutcome::Failed),
            unknown: count(OperationOutcome::Unknown),
            unanswered: self.unanswered,
            pages: pages.examined,
            pages_wrong: pages.violated,
            sums: found.into_iter().map(|(region, books)| (region, books.balances.values().sum())).collect(),
            findings,
        })
    }
}

impl Shared {
    fn table(&self, name: &str) -> String {
        format!("/v1/tenants/{}/tables/{name}", self.tenant)
    }

    fn transactions(&self) -> String {
        format!("/v1/tenants/{}/transactions", self.tenant)
    }

    /// Opens the accounts, and waits until every node has them.
    async fn fill(&self, front: &Endpoint) -> Result<()> {
        let put = |key| json!({"op": "put", "table": ACCOUNTS, "key": key, "fields": {"balance": OPENING}});
        let body = json!({"operations": opening().into_keys().map(put).collect::<Value>()});
        self.client.must(front, &call(Method::POST, self.transactions(), &self.token).json(&body)).await?;
        let deadline = Instant::now() + OPENED_WITHIN;
        for endpoint in &self.endpoints {
            while self.page(endpoint, "local").await.is_none_or(|page| page.balances != opening()) {
                if Instant::now() >= deadline {
                    bail!("{} does not have the accounts after {OPENED_WITHIN:?}", endpoint.node);
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    async fn books(&self, endpoint: &Endpoint) -> Result<Books> {
        let records =
            async |table: &str| probe::records(&self.client, endpoint, &self.token, &self.table(table), "").await;
        let balance = |(key, fields): (String, Value)| Some((key, fields["balance"].as_i64()?));
        let balances: Option<Balances> = records(ACCOUNTS).await?.into_iter().map(balance).collect();
        let receipts = records(RECEIPTS).await?.into_keys().collect();
        Ok(Books { balances: balances.context("an account has no balance")?, receipts })
    }
}

fn tables(rules: Rules) -> [Value; 2] {
    let mut balance = json!({"name": "balance", "kind": "int", "merge": "counter"});
    let mut receipts = json!({"name": RECEIPTS, "fields": [{"name": "serial", "kind": "int"}]});
    if rules == Rules::Constrained {
        balance["minimum"] = json!(0);
        receipts["unique_indexes"] = json!([["serial"]]);
    }
    [json!({"name": ACCOUNTS, "fields": [balance]}), receipts]
}

fn account(number: u64) -> String {
    format!("a-{:02}", number % ACCOUNT_COUNT)
}

fn opening() -> Balances {
    (0..ACCOUNT_COUNT).map(|number| (account(number), OPENING)).collect()
}
