//! A load of transactions: clients in every region move amounts between accounts, and others read all accounts as one
//! page.
//!
//! Balances are counters, so transfers of several regions merge. A client repeats a transfer only in its own region, and
//! with the same `Idempotency-Key`.

mod teller;

use crate::auth::Session;
use crate::check::Finding;
use crate::check::bank::{BalancePage, Balances, Books, Transfer, check_books, check_constraints, check_pages};
use crate::client::{ApiClient, Endpoint, api_request};
use crate::history::OperationOutcome;
use crate::probe;
use crate::process::POLL_INTERVAL;
use crate::setup::ClusterApi;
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
const OPENING_BALANCE: i64 = 1_000;
/// The sum of all balances.
const TOTAL_BALANCE: i64 = OPENING_BALANCE * ACCOUNT_COUNT as i64;
/// The time until the accounts must have reached every node.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);

/// The constraints that the store enforces on the bank's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BankMode {
    /// No constraints, so every region commits transfers independently.
    Unconstrained,
    /// Balances cannot fall below zero, and serial numbers of receipts are unique. Some transfers violate these
    /// constraints on purpose.
    Constrained,
}

/// The accounts, their clients, and the results that the clients recorded.
pub struct Bank {
    state: Arc<BankState>,
    transfer_tasks: JoinSet<Vec<(Transfer, bool)>>,
    reader_tasks: JoinSet<Vec<(Instant, BalancePage)>>,
    transfers: Vec<Transfer>,
    /// The number of transfers that no node accepted or refused.
    unanswered: usize,
    pages: Vec<BalancePage>,
}

/// The state that all clients share.
struct BankState {
    client: ApiClient,
    endpoints: Vec<Endpoint>,
    regions: Vec<String>,
    tenant: String,
    token: String,
    mode: BankMode,
    next_transfer: AtomicU64,
    is_stopping: AtomicBool,
}

/// The statistics of a bank workload, and the results of its checks.
#[derive(Clone, Debug, Serialize)]
pub struct BankReport {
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

impl fmt::Display for BankReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { total, acknowledged, failed, unknown, pages, pages_wrong, sums, .. } = self;
        let sums: Vec<String> = sums.iter().map(|(region, sum)| format!("{region} {sum}")).collect();
        write!(f, "{acknowledged} transfers ({failed} more failed, {unknown} unknown); ")?;
        write!(f, "{} of {pages} pages sum to {total}; in the end {}", pages - pages_wrong, sums.join(", "))
    }
}

impl Bank {
    /// Creates the tables and the accounts, and waits until every node has them.
    pub async fn open(
        api: &ClusterApi,
        tenant: &str,
        manager: &Session,
        agent: &Session,
        mode: BankMode,
    ) -> Result<Self> {
        for table in table_definitions(mode) {
            let create = api_request(Method::POST, format!("/v1/tenants/{tenant}/tables"), &manager.token).json(&table);
            api.client.send_ok(api.admin_endpoint(), &create).await?;
        }
        for table in [ACCOUNTS, RECEIPTS] {
            api.wait_for_table(agent, tenant, table).await?;
        }
        let state = BankState {
            client: api.client.clone(),
            endpoints: api.endpoints.clone(),
            regions: api.regions.clone(),
            tenant: tenant.to_owned(),
            token: agent.token.clone(),
            mode,
            next_transfer: AtomicU64::new(1),
            is_stopping: AtomicBool::new(false),
        };
        state.create_accounts(api.admin_endpoint()).await?;
        Ok(Self {
            state: Arc::new(state),
            transfer_tasks: JoinSet::new(),
            reader_tasks: JoinSet::new(),
            transfers: Vec::new(),
            unanswered: 0,
            pages: Vec::new(),
        })
    }

    /// Starts one transferring client in each region.
    pub fn start_transfers(&mut self) {
        for region in 0..self.state.regions.len() {
            self.transfer_tasks.spawn(Arc::clone(&self.state).run_transfers(region));
        }
    }

    /// Starts one client in each region that reads all accounts as a page.
    pub fn start_readers(&mut self) {
        for region in 0..self.state.regions.len() {
            self.reader_tasks.spawn(Arc::clone(&self.state).run_reader(region));
        }
    }

