//! The state of the demonstration, which its steps share.

use crate::auth::Session;
use crate::bank::BankReport;
use crate::check::audit::ExpectedEntry;
use crate::cluster::LocalCluster;
use crate::measure::{DataLoss, Recovery};
use crate::setup::ClusterApi;
use crate::verdict::{RecoveryObjective, RecoveryVerdict};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A step in the report.
#[derive(Serialize)]
pub(super) struct DemoStep {
    number: usize,
    title: &'static str,
    seconds: f64,
    pub(super) lines: Vec<String>,
    pub(super) measured: Map<String, Value>,
}

/// An injected outage, with the measured recovery and its target.
#[derive(Serialize)]
pub(super) struct Outage {
    #[serde(rename = "what")]
    pub(super) description: &'static str,
    #[serde(rename = "promise")]
    pub(super) objective: RecoveryObjective,
    pub(super) recovery: Recovery,
    /// The recovery after the restart of the killed nodes.
    pub(super) healing: Recovery,
    /// The service of the other regions during the outage.
    pub(super) elsewhere: Recovery,
    pub(super) loss: DataLoss,
    pub(super) rto: RecoveryVerdict,
    pub(super) rpo: RecoveryVerdict,
}

/// The state that all steps share.
pub(super) struct Demo {
    pub(super) cluster: LocalCluster,
    pub(super) api: ClusterApi,
    pub(super) bia: bia::Bia,
    pub(super) rate: u32,
    /// The Raft group with the tenant's data.
    pub(super) group: String,
    /// Sessions of agents, one for each region.
    pub(super) agents: Vec<Session>,
    /// The operations that must be in the audit log.
    pub(super) expected_audit: Vec<ExpectedEntry>,
    pub(super) outages: Vec<Outage>,
    /// The result of the transfers during the outages.
    pub(super) transfers: Option<BankReport>,
    pub(super) steps: Vec<DemoStep>,
    /// The number of measures in each state, with the sample company.
    pub(super) measures_summary: Option<String>,
    pub(super) start_ms: u64,
    pub(super) syslog: SocketAddr,
    pub(super) log: Option<PathBuf>,
    /// The expectations that were not met.
    pub(super) failures: Vec<String>,
}

pub(super) const TENANT: &str = "acme";
pub(super) const TABLE: &str = "orders";

impl Demo {
    pub(super) fn start_step(&mut self, title: &'static str) -> Instant {
        let number = self.steps.len() + 1;
        println!("\n{number}. {title}");
        self.steps.push(DemoStep { number, title, seconds: 0.0, lines: Vec::new(), measured: Map::new() });
        Instant::now()
    }

    pub(super) fn end_step(&mut self, started: Instant) {
        let seconds = started.elapsed().as_secs_f64();
        println!("   {seconds:.1} s");
        if let Some(step) = self.steps.last_mut() {
            step.seconds = seconds;
        }
    }

    pub(super) fn print(&mut self, line: impl Into<String>) {
        let line = line.into();
        println!("   {line}");
        if let Some(step) = self.steps.last_mut() {
            step.lines.push(line);
        }
    }

    pub(super) fn record_measurement(&mut self, name: &str, value: impl Serialize) {
        if let Some(step) = self.steps.last_mut() {
            step.measured.insert(name.to_owned(), json!(value));
        }
    }

    /// Reports an expectation that was not met. The demonstration continues, and fails at its end.
    pub(super) fn report_failure(&mut self, message: impl Into<String>) {
        let message = message.into();
        println!("   FAILED: {message}");
        self.failures.push(message);
    }

    pub(super) fn table_path(&self) -> String {
        format!("/v1/tenants/{TENANT}/tables/{TABLE}")
    }

    pub(super) fn expect_audit(
        &mut self,
        request_id: String,
        action_prefixes: &'static [&'static str],
        outcome: &'static str,
        resource_suffix: Option<String>,
    ) {
        self.expected_audit.push(ExpectedEntry { request_id, action_prefixes, outcome, resource_suffix });
    }
    pub(super) fn expect_login_audit(&mut self, request_id: String) {
        self.expect_audit(request_id, &["login"], "success", None);
    }
    pub(super) fn expect_change_audit(&mut self, request_id: String, key: &str) {
        self.expect_audit(request_id, &["record.put", "record.patch"], "success", Some(format!("/records/{key}")));
    }
    pub(super) fn expect_view_audit(&mut self, request_id: String, key: &str) {
        self.expect_audit(request_id, &["record.view"], "success", Some(format!("/records/{key}")));
    }
}

/// Formats a duration in milliseconds.
pub(super) fn format_ms(duration: Duration) -> String {
    format!("{:.0} ms", duration.as_secs_f64() * 1_000.0)
}
