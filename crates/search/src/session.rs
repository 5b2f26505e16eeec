//! The engine's session: bounded memory, one thread and no spilling to disk.
//!
//! Searches have only functions whose results are no larger than their arguments, because the engine does not account
//! for the memory of results.

use super::{ArchiveError, Limits, functions};
use datafusion::error::DataFusionError;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionStateBuilder, SessionStateDefaults, TaskContext};
use datafusion::prelude::{SessionConfig, SessionContext};
use std::sync::Arc;

/// The allowed scalar functions.
const SCALAR: [&str; 30] = [
    "btrim",
    "ltrim",
    "rtrim",
    "lower",
    "upper",
    "substr",
    "left",
    "right",
    "split_part",
    "strpos",
    "starts_with",
    "ends_with",
    "contains",
    "character_length",
    "octet_length",
    "reverse",
    "regexp_like",
    "regexp_count",
    "coalesce",
    "nullif",
    "nvl",
    "greatest",
    "least",
    "now",
    "date_part",
    "date_trunc",
    "date_bin",
    "to_timestamp",
    "to_timestamp_millis",
    "ascii",
];
/// The allowed aggregate functions.
const AGGREGATE: [&str; 10] =
    ["count", "sum", "min", "max", "avg", "median", "approx_distinct", "stddev", "bool_and", "bool_or"];

pub(super) fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_target_partitions(1).with_information_schema(false);
    let options = config.options_mut();
    options.execution.enable_recursive_ctes = false;
    config
}

fn runtime(limits: Limits) -> Result<Arc<RuntimeEnv>, ArchiveError> {
    RuntimeEnvBuilder::new()
        .with_memory_pool(Arc::new(GreedyMemoryPool::new(limits.memory_bytes)))
        .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled))
        .build_arc()
        .map_err(|error| map_error(error, limits))
}

/// Begins a session without any table, with the allowed functions and these further ones.
pub(super) fn builder(
    limits: Limits,
    more_scalar: &[&str],
    more_aggregate: &[&str],
) -> Result<SessionStateBuilder, ArchiveError> {
    let mut scalar = SessionStateDefaults::default_scalar_functions();
    scalar.retain(|function| SCALAR.iter().chain(more_scalar).any(|name| *name == function.name()));
    scalar.extend(functions::all());
    let mut aggregate = SessionStateDefaults::default_aggregate_functions();
    aggregate.retain(|function| AGGREGATE.iter().chain(more_aggregate).any(|name| *name == function.name()));
    Ok(SessionStateBuilder::new()
        .with_config(config())
        .with_runtime_env(runtime(limits)?)
        .with_expr_planners(SessionStateDefaults::default_expr_planners())
        .with_scalar_functions(scalar)
        .with_aggregate_functions(aggregate))
}

/// Creates the session of a search.
pub(super) fn context(limits: Limits) -> Result<SessionContext, ArchiveError> {
    Ok(SessionContext::new_with_state(builder(limits, &[], &[])?.build()))
}

/// Creates the context of one plan, with its own memory pool.
pub(super) fn task(limits: Limits) -> Result<TaskContext, ArchiveError> {
    Ok(TaskContext::default().with_session_config(config()).with_runtime(runtime(limits)?))
}

/// Converts an error of the engine into one for the caller.
pub(crate) fn map_error(error: DataFusionError, limits: Limits) -> ArchiveError {
    match error.find_root() {
        DataFusionError::ResourcesExhausted(_) => ArchiveError::Memory(limits.memory_bytes),
        root @ DataFusionError::External(why) => match why.downcast_ref() {
            Some(ArchiveError::Cancelled) => ArchiveError::Cancelled,
            Some(ArchiveError::Timeout) => ArchiveError::Timeout,
            _ => ArchiveError::Question(root.strip_backtrace()),
        },
        root => ArchiveError::Question(root.strip_backtrace()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_function_is_there() {
        let context = context(Limits::default()).unwrap();
        let state = context.state();
        let missing: Vec<_> = SCALAR.iter().filter(|name| !state.scalar_functions().contains_key(**name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        let missing: Vec<_> =
            AGGREGATE.iter().filter(|name| !state.aggregate_functions().contains_key(**name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        assert!(state.table_functions().is_empty() && state.window_functions().is_empty());
    }
}
