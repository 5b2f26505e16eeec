//! The table `events`: events not yet in files, then files, read one after the other and filtered while reading.

use super::SearchProgress;
use crate::filter::RowFilter;
use crate::sql::conjunction;
use archive::Span;
use archive::archive::FileEntry;
use archive::audit::RECORD_MARKER;
use archive::read::{Batches, FileReader};
use archive::row::{AUDIT, DATASTORE, schema, time_type};
use archive::{AuditScope, Snapshot, Tenants};
use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, ScalarValue, ToDFSchema as _};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType, lit};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use datafusion::prelude::col;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The events of a snapshot, restricted to the span and to those that the caller may see. No query can lift this.
#[derive(Debug)]
pub(super) struct EventsTable {
    snapshot: Snapshot,
    restrictions: Vec<Expr>,
    progress: Arc<SearchProgress>,
}

impl EventsTable {
    pub(super) fn new(mut snapshot: Snapshot, span: Span, audit: &AuditScope, progress: Arc<SearchProgress>) -> Self {
        let mut restrictions =
            vec![col("time").gt_eq(timestamp_literal(span.from_ms)), col("time").lt(timestamp_literal(span.to_ms))];
        // Audit log entries need a permission of their own: their tenant is in `audit.full`, or it is in
        // `audit.without_records` and they name no record. Other events pass.
        if audit.full != Tenants::All {
            let without_records = in_tenants(&audit.without_records).and(names_no_record());
            restrictions.push(col("source").not_eq(lit(AUDIT)).or(in_tenants(&audit.full)).or(without_records));
        }
        // The newest files come first, so that a query with a limit gets recent events.
        snapshot.files.sort_by_key(|file| std::cmp::Reverse((file.partition.hour, file.name.epoch)));
        Self { snapshot, restrictions, progress }
    }
}

/// Matches events of these tenants.
fn in_tenants(tenants: &Tenants) -> Expr {
    match tenants {
        Tenants::All => lit(true),
        Tenants::Only(names) => {
            names.iter().fold(lit(false), |condition, name| condition.or(col("tenant").eq(lit(&**name))))
        }
    }
}

/// Matches audit entries that are not operations on records (`DATASTORE`) and name no record, as [`AuditScope`] does.
fn names_no_record() -> Expr {
    let names_record = col("resource").like(lit(format!("%{RECORD_MARKER}%")));
    col("class_uid").not_eq(lit(DATASTORE.cast_signed())).and(names_record.is_not_true())
}

fn timestamp_literal(time_ms: u64) -> Expr {
    let time_ms = i64::try_from(time_ms).unwrap_or(i64::MAX);
    lit(ScalarValue::TimestampMillisecond(Some(time_ms), Some("UTC".into())))
}

#[async_trait]
impl TableProvider for EventsTable {
    fn schema(&self) -> SchemaRef {
        schema()
    }
    fn table_type(&self) -> TableType {
        TableType::Base
    }
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Exact; filters.len()])
    }
    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        debug_assert_eq!(schema().field(0).data_type(), &time_type());
        // A filter must not even fail on an event that the caller may not see.
        let expr = conjunction(self.restrictions.iter().chain(filters).cloned());
        let expr = state.create_physical_expr(expr, &schema().to_dfschema()?)?;
        let columns = projection.cloned().unwrap_or_else(|| (0..schema().fields().len()).collect());
        let projected_schema = Arc::new(schema().project(&columns)?);
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(projected_schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        Ok(Arc::new(EventScanExec {
            snapshot: self.snapshot.clone(),
            columns,
            filter: Arc::new(RowFilter::new(expr)?),
            limit,
            progress: Arc::clone(&self.progress),
            properties,
        }))
    }
}

/// The plan node that reads the table.
#[derive(Debug)]
struct EventScanExec {
    snapshot: Snapshot,
    columns: Vec<usize>,
    filter: Arc<RowFilter>,
    limit: Option<usize>,
    progress: Arc<SearchProgress>,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for EventScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScanExec: {} files", self.snapshot.files.len())
    }
}

impl ExecutionPlan for EventScanExec {
    fn name(&self) -> &'static str {
        "ScanExec"
    }
    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }
    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }
    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }
    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let scan = EventScan {
            files: self.snapshot.files.iter().cloned().collect(),
            buffered_batches: self.snapshot.buffered.iter().cloned().collect(),
            columns: self.columns.clone(),
            filter: Arc::clone(&self.filter),
            rows_left: self.limit.unwrap_or(usize::MAX),
            progress: Arc::clone(&self.progress),
            current_file: None,
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), futures::stream::iter(scan))))
    }
}

