//! Tests of the Core API against nodes in memory. Read `fixture` first; `globex` adds a tenant with an access policy.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod agreements;
mod alerts;
mod blocks;
mod categories;
mod change_control;
mod changes;
mod comparisons;
mod console;
mod continuity;
mod cors;
mod cross_checks;
mod deadlines;
mod directory;
mod events;
mod feed;
mod fields;
mod filters;
mod fixture;
mod globex;
mod governance;
mod hostile;
mod incidents;
mod leaders;
mod logs;
mod masks;
mod measures;
mod noninterference;
mod openapi;
mod pages;
mod probes;
mod problems;
mod queries;
mod readers;
mod recordings;
mod records;
mod register_enforcement;
mod registers;
mod reports;
mod restrictions;
mod rights;
mod s3_credentials;
mod safeguards;
mod second_person;
mod sites;
mod sources;
mod strict_mode;
mod subjects;
mod transfers;
mod usage;
mod value_release;
mod values;

use fixture::Client;
use proptest::prelude::{ProptestConfig, Strategy};
use proptest::test_runner::TestRunner;

/// Runs a test with `cases` generated values against one node, which would take too long to start for each.
fn for_each_value<S: Strategy>(cases: u32, values: S, test: impl AsyncFn(Client, S::Value)) {
    let runtime = fixture::runtime();
    let client = runtime.block_on(Client::start("alice"));
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let outcome = TestRunner::new(config).run(&values, |value| {
        runtime.block_on(test(client.clone(), value));
        Ok(())
    });
    outcome.unwrap();
}
