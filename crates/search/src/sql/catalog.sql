-- The catalog of PostgreSQL's port. catalog.rs reads this file, whose statements only resemble SQL: each has a kind,
-- one or more names, AS and a body. A TABLE is always empty. A FUNCTION has its arguments as a, b and c.
-- The account is the role 10, and the schema public has the number 2200. A table's only index is that of its key.

CREATE VIEW pg_namespace AS
SELECT oid, nspname, 10 AS nspowner, NULL::text[] AS nspacl
FROM (VALUES (11, 'pg_catalog'), (2200, 'public'), (13000, 'information_schema')) t (oid, nspname);

CREATE VIEW pg_class AS
SELECT rel + step AS oid, relname || suffix AS relname, 2200 AS relnamespace, 0 AS reltype, 0 AS reloftype,
  10 AS relowner, relam, 0 AS reltablespace, 0 AS relpages, -1::float8 AS reltuples, 0 AS reltoastrelid,
  step = 0 AS relhasindex, false AS relisshared, 'p' AS relpersistence, relkind,
  CASE step WHEN 0 THEN width ELSE 1 END AS relnatts, 0 AS relchecks, false AS relhasrules, false AS relhastriggers,
  false AS relhassubclass, false AS relrowsecurity, false AS relforcerowsecurity, true AS relispopulated,
  'd' AS relreplident, false AS relispartition, NULL::text[] AS relacl, NULL::text[] AS reloptions,
  NULL AS relpartbound
FROM (SELECT rel, relname, max(num) AS width FROM "all columns" GROUP BY 1, 2) t,
  (VALUES (0, '', 'r', 2), (1, '_pkey', 'i', 403)) k (step, suffix, relkind, relam);

CREATE VIEW pg_attribute AS
SELECT rel AS attrelid, name AS attname, typ AS atttypid, -1 AS attstattarget, size AS attlen, num AS attnum,
  0 AS attndims, -1 AS atttypmod, 'p' AS attstorage, '' AS attcompression, num = 1 AS attnotnull, false AS atthasdef,
  '' AS attidentity, '' AS attgenerated, false AS attisdropped, true AS attislocal, 0 AS attinhcount,
  0 AS attcollation, NULL::text[] AS attacl, NULL::text[] AS attoptions, NULL::text[] AS attfdwoptions
FROM "all columns";

CREATE VIEW pg_type AS
SELECT CASE WHEN is_array THEN array_oid ELSE oid END AS oid,
  CASE WHEN is_array THEN '_' || name ELSE name END AS typname, 11 AS typnamespace, 10 AS typowner,
  CASE WHEN is_array THEN -1 ELSE size END AS typlen, 'b' AS typtype,
  CASE WHEN is_array THEN 'A' ELSE 'U' END AS typcategory, true AS typisdefined, ',' AS typdelim, 0 AS typrelid,
  CASE WHEN is_array THEN oid ELSE 0 END AS typelem, CASE WHEN is_array THEN 0 ELSE array_oid END AS typarray,
  CASE WHEN is_array THEN 'array_in' ELSE name || 'in' END AS typinput,
  CASE WHEN is_array THEN 'array_recv' ELSE name || 'recv' END AS typreceive, false AS typnotnull, 0 AS typbasetype,
  -1 AS typtypmod, 0 AS typndims, 0 AS typcollation, NULL AS typdefault
FROM "all types", (VALUES (false), (true)) k (is_array);

CREATE VIEW pg_index AS
SELECT rel + 1 AS indexrelid, rel AS indrelid, 1 AS indnatts, 1 AS indnkeyatts, true AS indisunique,
  false AS indnullsnotdistinct, true AS indisprimary, false AS indisexclusion, true AS indimmediate,
  false AS indisclustered, true AS indisvalid, true AS indisready, true AS indislive, false AS indisreplident,
  ARRAY[1] AS indkey, ARRAY[0] AS indcollation, ARRAY[3126] AS indclass, ARRAY[0] AS indoption, NULL AS indexprs,
  NULL AS indpred
FROM "all columns" WHERE num = 1;

CREATE VIEW pg_constraint AS
SELECT rel + 2 AS oid, relname || '_pkey' AS conname, 2200 AS connamespace, 'p' AS contype, false AS condeferrable,
  false AS condeferred, true AS convalidated, rel AS conrelid, 0 AS contypid, rel + 1 AS conindid, 0 AS conparentid,
  0 AS confrelid, ' ' AS confupdtype, ' ' AS confdeltype, ' ' AS confmatchtype, true AS conislocal,
  ARRAY[1] AS conkey, NULL::int[] AS confkey, NULL AS conbin
FROM "all columns" WHERE num = 1;

CREATE VIEW pg_am AS SELECT * FROM (VALUES (2, 'heap', 't'), (403, 'btree', 'i')) t (oid, amname, amtype);

CREATE VIEW pg_database AS
SELECT 1 AS oid, current_database() AS datname, 10 AS datdba, 6 AS encoding, 'c' AS datlocprovider,
  false AS datistemplate, true AS datallowconn, -1 AS datconnlimit, 0 AS dattablespace, 'C.UTF-8' AS datcollate,
  'C.UTF-8' AS datctype, NULL AS daticulocale, NULL::text[] AS datacl;

