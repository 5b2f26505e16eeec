//! The filter of a query, as readers of the archive's files apply it.

use archive::read::{Predicate, Statistics};
use archive::row::schema;
use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::error::ArrowError;
use datafusion::common::pruning::PruningStatistics;
use datafusion::common::{Column, DataFusionError, ScalarValue};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::utils::{collect_columns, reassign_expr_columns};
use datafusion::physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// Selects the matching rows of files. It is prepared once for all files.
#[derive(Debug)]
pub(crate) struct RowFilter {
    expr: Arc<dyn PhysicalExpr>,
    columns: Vec<usize>,
    /// `expr` rewritten for batches that have only `columns`.
    projected_expr: Arc<dyn PhysicalExpr>,
    pruning: Option<PruningPredicate>,
    error: Mutex<Option<String>>,
}

impl RowFilter {
    /// Creates the filter from an expression over the archive's columns.
    pub(crate) fn new(expr: Arc<dyn PhysicalExpr>) -> datafusion::error::Result<Self> {
        let mut columns: Vec<usize> = collect_columns(&expr).iter().map(|column| column.index()).collect();
        columns.sort_unstable();
        let projected_schema = Arc::new(schema().project(&columns)?);
        let projected_expr = reassign_expr_columns(Arc::clone(&expr), &projected_schema)?;
        // An expression that statistics cannot decide is evaluated row by row.
        let pruning = PruningPredicateBuilder::new().with_file_schema(schema()).try_build(Arc::clone(&expr)).ok();
        let pruning = pruning.filter(|pruning| !pruning.always_true());
        Ok(Self { expr, columns, projected_expr, pruning, error: Mutex::default() })
    }

    /// Takes the error that the filter itself caused, such as a division by zero. The file is not at fault then.
    pub(crate) fn take_error(&self) -> Option<String> {
        self.error.lock().take()
    }

    /// Returns the matching rows of a batch that has all columns.
    pub(crate) fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        filter_record_batch(batch, &evaluate(&self.expr, batch)?)
    }
}

impl Predicate for RowFilter {
    fn columns(&self) -> &[usize] {
        &self.columns
    }
    fn evaluate(&self, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        evaluate(&self.projected_expr, batch).inspect_err(|error| *self.error.lock() = Some(error.to_string()))
    }
    fn prune(&self, statistics: &Statistics<'_>) -> Result<Vec<bool>, ArrowError> {
        match &self.pruning {
            Some(pruning) => pruning.prune(&RowGroupStatistics(statistics)).map_err(to_arrow_error),
            None => Ok(vec![true; statistics.len()]),
        }
    }
}

fn evaluate(expr: &Arc<dyn PhysicalExpr>, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
    let column = expr.evaluate(batch).and_then(|value| value.into_array(batch.num_rows())).map_err(to_arrow_error)?;
    let column = column.as_any().downcast_ref::<BooleanArray>().cloned();
    column.ok_or_else(|| ArrowError::InvalidArgumentError("filter expression is not boolean".into()))
}

fn to_arrow_error(error: DataFusionError) -> ArrowError {
    ArrowError::ExternalError(Box::new(error))
}

/// Adapts the statistics of a file's row groups to DataFusion's pruning.
struct RowGroupStatistics<'a>(&'a Statistics<'a>);

impl PruningStatistics for RowGroupStatistics<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        self.0.minima(&column.name)
    }
    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.0.maxima(&column.name)
    }
    fn num_containers(&self) -> usize {
        self.0.len()
    }
    fn null_counts(&self, column: &Column) -> Option<ArrayRef> {
        self.0.null_counts(&column.name)
    }
    fn row_counts(&self) -> Option<ArrayRef> {
        Some(self.0.row_counts())
    }
    fn contained(&self, column: &Column, values: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        // Bloom filters cover texts only, and can only prove absence. Everything else is unknown (null).
        let texts: Option<Vec<&str>> = values.iter().map(|value| value.try_as_str().flatten()).collect();
        let may_contain = self.0.may_contain(&column.name, &texts?)?;
        Some(may_contain.into_iter().map(|may_contain| (may_contain == Some(false)).then_some(false)).collect())
    }
}
