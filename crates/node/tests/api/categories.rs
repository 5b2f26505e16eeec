//! A field of a hidden category shows on no route, whatever happens to its table, and the other fields stay readable.
//!
//! Hidden fields are texts and the others numbers, so the test knows a field's category without following its names.

mod history;
mod leaks;

use crate::fixture;
use history::TableHistory;
use std::collections::BTreeSet;
use std::ops::Range;

const STEP_COUNT: usize = 12;

/// Runs the history of a seed, and returns the routes that showed the marker to an account that may see it.
async fn run_seed(seed: u64) -> Result<BTreeSet<&'static str>, String> {
    let mut history = Box::pin(TableHistory::start(seed)).await;
    let checks = async {
        for _ in 0..STEP_COUNT {
            Box::pin(history.step()).await;
            Box::pin(leaks::check_random_routes(&mut history)).await?;
        }
        history.heal().await;
        Box::pin(leaks::check_all_routes(&mut history)).await
    };
    checks.await.map_err(|error| format!("seed {seed}: {error}\n  {}", history.steps.join("\n  ")))
}

fn check_seeds(seeds: Range<u64>) {
    let mut covered_routes = BTreeSet::new();
    let mut failures = Vec::new();
    for seed in seeds {
        match fixture::runtime().block_on(run_seed(seed)) {
            Ok(routes) => covered_routes.extend(routes),
            Err(error) => failures.push(error),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // A route that refuses everybody would prove nothing.
    assert_eq!(covered_routes, leaks::routes().collect());
}

// Invariant (access): A category stays with its values through every change of tables and fields.
#[test]
fn hidden_data_category_never_leaks_across_random_schema_changes() {
    check_seeds(0..6);
}

mod slow {
    /// `HOLDFAST_CATEGORY_SEEDS=FIRST,COUNT` runs others.
    #[test]
    #[ignore = "slow"]
    fn hidden_category_never_leaks_in_500_random_schema_histories() {
        let seeds = std::env::var_os("HOLDFAST_CATEGORY_SEEDS").unwrap_or("0,500".into());
        let (first, count) = seeds.to_str().unwrap().split_once(',').unwrap();
        let [first, count] = [first, count].map(|number| number.parse::<u64>().unwrap());
        super::check_seeds(first..first + count);
    }
}