    /// Stops all clients, which can be started again. Returns the times at which they got their pages.
    pub async fn stop(&mut self) -> Vec<Instant> {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        for (transfer, is_answered) in std::mem::take(&mut self.transfer_tasks).join_all().await.into_iter().flatten() {
            self.transfers.push(transfer);
            self.unanswered += usize::from(!is_answered);
        }
        let timed_pages = std::mem::take(&mut self.reader_tasks).join_all().await;
        let (times, pages): (Vec<_>, Vec<_>) = timed_pages.into_iter().flatten().unzip();
        self.pages.extend(pages);
        self.state.is_stopping.store(false, Ordering::Relaxed);
        times
    }

    /// Reads the final balances and receipts of every region, and runs all checkers. The clients must be stopped, and
    /// the replicas must have converged.
    pub async fn verify(&self, api: &ClusterApi) -> Result<BankReport> {
        let mut books_by_region = BTreeMap::new();
        for (index, region) in api.regions.iter().enumerate() {
            books_by_region.insert(region.clone(), self.state.read_books(api.region_endpoint(index)).await?);
        }
        let page_finding = check_pages(&opening_balances(), &self.pages);
        let mut findings =
            vec![page_finding.clone(), check_books(&opening_balances(), &self.transfers, &books_by_region)];
        if self.state.mode == BankMode::Constrained {
            findings.push(check_constraints(&self.transfers, &self.pages, &books_by_region));
        }
        let count = |outcome| self.transfers.iter().filter(|transfer| transfer.outcome == outcome).count();
        if count(OperationOutcome::Ok) == 0 || self.pages.is_empty() {
            bail!("too little data to check: {} transfers, {} pages", count(OperationOutcome::Ok), self.pages.len());
        }
        Ok(BankReport {
            total: TOTAL_BALANCE,
            acknowledged: count(OperationOutcome::Ok),
            failed: count(OperationOutcome::Failed),
            unknown: count(OperationOutcome::Unknown),
            unanswered: self.unanswered,
            pages: page_finding.examined,
            pages_wrong: page_finding.violated,
            sums: books_by_region.into_iter().map(|(region, books)| (region, books.balances.values().sum())).collect(),
            findings,
        })
    }
}

impl BankState {
    fn table_path(&self, name: &str) -> String {
        format!("/v1/tenants/{}/tables/{name}", self.tenant)
    }

    fn transactions_path(&self) -> String {
        format!("/v1/tenants/{}/transactions", self.tenant)
    }

    /// Opens the accounts, and waits until every node has them.
    async fn create_accounts(&self, admin_endpoint: &Endpoint) -> Result<()> {
        let put = |key| json!({"op": "put", "table": ACCOUNTS, "key": key, "fields": {"balance": OPENING_BALANCE}});
        let body = json!({"operations": opening_balances().into_keys().map(put).collect::<Value>()});
        self.client
            .send_ok(admin_endpoint, &api_request(Method::POST, self.transactions_path(), &self.token).json(&body))
            .await?;
        let deadline = Instant::now() + REPLICATION_TIMEOUT;
        for endpoint in &self.endpoints {
            while self.read_page(endpoint, "local").await.is_none_or(|page| page.balances != opening_balances()) {
                if Instant::now() >= deadline {
                    bail!("{} does not have the accounts after {REPLICATION_TIMEOUT:?}", endpoint.node);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn read_books(&self, endpoint: &Endpoint) -> Result<Books> {
        let read_records = async |table: &str| {
            probe::list_records(&self.client, endpoint, &self.token, &self.table_path(table), "").await
        };
        let balance = |(key, fields): (String, Value)| Some((key, fields["balance"].as_i64()?));
        let balances: Option<Balances> = read_records(ACCOUNTS).await?.into_iter().map(balance).collect();
        let receipts = read_records(RECEIPTS).await?.into_keys().collect();
        Ok(Books { balances: balances.context("an account has no balance")?, receipts })
    }
}

fn table_definitions(mode: BankMode) -> [Value; 2] {
    let mut balance = json!({"name": "balance", "kind": "int", "merge": "counter"});
    let mut receipts = json!({"name": RECEIPTS, "fields": [{"name": "serial", "kind": "int"}]});
    if mode == BankMode::Constrained {
        balance["minimum"] = json!(0);
        receipts["unique_indexes"] = json!([["serial"]]);
    }
    [json!({"name": ACCOUNTS, "fields": [balance]}), receipts]
}

fn account_key(number: u64) -> String {
    format!("a-{:02}", number % ACCOUNT_COUNT)
}

fn opening_balances() -> Balances {
    (0..ACCOUNT_COUNT).map(|number| (account_key(number), OPENING_BALANCE)).collect()
}
