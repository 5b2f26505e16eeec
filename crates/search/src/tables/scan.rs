//! A table whose rows the node sends on demand.

use super::{columns, conditions};
use crate::sql::KEY_METADATA;
use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use model::sql::port::CatalogTable;
use model::sql::{RowBatch, Scan, TableSchema};
use std::sync::Arc;
use std::{fmt, io};

/// The node that has started the query.
pub trait TableSource: fmt::Debug + Send + Sync {
    /// Returns all tables that the caller may read.
    fn catalog(&self) -> io::Result<Vec<CatalogTable>> {
        Ok(Vec::new())
    }
    /// Returns the schema of each table.
    fn schemas(&self, names: Vec<String>) -> io::Result<Vec<TableSchema>>;
    /// Returns the next rows with their cells.
    fn read_rows(&self, scan: &Scan) -> io::Result<(RowBatch, Vec<u8>)>;
}

#[derive(Debug)]
pub(super) struct RemoteTable {
    index: usize,
    schema: SchemaRef,
    estimated_rows: usize,
    node: Arc<dyn TableSource>,
}

impl RemoteTable {
    pub(super) fn new(index: usize, schema: &TableSchema, node: Arc<dyn TableSource>) -> Self {
        let fields = schema.columns.iter().map(|(name, kind)| columns::arrow_field(name, *kind));
        let mut fields: Vec<Field> = fields.collect();
        fields[0].metadata_mut().insert(KEY_METADATA.to_owned(), String::new());
        Self { index, schema: Arc::new(ArrowSchema::new(fields)), estimated_rows: schema.estimated_rows, node }
    }
}

#[async_trait]
impl TableProvider for RemoteTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
    fn table_type(&self) -> TableType {
        TableType::Base
    }
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }
    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.cloned().unwrap_or_else(|| (0..self.schema.fields().len()).collect());
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::new(self.schema.project(&columns)?)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        let conditions = filters.iter().flat_map(|filter| conditions::from_filter(filter, &self.schema)).collect();
        let rows_max = limit.unwrap_or(usize::MAX).clamp(1, Scan::BATCH_ROWS.0);
        let first_request = Scan { table: self.index, columns, conditions, after: None, rows_max };
        Ok(Arc::new(TableScanExec {
            first_request,
            estimated_rows: self.estimated_rows,
            node: Arc::clone(&self.node),
            properties,
        }))
    }
}

/// The plan node that reads the table.
#[derive(Debug)]
struct TableScanExec {
    first_request: Scan,
    estimated_rows: usize,
    node: Arc<dyn TableSource>,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for TableScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScanExec: table {}", self.first_request.table)
    }
}

impl ExecutionPlan for TableScanExec {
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
    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(Precision::Inexact(self.estimated_rows))))
    }
    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let node = Arc::clone(&self.node);
        let schema = self.schema();
        let mut next_request = Some(self.first_request.clone());
        let batches = std::iter::from_fn(move || {
            next_request.take().map(|scan| read_batch(&*node, &schema, scan, &mut next_request))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), futures::stream::iter(batches))))
    }
}

/// Reads a batch, and stores the request for the next one.
fn read_batch(
    node: &dyn TableSource,
    schema: &SchemaRef,
    scan: Scan,
    next_request: &mut Option<Scan>,
) -> Result<RecordBatch> {
    let (RowBatch { rows, next_cursor }, cells) = node.read_rows(&scan)?;
    *next_request = next_cursor.map(|after| scan.next(after));
    columns::decode_batch(schema, rows, &cells)
}
