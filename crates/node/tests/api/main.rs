//! Tests of the Core API against nodes in memory. Read `fixture` first; `globex` adds a tenant with an access policy.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod alerts;
mod blocks;
mod categories;
mod change_control;
mod changes;
mod comparisons;
mod console;
mod continuity;
mod cors;
mod deadlines;
mod directory;
mod duties;
mod events;
mod facts;
mod feed;
mod fields;
mod filters;
mod fixture;
mod globex;
mod hostile;
mod incidents;
mod instructions;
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
mod registers;
mod registers_between;
mod release;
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
