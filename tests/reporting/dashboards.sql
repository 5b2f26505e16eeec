-- The functions, views and syntax with which Grafana and Metabase ask for tables and columns, and draw a series.
-- Each query ends with its rows, for an account that reads two fields of `kinds`.

-- Grafana
SELECT current_setting('server_version_num')::int / 100, (SELECT count(extversion) FROM pg_extension WHERE extname = 'x')
-- [[1500, 0]];
SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN ('pg_catalog', 'information_schema')
-- [["public"]];
SELECT quote_ident(table_name) AS "table" FROM information_schema.tables
ORDER BY CASE WHEN quote_ident(table_schema) IN (SELECT user FROM generate_series(1, 2) AS i) THEN 0 ELSE 1 END, 1
-- [["kinds"]];
SELECT quote_ident(column_name) AS "column", data_type FROM information_schema.columns
WHERE CASE WHEN array_length(parse_ident('kinds'), 1) = 2 THEN table_name = (parse_ident('kinds'))[2]
  ELSE quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(part[at]) = '"$user"' THEN user ELSE trim(part[at]) END
    FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
        array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS at,
      string_to_array(current_setting('search_path'), ',') part) END
ORDER BY 1
-- [["a_int", "bigint"], ["a_time", "timestamp with time zone"], ["key", "text"]];
SELECT floor(extract(epoch FROM a_time) / 3600) * 3600 AS "time", count(*) FROM kinds
WHERE a_time BETWEEN '2026-10-24T00:00:00Z' AND '2026-10-26T00:00:00.5Z' GROUP BY 1 ORDER BY 1
-- [["1792886400", 1]];

-- Metabase
show timezone
-- [["UTC"]];
SELECT typname FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace WHERE t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum)
-- [];
SELECT "c"."relname", CASE "c"."relkind" WHEN 'r' THEN 'TABLE' ELSE NULL END AS "type", "d"."description", NULLIF("s"."n_live_tup", 0)
FROM "pg_catalog"."pg_class" AS "c" INNER JOIN "pg_catalog"."pg_namespace" AS "n" ON "c"."relnamespace" = "n"."oid"
LEFT JOIN "pg_catalog"."pg_description" AS "d" ON "c"."oid" = "d"."objoid" AND "d"."classoid" = 'pg_class'::regclass
LEFT JOIN "pg_stat_user_tables" AS "s" ON "c"."relname" = "s"."relname"
WHERE "n"."nspname" !~ '^pg_' AND c.relkind in ('r', 'v') ORDER BY "type" ASC
-- [["kinds", "TABLE", null, null]];
with rights as (
  select NULL as role, name as table, pg_catalog.has_any_column_privilege(current_user, '"public"."' || name || '"', 'select') as select,
    pg_catalog.has_table_privilege(current_user, name, 'update') as update, false as delete
  from (select tablename as name from pg_catalog.pg_tables union select viewname from pg_catalog.pg_views
    union select matviewname from pg_catalog.pg_matviews) t
  where pg_catalog.has_schema_privilege(current_user, 'public', 'usage'))
select t.* from rights t
-- [[null, "kinds", true, false, false]];
SELECT c.column_name, FORMAT('%s', udt_name), ordinal_position - 1 AS "position", k.column_name IS NOT NULL AS "pk?",
  COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I', CAST(table_schema AS TEXT), CAST(table_name AS TEXT)) AS REGCLASS) AS OID), ordinal_position),
  (column_default IS NOT NULL AND LOWER(column_default) LIKE '%nextval(%') OR is_identity <> 'NO' OR is_generated = 'ALWAYS'
FROM information_schema.columns c LEFT JOIN (SELECT column_name FROM information_schema.table_constraints
  JOIN information_schema.key_column_usage USING (constraint_name) WHERE constraint_type = 'PRIMARY KEY') k ON k.column_name = c.column_name
UNION ALL SELECT attname, FORMAT('%s', typname), attnum - 1, FALSE, NULL, FALSE FROM pg_class c
JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid WHERE relkind = 'm' ORDER BY "position"
-- [["key", "text", 0, true, null, false], ["a_int", "int8", 1, false, null, false], ["a_time", "timestamptz", 2, false, null, false]];
SELECT own.attname FROM pg_constraint c JOIN pg_attribute own ON conrelid = own.attrelid JOIN pg_attribute other ON confrelid = other.attrelid
WHERE contype = 'f'::char AND own.attnum = ANY(c.conkey) AND other.attnum = ANY(c.confkey)
-- [];
SELECT TRUE AS "_" FROM "public"."kinds" WHERE 1 <> 1 LIMIT 0
-- [];
SELECT SUBSTRING("public"."kinds"."key", 1, 1234) FROM "public"."kinds" ORDER BY "public"."kinds"."key" ASC LIMIT 1
-- [["full"]];
SELECT CAST(extract(hour from "public"."kinds"."a_time") AS integer), CAST(DATE_TRUNC('week', "public"."kinds"."a_time" + INTERVAL '1 day') AS date), COUNT(*)
FROM "public"."kinds" WHERE "public"."kinds"."a_time" < CAST((NOW() + INTERVAL '100 year') AS date)
GROUP BY CAST(extract(hour from "public"."kinds"."a_time") AS integer), 2
-- [[0, "2026-10-26", 1]];
