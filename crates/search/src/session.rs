//! DataFusion's session: bounded memory, one thread and no spilling to disk.

use super::{ArchiveError, SearchLimits};
use crate::sql::refusal;
use datafusion::error::DataFusionError;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionStateBuilder, TaskContext};
use datafusion::prelude::{SessionConfig, SessionContext};
use std::sync::Arc;

pub(super) fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_target_partitions(1).with_information_schema(false);
    let options = config.options_mut();
    options.execution.enable_recursive_ctes = false;
    config
}

fn runtime_env(limits: SearchLimits) -> Result<Arc<RuntimeEnv>, ArchiveError> {
    RuntimeEnvBuilder::new()
        .with_memory_pool(Arc::new(GreedyMemoryPool::new(limits.memory_bytes)))
        .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled))
        .build_arc()
        .map_err(|error| map_error(error, limits))
}

/// Returns a builder for a session without tables, file formats or registered functions.
pub(super) fn builder(limits: SearchLimits) -> Result<SessionStateBuilder, ArchiveError> {
    Ok(SessionStateBuilder::new().with_config(config()).with_runtime_env(runtime_env(limits)?))
}

/// Creates the session of a search.
pub(super) fn context(limits: SearchLimits) -> Result<SessionContext, ArchiveError> {
    Ok(SessionContext::new_with_state(builder(limits)?.build()))
}

/// Creates the context of one plan, with its own memory pool.
pub(super) fn task_context(limits: SearchLimits) -> Result<TaskContext, ArchiveError> {
    Ok(TaskContext::default().with_session_config(config()).with_runtime(runtime_env(limits)?))
}

/// Converts an error of the engine into one for the caller.
pub(crate) fn map_error(error: DataFusionError, limits: SearchLimits) -> ArchiveError {
    match error.find_root() {
        DataFusionError::ResourcesExhausted(_) => ArchiveError::OutOfMemory(limits.memory_bytes),
        root @ DataFusionError::External(source) => match source.downcast_ref() {
            Some(ArchiveError::Cancelled) => ArchiveError::Cancelled,
            Some(ArchiveError::Timeout) => ArchiveError::Timeout,
            _ => ArchiveError::InvalidQuery(refusal::user_message(root)),
        },
        root => ArchiveError::InvalidQuery(refusal::user_message(root)),
    }
}
