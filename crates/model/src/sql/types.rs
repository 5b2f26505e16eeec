//! PostgreSQL's types, identified by the OIDs that its protocol and catalog use.

/// The type of a parameter whose type is inferred from its context.
pub const UNSPECIFIED: u32 = 0;
pub const BOOL: u32 = 16;
pub const BYTEA: u32 = 17;
pub const NAME: u32 = 19;
pub const INT8: u32 = 20;
pub const INT2: u32 = 21;
pub const INT4: u32 = 23;
pub const TEXT: u32 = 25;
pub const OID: u32 = 26;
pub const JSON: u32 = 114;
pub const FLOAT4: u32 = 700;
pub const FLOAT8: u32 = 701;
pub const BPCHAR: u32 = 1042;
pub const VARCHAR: u32 = 1043;
pub const DATE: u32 = 1082;
pub const TIME: u32 = 1083;
pub const TIMESTAMP: u32 = 1114;
pub const TIMESTAMPTZ: u32 = 1184;
pub const INTERVAL: u32 = 1186;
pub const NUMERIC: u32 = 1700;
pub const UUID: u32 = 2950;
pub const JSONB: u32 = 3802;

pub struct PgType {
    pub oid: u32,
    pub array_oid: u32,
    pub name: &'static str,
    /// The name in the SQL standard, if it has one; otherwise the same as `name`.
    pub sql_name: &'static str,
    /// -1 if it varies.
    pub size_bytes: i16,
}

pub const ALL: [PgType; 21] = [
    PgType::new(BOOL, 1000, "bool", "boolean", 1),
    PgType::new(BYTEA, 1001, "bytea", "bytea", -1),
    PgType::new(NAME, 1003, "name", "name", 64),
    PgType::new(INT8, 1016, "int8", "bigint", 8),
    PgType::new(INT2, 1005, "int2", "smallint", 2),
    PgType::new(INT4, 1007, "int4", "integer", 4),
    PgType::new(TEXT, 1009, "text", "text", -1),
    PgType::new(OID, 1028, "oid", "oid", 4),
    PgType::new(JSON, 199, "json", "json", -1),
    PgType::new(FLOAT4, 1021, "float4", "real", 4),
    PgType::new(FLOAT8, 1022, "float8", "double precision", 8),
    PgType::new(BPCHAR, 1014, "bpchar", "character", -1),
    PgType::new(VARCHAR, 1015, "varchar", "character varying", -1),
    PgType::new(DATE, 1182, "date", "date", 4),
    PgType::new(TIME, 1183, "time", "time without time zone", 8),
    PgType::new(TIMESTAMP, 1115, "timestamp", "timestamp without time zone", 8),
    PgType::new(TIMESTAMPTZ, 1185, "timestamptz", "timestamp with time zone", 8),
    PgType::new(INTERVAL, 1187, "interval", "interval", 16),
    PgType::new(NUMERIC, 1231, "numeric", "numeric", -1),
    PgType::new(UUID, 2951, "uuid", "uuid", 16),
    PgType::new(JSONB, 3807, "jsonb", "jsonb", -1),
];

impl PgType {
    const fn new(oid: u32, array_oid: u32, name: &'static str, sql_name: &'static str, size_bytes: i16) -> Self {
        Self { oid, array_oid, name, sql_name, size_bytes }
    }
}

pub fn find(oid: u32) -> Option<&'static PgType> {
    ALL.iter().find(|pg_type| pg_type.oid == oid)
}

/// Returns the type of an array's elements, or `None` for any other type.
pub fn element_oid(array_oid: u32) -> Option<u32> {
    ALL.iter().find(|pg_type| pg_type.array_oid == array_oid).map(|pg_type| pg_type.oid)
}
