//! The state of the demonstration, which its steps share.

use crate::access::Pass;
use crate::bank::Statement;
use crate::check::audit::Expected;
use crate::cluster::Lab;
use crate::measure::{DataLoss, Recovery};
use crate::tenancy::Site;
use crate::verdict::{Promise, RecoveryVerdict};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A step in the report.
#[derive(Serialize)]
pub(super) struct Step {
    number: usize,
    title: &'static str,
    seconds: f64,
    pub(super) lines: Vec<String>,
    pub(super) measured: Map<String, Value>,
}

/// An injected outage, with the measured recovery and its target.
#[derive(Serialize)]
pub(super) struct Outage {
    pub(super) what: &'static str,
    pub(super) promise: Promise,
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
pub(super) struct Tour {
    pub(super) lab: Lab,
    pub(super) site: Site,
    pub(super) bia: bia::Bia,
    pub(super) rate: u32,
    /// The Raft group with the tenant's data.
    pub(super) group: String,
    /// Sessions of agents, one for each region.
    pub(super) agents: Vec<Pass>,
    /// The operations that must be in the audit log.
    pub(super) kept: Vec<Expected>,
    pub(super) outages: Vec<Outage>,
    /// The result of the transfers during the outages.
    pub(super) transfers: Option<Statement>,
    pub(super) steps: Vec<Step>,
    /// The number of measures in each state, with the sample company.
    pub(super) count: Option<String>,
    pub(super) from_ms: u64,
    pub(super) syslog: SocketAddr,
    pub(super) log: Option<PathBuf>,
    /// The expectations that were not met.
    pub(super) shortfalls: Vec<String>,
}

pub(super) const TENANT: &str = "acme";
pub(super) const TABLE: &str = "orders";

impl Tour {
    pub(super) fn begin(&mut self, title: &'static str) -> Instant {
        let number = self.steps.len() + 1;
        println!("\n{number}. {title}");
        self.steps.push(Step { number, title, seconds: 0.0, lines: Vec::new(), measured: Map::new() });
        Instant::now()
    }

    pub(super) fn end(&mut self, began: Instant) {
        let seconds = began.elapsed().as_secs_f64();
        println!("   {seconds:.1} s");
        if let Some(step) = self.steps.last_mut() {
            step.seconds = seconds;
        }
    }

    pub(super) fn say(&mut self, line: impl Into<String>) {
        let line = line.into();
        println!("   {line}");
        if let Some(step) = self.steps.last_mut() {
            step.lines.push(line);
        }
    }

    pub(super) fn measured(&mut self, name: &str, value: impl Serialize) {
        if let Some(step) = self.steps.last_mut() {
            step.measured.insert(name.to_owned(), json!(value));
        }
    }

    /// Reports an expectation that was not met. The demonstration continues, and fails at its end.
    pub(super) fn fall_short(&mut self, what: impl Into<String>) {
        let what = what.into();
        println!("   FAILED: {what}");
        self.shortfalls.push(what);
    }

    pub(super) fn table(&self) -> String {
        format!("/v1/tenants/{TENANT}/tables/{TABLE}")
    }

    pub(super) fn keep(
        &mut self,
        request: String,
        actions: &'static [&'static str],
        outcome: &'static str,
        resource: Option<String>,
    ) {
        self.kept.push(Expected { request, actions, outcome, resource });
    }
    pub(super) fn keep_login(&mut self, request: String) {
        self.keep(request, &["login"], "success", None);
    }
    pub(super) fn keep_change(&mut self, request: String, key: &str) {
        self.keep(request, &["record.put", "record.patch"], "success", Some(format!("/records/{key}")));
    }
    pub(super) fn keep_view(&mut self, request: String, key: &str) {
        self.keep(request, &["record.view"], "success", Some(format!("/records/{key}")));
    }
}

/// Formats a duration in milliseconds.
pub(super) fn ms(duration: Duration) -> String {
    format!("{:.0} ms", duration.as_secs_f64() * 1_000.0)
}
