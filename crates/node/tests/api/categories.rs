//! A field of a hidden category shows on no route, whatever happens to its table, and the other fields stay readable.
//!
//! Hidden fields are texts and the others numbers, so the test knows a field's category without following its names.

mod history;
mod sight;

use crate::fixture;
use history::History;
use std::collections::BTreeSet;
use std::ops::Range;

const STEPS: usize = 12;

/// Runs the history of a seed, and returns the routes that showed the marker to an account that may see it.
async fn play(seed: u64) -> Result<BTreeSet<&'static str>, String> {
    let mut history = Box::pin(History::begin(seed)).await;
    let checked = async {
        for _ in 0..STEPS {
            Box::pin(history.step()).await;
            Box::pin(sight::glance(&mut history)).await?;
        }
        history.heal().await;
        Box::pin(sight::search(&mut history)).await
    };
    checked.await.map_err(|why| format!("seed {seed}: {why}\n  {}", history.steps.join("\n  ")))
}

fn check(seeds: Range<u64>) {
    let mut shown = BTreeSet::new();
    let mut failures = Vec::new();
    for seed in seeds {
        match fixture::runtime().block_on(play(seed)) {
            Ok(routes) => shown.extend(routes),
            Err(why) => failures.push(why),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // A route that refuses everybody would prove nothing.
    assert_eq!(shown, sight::routes().collect());
}

// Invariant (access): A category stays with its values through every change of tables and fields.
#[test]
fn a_hidden_category_stays_hidden_in_random_histories() {
    check(0..6);
}

mod slow {
    /// `HOLDFAST_CATEGORY_SEEDS=FIRST,COUNT` runs others.
    #[test]
    #[ignore = "slow"]
    fn a_hidden_category_stays_hidden_in_500_histories() {
        let seeds = std::env::var_os("HOLDFAST_CATEGORY_SEEDS").unwrap_or("0,500".into());
        let (first, count) = seeds.to_str().unwrap().split_once(',').unwrap();
        let [first, count] = [first, count].map(|number| number.parse::<u64>().unwrap());
        super::check(first..first + count);
    }
}