CREATE VIEW pg_roles AS
SELECT 10 AS oid, current_user AS rolname, false AS rolsuper, true AS rolinherit, false AS rolcreaterole,
  false AS rolcreatedb, true AS rolcanlogin, false AS rolreplication, -1 AS rolconnlimit,
  NULL::timestamptz AS rolvaliduntil, false AS rolbypassrls;

CREATE VIEW pg_user AS SELECT current_user AS usename, 10 AS usesysid, false AS usecreatedb, false AS usesuper;
CREATE VIEW pg_settings AS SELECT name, setting FROM "all settings";
CREATE VIEW pg_get_keywords AS SELECT word FROM "all keywords";

CREATE VIEW pg_tables AS
SELECT 'public' AS schemaname, relname AS tablename, current_user AS tableowner, NULL AS tablespace,
  true AS hasindexes, false AS hasrules, false AS hastriggers, false AS rowsecurity
FROM "all columns" WHERE num = 1;

CREATE VIEW information_schema.schemata AS
SELECT current_database() AS catalog_name, nspname AS schema_name, current_user AS schema_owner FROM pg_namespace;

CREATE VIEW information_schema.tables AS
SELECT current_database() AS table_catalog, 'public' AS table_schema, relname AS table_name,
  'BASE TABLE' AS table_type, 'NO' AS is_insertable_into, 'NO' AS is_typed
FROM "all columns" WHERE num = 1;

CREATE VIEW information_schema.columns AS
SELECT current_database() AS table_catalog, 'public' AS table_schema, relname AS table_name, name AS column_name,
  num AS ordinal_position, NULL AS column_default, CASE num WHEN 1 THEN 'NO' ELSE 'YES' END AS is_nullable,
  sql_name AS data_type, NULL::int AS character_maximum_length, NULL::int AS character_octet_length,
  CASE typname WHEN 'int8' THEN 64 WHEN 'float8' THEN 53 END AS numeric_precision,
  CASE typname WHEN 'int8' THEN 2 WHEN 'float8' THEN 2 WHEN 'numeric' THEN 10 END AS numeric_precision_radix,
  CASE typname WHEN 'int8' THEN 0 END AS numeric_scale,
  CASE typname WHEN 'timestamptz' THEN 3 WHEN 'date' THEN 0 END AS datetime_precision, NULL AS collation_name,
  NULL AS domain_name, current_database() AS udt_catalog, 'pg_catalog' AS udt_schema, typname AS udt_name,
  'NO' AS is_identity, 'NEVER' AS is_generated, 'NO' AS is_updatable
FROM "all columns";

CREATE VIEW information_schema.table_constraints AS
SELECT current_database() AS constraint_catalog, 'public' AS constraint_schema,
  relname || '_pkey' AS constraint_name, current_database() AS table_catalog, 'public' AS table_schema,
  relname AS table_name, 'PRIMARY KEY' AS constraint_type, 'NO' AS is_deferrable, 'NO' AS initially_deferred
FROM "all columns" WHERE num = 1;

CREATE VIEW information_schema.key_column_usage information_schema.constraint_column_usage AS
SELECT current_database() AS constraint_catalog, 'public' AS constraint_schema,
  relname || '_pkey' AS constraint_name, current_database() AS table_catalog, 'public' AS table_schema,
  relname AS table_name, name AS column_name, 1 AS ordinal_position, NULL::int AS position_in_unique_constraint
FROM "all columns" WHERE num = 1;

CREATE TABLE information_schema.views AS table_catalog text, table_schema text, table_name text, view_definition text;
CREATE TABLE information_schema.referential_constraints AS constraint_catalog text, constraint_schema text,
  constraint_name text, unique_constraint_catalog text, unique_constraint_schema text, unique_constraint_name text,
  update_rule text, delete_rule text;
CREATE TABLE pg_attrdef AS oid int, adrelid int, adnum int, adbin text;
CREATE TABLE pg_auth_members AS roleid int, member int;
CREATE TABLE pg_collation AS oid int, collname text, collnamespace int;
CREATE TABLE pg_description AS objoid int, classoid int, objsubid int, description text;
CREATE TABLE pg_enum AS oid int, enumtypid int, enumsortorder float8, enumlabel text;
CREATE TABLE pg_extension AS oid int, extname text, extnamespace int, extversion text;
CREATE TABLE pg_foreign_table AS ftrelid int, ftserver int;
CREATE TABLE pg_inherits AS inhrelid int, inhparent int, inhseqno int, inhdetachpending bool;
CREATE TABLE pg_matviews AS schemaname text, matviewname text, matviewowner text, definition text;
CREATE TABLE pg_opclass AS oid int, opcname text, opcdefault bool;
CREATE TABLE pg_policy AS polname text, polrelid int, polcmd text, polpermissive bool, polroles int[], polqual text,
  polwithcheck text;