/// A file that is being read: the row groups left that statistics do not rule out, and the batches of the current one.
struct OpenFile {
    reader: FileReader,
    row_groups: VecDeque<usize>,
    batches: Option<Batches>,
}

/// Iterates over the matching rows in batches.
struct EventScan {
    files: VecDeque<Arc<FileEntry>>,
    buffered_batches: VecDeque<RecordBatch>,
    columns: Vec<usize>,
    filter: Arc<RowFilter>,
    rows_left: usize,
    progress: Arc<SearchProgress>,
    /// The entry keeps the file from being removed while it is read.
    current_file: Option<(Arc<FileEntry>, OpenFile)>,
}

impl Iterator for EventScan {
    type Item = Result<RecordBatch>;
    fn next(&mut self) -> Option<Self::Item> {
        while self.rows_left > 0 {
            if let Err(error) = self.progress.check() {
                return Some(Err(DataFusionError::External(Box::new(error))));
            }
            let batch = match self.next_batch() {
                Ok(Some(batch)) => batch,
                Ok(None) => return None,
                Err(error) => return Some(Err(error)),
            };
            if batch.num_rows() > 0 {
                let batch = batch.slice(0, batch.num_rows().min(self.rows_left));
                self.rows_left -= batch.num_rows();
                return Some(Ok(batch));
            }
        }
        None
    }
}

impl EventScan {
    /// Returns the next batch, which may be empty, or `None` at the end. Events not yet in files come first. A file
    /// that cannot be read is recorded in `progress` and skipped; an error of the filter fails the query.
    fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        if let Some(batch) = self.buffered_batches.pop_front() {
            SearchProgress::increment(&self.progress.rows_read, batch.num_rows());
            return Ok(Some(self.filter.apply(&batch)?.project(&self.columns)?));
        }
        if self.current_file.is_none() {
            let Some(entry) = self.files.pop_front() else { return Ok(None) };
            SearchProgress::increment(&self.progress.files_done, 1);
            match FileReader::open(&entry).and_then(|reader| {
                let row_groups = reader.row_groups(Some(&*self.filter))?.into();
                Ok(OpenFile { reader, row_groups, batches: None })
            }) {
                Ok(file) => self.current_file = Some((entry, file)),
                Err(error) => self.progress.record_skipped(&error),
            }
        }
        let Some((_, file)) = &mut self.current_file else { return Ok(Some(self.empty_batch())) };
        match file.next_batch(&self.columns, &self.filter, &self.progress) {
            Ok(Some(batch)) => return Ok(Some(batch)),
            Ok(None) => self.current_file = None,
            Err(error) => {
                if let Some(filter_error) = self.filter.take_error() {
                    return Err(DataFusionError::Execution(filter_error));
                }
                self.progress.record_skipped(&error);
                self.current_file = None;
            }
        }
        Ok(Some(self.empty_batch()))
    }

    fn empty_batch(&self) -> RecordBatch {
        let empty = RecordBatch::new_empty(schema());
        empty.project(&self.columns).expect("the columns were checked when the plan was made")
    }
}

impl OpenFile {
    fn next_batch(
        &mut self,
        columns: &[usize],
        filter: &Arc<RowFilter>,
        progress: &SearchProgress,
    ) -> std::result::Result<Option<RecordBatch>, archive::ArchiveError> {
        loop {
            if let Some(batch) = self.batches.as_mut().and_then(Iterator::next) {
                return batch.map(|batch| Some(reorder_columns(batch, columns)));
            }
            let Some(row_group) = self.row_groups.pop_front() else { return Ok(None) };
            let row_count = usize::try_from(self.reader.row_count(row_group)).unwrap_or(usize::MAX);
            SearchProgress::increment(&progress.rows_read, row_count);
            self.batches = Some(self.reader.read(row_group, columns, Some(Arc::clone(filter) as _))?);
        }
    }
}

/// Puts columns into the requested order. Files return them in schema order.
fn reorder_columns(batch: RecordBatch, columns: &[usize]) -> RecordBatch {
    if columns.is_sorted() {
        return batch;
    }
    let rank = |column: &usize| columns.iter().filter(|other| *other < column).count();
    let order: Vec<usize> = columns.iter().map(rank).collect();
    batch.project(&order).expect("each column was read once")
}
