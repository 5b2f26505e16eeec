//! Runs a recursive table step by step. The engine's own operator would bypass our rewrites.

use super::materialise;
use super::refusal::refuse;
use async_trait::async_trait;
use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::datasource::MemTable;
use datafusion::execution::SessionState;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::logical_expr::{Expr, LogicalPlan, TableType};
use datafusion::physical_plan::ExecutionPlan;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The prefix of the name under which such a table is scanned.
pub(super) const SCAN_LABEL: &str = "recursive table";
const STEPS_MAX: usize = 5_000;

#[derive(Debug)]
pub(super) struct RecursiveTable {
    /// `seed` and `step` both start with the table's columns. Any further columns are the keys by which duplicates are
    /// dropped.
    seed: LogicalPlan,
    step: LogicalPlan,
    schema: SchemaRef,
    /// The rows of the previous step, which `step` reads. The engine plans several scans at once, so each locks it.
    working_table: Mutex<Arc<MemTable>>,
}

impl RecursiveTable {
    pub(super) fn new(seed: LogicalPlan, step: LogicalPlan, working_table: Arc<MemTable>) -> Self {
        Self { seed, step, schema: working_table.schema(), working_table: Mutex::new(working_table) }
    }

    async fn run(&self, session: &SessionState) -> Result<Vec<RecordBatch>> {
        let working_table = self.working_table.lock().await;
        let memory = MemoryConsumer::new(SCAN_LABEL).register(&session.runtime_env().memory_pool);
        let mut result = Vec::new();
        let mut seen = HashSet::new();
        for plan in [&self.seed].into_iter().chain(std::iter::repeat_n(&self.step, STEPS_MAX)) {
            let batches = materialise::collect_batches(
                materialise::shared_subplans(plan.clone(), session).await?,
                session,
                &memory,
            )
            .await?;
            let new_batches =
                batches.iter().map(|batch| self.new_rows(batch, &mut seen)).collect::<Result<Vec<_>>>()?;
            if new_batches.iter().all(|batch| batch.num_rows() == 0) {
                return Ok(result);
            }
            result.extend_from_slice(&new_batches);
            *working_table.batches[0].write().await = new_batches;
        }
        refuse!("WITH RECURSIVE takes more than {STEPS_MAX} steps: end it with WHERE, or write generate_series")
    }

    fn new_rows(&self, batch: &RecordBatch, seen: &mut HashSet<Vec<u8>>) -> Result<RecordBatch> {
        let (columns, keys) = batch.columns().split_at(self.schema.fields().len());
        let rows = RecordBatch::try_new(Arc::clone(&self.schema), columns.to_vec())?;
        if keys.is_empty() {
            return Ok(rows);
        }
        let converter = RowConverter::new(keys.iter().map(|key| SortField::new(key.data_type().clone())).collect())?;
        let is_new: Vec<bool> =
            converter.convert_columns(keys)?.iter().map(|key| seen.insert(key.data().to_vec())).collect();
        Ok(filter_record_batch(&rows, &BooleanArray::from(is_new))?)
    }
}

#[async_trait]
impl TableProvider for RecursiveTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let state = session.as_any().downcast_ref().expect("the session is always a SessionState");
        MemTable::try_new(self.schema(), vec![self.run(state).await?])?.scan(session, projection, filters, limit).await
    }
}
