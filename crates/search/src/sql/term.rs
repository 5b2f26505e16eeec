//! PostgreSQL's types, and typed expressions ([`Term`]).

use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Case, Expr, ident, lit};
use model::sql::types;

/// The number of digits that a numeric has after the point. It is enough for the product of two decimal fields.
pub(crate) const NUMERIC_SCALE: u8 = 36;
/// The key in the metadata of a column of lists or maps.
pub(crate) const JSON_METADATA: &str = "json";
/// The key in the metadata of the column that identifies a table's rows.
pub(crate) const KEY_METADATA: &str = "key";

/// If a type has several OIDs, results use the first.
const TYPE_OIDS: [(SqlType, u32); 16] = [
    (SqlType::Bool, types::BOOL),
    (SqlType::Int, types::INT4),
    (SqlType::Int, types::INT2),
    (SqlType::BigInt, types::INT8),
    (SqlType::BigInt, types::OID),
    (SqlType::Numeric, types::NUMERIC),
    (SqlType::Float, types::FLOAT8),
    (SqlType::Float, types::FLOAT4),
    (SqlType::Date, types::DATE),
    (SqlType::Local, types::TIMESTAMP),
    (SqlType::Instant, types::TIMESTAMPTZ),
    (SqlType::Time, types::TIME),
    (SqlType::Interval, types::INTERVAL),
    (SqlType::Bytes, types::BYTEA),
    (SqlType::Json, types::JSONB),
    (SqlType::Json, types::JSON),
];

/// A type. Among numbers and among points in time, an earlier one converts to a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SqlType {
    /// `NULL` or a quoted constant, which takes the type that its context needs.
    Unknown,
    Bool,
    /// Stored in 64 bits, like `BigInt`. A sum of `BigInt` values is a numeric, but a sum of `Int` values is an
    /// integer, so dividing it truncates.
    Int,
    BigInt,
    Numeric,
    Float,
    Date,
    /// A local time (`timestamp`), in microseconds as if it were in UTC.
    Local,
    /// An absolute time (`timestamptz`), in microseconds.
    Instant,
    Time,
    Interval,
    Text,
    Bytes,
    Json,
    /// The texts of its elements as a list in JSON. Its style has their type.
    Array,
    /// Arrow lists of texts and of floats, which only pass values to and from the engine's operators.
    Texts,
    Floats,
}

impl SqlType {
    pub(crate) fn data_type(self) -> DataType {
        match self {
            Self::Unknown | Self::Text | Self::Json | Self::Array => DataType::Utf8,
            Self::Bool => DataType::Boolean,
            Self::Int | Self::BigInt | Self::Time => DataType::Int64,
            Self::Numeric => DataType::Decimal256(76, NUMERIC_SCALE as i8),
            Self::Float => DataType::Float64,
            Self::Date => DataType::Date32,
            Self::Local | Self::Instant => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::Interval => DataType::Decimal256(76, 0),
            Self::Bytes => DataType::Binary,
            Self::Texts => DataType::new_list(DataType::Utf8, true),
            Self::Floats => DataType::new_list(DataType::Float64, true),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Unknown | Self::Text => "text",
            Self::Bool => "boolean",
            Self::Int => "integer",
            Self::BigInt => "bigint",
            Self::Numeric => "numeric",
            Self::Float => "double precision",
            Self::Date => "date",
            Self::Local => "timestamp",
            Self::Instant => "timestamptz",
            Self::Time => "time",
            Self::Interval => "interval",
            Self::Bytes => "bytea",
            Self::Json => "jsonb",
            Self::Array | Self::Texts | Self::Floats => "array",
        }
    }

    /// Returns the OID of a type that is not an array.
    pub(super) fn oid(self) -> u32 {
        TYPE_OIDS.iter().find(|(kind, _)| *kind == self).map_or(types::TEXT, |(_, oid)| *oid)
    }

    /// Returns the type of a parameter. A text takes the type of its context, however the client declares it.
    pub(super) fn from_oid(oid: u32) -> Self {
        TYPE_OIDS.iter().find(|(_, candidate)| *candidate == oid).map_or(Self::Unknown, |(kind, _)| *kind)
    }

    pub(super) fn is_integer(self) -> bool {
        matches!(self, Self::Int | Self::BigInt)
    }

    pub(super) fn is_number(self) -> bool {
        (Self::Int..=Self::Float).contains(&self)
    }

    pub(super) fn is_point_in_time(self) -> bool {
        (Self::Date..=Self::Instant).contains(&self)
    }
}

/// The form of a value in a result, if its type has several. Clients rely on these forms. If the operands of an
/// expression have different forms, the last one in this list wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OutputForm {
    /// A text or a whole number that the caller has passed as a parameter.
    Parameter,
    /// A timestamp that is whole days after a date.
    Date,
    #[default]
    Plain,
    Decimal,
    Float,
    /// A float that comes from a decimal, and so may be money.
    Amount,
    /// An interval in milliseconds.
    Duration,
    /// The text of a list or map. Spaces and the order of members do not count in its comparisons.
    Json,
}