CREATE TABLE pg_proc AS oid int, proname text, pronamespace int, prokind text, prorettype int;
CREATE TABLE pg_publication AS oid int, pubname text, puballtables bool;
CREATE TABLE pg_publication_namespace AS pnpubid int, pnnspid int;
CREATE TABLE pg_publication_rel AS prpubid int, prrelid int, prqual text, prattrs int[];
CREATE TABLE pg_range AS rngtypid int, rngsubtype int, rngmultitypid int;
CREATE TABLE pg_sequence AS seqrelid int, seqstart bigint, seqincrement bigint, seqmax bigint, seqmin bigint,
  seqcache bigint, seqcycle bool;
CREATE TABLE pg_stat_user_tables AS relid int, schemaname text, relname text, n_live_tup bigint;
CREATE TABLE pg_statistic_ext AS oid int, stxrelid int, stxname text, stxnamespace int, stxstattarget int,
  stxkind text[];
CREATE TABLE pg_tablespace AS oid int, spcname text;
CREATE TABLE pg_views AS schemaname text, viewname text, viewowner text, definition text;

CREATE FUNCTION version AS 'PostgreSQL ' || current_setting('server_version');
CREATE FUNCTION current_user session_user user current_role pg_get_userbyid AS login::text;
CREATE FUNCTION current_database current_catalog AS tenant::text;
CREATE FUNCTION current_schema AS 'public'::text;
CREATE FUNCTION current_schemas AS CASE WHEN a THEN ARRAY['pg_catalog', 'public'] ELSE ARRAY['public'] END;
CREATE FUNCTION current_setting AS
  coalesce(settings ->> lower(a), CASE WHEN b IS NOT TRUE THEN pg_unknown(a) END);
CREATE FUNCTION pg_backend_pid AS (settings ->> 'holdfast.connection')::int;
CREATE FUNCTION pg_encoding_to_char AS 'UTF8'::text;
CREATE FUNCTION pg_is_in_recovery pg_relation_is_publishable AS false;
CREATE FUNCTION pg_table_is_visible pg_type_is_visible pg_function_is_visible pg_collation_is_visible AS true;
CREATE FUNCTION pg_table_size pg_relation_size pg_total_relation_size pg_database_size AS NULL::bigint;
CREATE FUNCTION pg_size_pretty AS a || ' bytes';
-- There are no comments, defaults, sequences, statistics, functions or locks.
CREATE FUNCTION col_description obj_description shobj_description pg_get_expr pg_get_serial_sequence pg_get_viewdef
  pg_get_statisticsobjdef_columns pg_get_function_result pg_get_function_arguments pg_advisory_unlock_all AS NULL::text;
-- Tools call it only for the rows of empty tables.
CREATE FUNCTION json_build_object AS pg_unknown('json_build_object');
CREATE FUNCTION format_type AS type_names ->> a::text;
CREATE FUNCTION pg_get_constraintdef AS 'PRIMARY KEY (' || (key_names ->> (a - 2)::text) || ')';
CREATE FUNCTION pg_get_indexdef AS
  CASE WHEN b > 0 THEN key_names ->> (a - 1)::text
  ELSE format('CREATE UNIQUE INDEX %I ON public.%I USING btree (', coalesce(table_names ->> (a - 1)::text, '') || '_pkey',
    coalesce(table_names ->> (a - 1)::text, '')) || (key_names ->> (a - 1)::text) || ')' END;
CREATE FUNCTION information_schema._pg_expandarray AS ('{"n": 1, "x": ' || a[1] || '}')::jsonb;
CREATE FUNCTION parse_ident AS string_to_array(replace(a, '"', ''), '.');
CREATE FUNCTION has_schema_privilege has_database_privilege AS coalesce(c, b) !~* 'create|temp';
CREATE FUNCTION has_table_privilege has_any_column_privilege AS
  coalesce(c, b) ~* 'select' AND to_regclass(CASE WHEN c IS NULL THEN a::text ELSE b::text END) IS NOT NULL;

-- A cast to regclass or regtype turns a name into its number, and a number into its name.
CREATE FUNCTION to_regclass AS
  CASE WHEN table_names ? a THEN a
  ELSE table_oids ->> regexp_replace(replace(a, '"', ''), '^(public|pg_catalog)\.', '') END::int;
CREATE FUNCTION to_regtype AS (type_oids ->> replace(lower(a), 'pg_catalog.', ''))::int;
CREATE FUNCTION regclass_of_text AS coalesce(to_regclass(a), pg_unknown(a)::int);
CREATE FUNCTION regtype_of_text AS coalesce(to_regtype(a), pg_unknown(a)::int);
CREATE FUNCTION regclass_of_number AS coalesce(quote_ident(table_names ->> a::text), a::text);
CREATE FUNCTION regtype_of_number AS coalesce(type_names ->> a::text, a::text);
CREATE FUNCTION regnamespace_of_number AS CASE a WHEN 11 THEN 'pg_catalog' WHEN 2200 THEN 'public' ELSE a::text END;
CREATE FUNCTION regproc_of_text AS replace(a, 'pg_catalog.', '');
CREATE FUNCTION oid_of_text oid_of_number AS a::bigint;
CREATE FUNCTION name_of_text bpchar_of_text AS a::text;
CREATE FUNCTION char_of_text AS left(a, 1);