/// Facts about a value beyond its type, most of which decide how it is formatted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ValueStyle {
    pub(super) form: OutputForm,
    /// The digits of a numeric after the point, if all its values have the same number.
    pub(super) scale: Option<u8>,
    /// The zone of a local time, or the one in which the legacy dialect shows an instant. `None` for the query's zone.
    pub(super) zone: Option<Tz>,
    /// Whether PostgreSQL has a float in place of this numeric, as for `date_part`.
    pub(super) rounds_to_even: bool,
    /// Whether the value is a stored list or map.
    pub(super) is_stored_json: bool,
    /// Whether the legacy dialect casts this time or difference to nanoseconds, and not to milliseconds.
    pub(super) has_nanos: bool,
    /// Whether the legacy dialect writes this time without an offset, in a result about events.
    pub(super) omits_offset: bool,
    /// The type of the elements of an array or a list, unless they are texts.
    pub(super) element_kind: Option<SqlType>,
    /// The position of the parameter that this value is.
    pub(super) parameter_index: Option<usize>,
}

impl ValueStyle {
    /// Returns the style that a result inherits from the operands of its type.
    pub(super) fn from_operands(kind: SqlType, operands: &[Term]) -> Self {
        let styles =
            operands.iter().filter(|operand| operand.kind == kind && !operand.is_null()).map(|operand| operand.style);
        let merge = |a: Self, b: Self| Self {
            form: match (a.form.min(b.form), a.form.max(b.form)) {
                (OutputForm::Decimal, OutputForm::Float) => OutputForm::Amount,
                (_, last) => last,
            },
            scale: a.scale.zip(b.scale).map(|(a, b)| a.max(b)),
            zone: a.zone.or(b.zone),
            rounds_to_even: a.rounds_to_even || b.rounds_to_even,
            is_stored_json: false,
            has_nanos: a.has_nanos || b.has_nanos,
            omits_offset: a.omits_offset && b.omits_offset,
            element_kind: a.element_kind.max(b.element_kind),
            parameter_index: None,
        };
        styles.reduce(merge).unwrap_or_default()
    }
}

/// An expression with its type.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) expr: Expr,
    pub(super) kind: SqlType,
    pub(super) style: ValueStyle,
}

impl Term {
    pub(super) fn new(expr: Expr, kind: SqlType) -> Self {
        Self { expr, kind, style: ValueStyle::default() }
    }

    pub(super) fn null(kind: SqlType) -> Self {
        Self::new(lit(ScalarValue::try_new_null(&kind.data_type()).expect("every SQL type has a null value")), kind)
    }

    pub(super) fn untyped_literal(text: &str) -> Self {
        Self::new(lit(text), SqlType::Unknown)
    }

    pub(super) fn int(value: i64) -> Self {
        Self::new(lit(value), if i32::try_from(value).is_ok() { SqlType::Int } else { SqlType::BigInt })
    }

    pub(super) fn bool(expr: Expr) -> Self {
        Self::new(expr, SqlType::Bool)
    }

    /// Returns another expression of the same type and style.
    pub(super) fn with_expr(&self, expr: Expr) -> Self {
        Self { expr, kind: self.kind, style: self.style }
    }

    pub(super) fn with_column(&self, name: &str) -> Self {
        self.with_expr(ident(name))
    }

    pub(super) fn with_form(mut self, form: OutputForm) -> Self {
        self.style.form = form;
        self
    }

    pub(super) fn with_element_kind(mut self, kind: SqlType) -> Self {
        self.style.element_kind = Some(kind).filter(|kind| !matches!(kind, SqlType::Unknown | SqlType::Text));
        self
    }

    pub(super) fn element_kind(&self) -> SqlType {
        self.style.element_kind.unwrap_or(SqlType::Text)
    }

    /// Returns the type that PostgreSQL has for this value.
    pub(super) fn postgresql_kind(&self) -> SqlType {
        match self.kind {
            SqlType::Text if self.style.form == OutputForm::Json => SqlType::Json,
            SqlType::Numeric if self.style.rounds_to_even => SqlType::Float,
            SqlType::Unknown => SqlType::Text,
            kind => kind,
        }
    }

    pub(super) fn oid(&self) -> u32 {
        let array = types::find(self.element_kind().oid()).filter(|_| self.kind == SqlType::Array);
        array.map_or(self.postgresql_kind().oid(), |element| element.array_oid)
    }

    pub(super) fn is_null(&self) -> bool {
        self.expr.as_literal().is_some_and(ScalarValue::is_null)
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        self.expr.as_literal()?.try_as_str()?
    }

    pub(super) fn as_int(&self) -> Option<i64> {
        if let ScalarValue::Int64(value) = self.expr.as_literal()? { *value } else { None }
    }
}

/// Builds a `CASE`, which evaluates a branch only for the rows that take it.
pub(super) fn case(branches: impl IntoIterator<Item = (Expr, Expr)>, otherwise: Option<Expr>) -> Expr {
    let branches = branches.into_iter().map(|(when, then)| (Box::new(when), Box::new(then)));
    Expr::Case(Case::new(None, branches.collect(), otherwise.map(Box::new)))
}

pub(super) fn coalesce(first: Expr, second: Expr) -> Expr {
    case([(first.clone().is_not_null(), first)], Some(second))
}

/// Builds `IS NOT DISTINCT FROM` of plain equalities, which a join can hash together with others.
pub(super) fn null_safe_eq(left: Expr, right: Expr, data_type: &DataType) -> Expr {
    let default = lit(ScalarValue::new_default(data_type).expect("every SQL type has a default value"));
    let nulls = left.clone().is_null().eq(right.clone().is_null());
    nulls.and(coalesce(left, default.clone()).eq(coalesce(right, default)))
}
