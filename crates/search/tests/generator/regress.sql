CREATE SCHEMA copies;

-- Runs a statement. The regression tests have many that must fail.
CREATE PROCEDURE attempt(statement text) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
EXCEPTION WHEN others THEN
END $$;

-- The types that fields can stand in for, and the conversion of a value. One that no field can have becomes NULL.
CREATE TABLE kinds (types regtype[], kind text, conversion text);
INSERT INTO kinds VALUES
  ('{int2,int4,int8}', 'int', '%1$I::int8'),
  ('{float4,float8}', 'float', 'CASE WHEN abs(%1$I) < ''inf'' THEN %1$I::text::float8 + 0 END'),
  ('{numeric}', 'decimal', 'CASE WHEN abs(%1$I) < 1e18 THEN trim_scale(round(%1$I, 8)) END'),
  ('{text,varchar,bpchar,name}', 'text', 'left(%1$I, 999) COLLATE "default"'),
  ('{bool}', 'bool', '%1$I'),
  ('{date}', 'date', 'CASE WHEN %1$I BETWEEN ''0001-01-01'' AND ''9999-01-01'' THEN %1$I END'),
  ('{timestamp,timestamptz}', 'time', 'CASE WHEN %1$I BETWEEN ''0001-01-01'' AND ''9999-01-01'' THEN %1$I::timestamptz(3) END');

-- Copies the first rows of the tables that a query names, with the types of fields, and returns them.
CREATE FUNCTION copy_tables(query text, rows_max int, direction text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  one record;
  result jsonb := '{}';
  copied jsonb;
BEGIN
  FOR one IN
    SELECT relname, attrelid::regclass AS source, jsonb_agg(ARRAY[attname::text, kind] ORDER BY attnum) AS columns,
      string_agg(format(conversion || ' AS %1$I', attname), ', ' ORDER BY attnum) AS list
    FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid AND attnum > 0 JOIN public.kinds ON atttypid = ANY (types)
    WHERE relname = ANY (regexp_split_to_array(lower(query), '\W+')::name[]) AND pg_table_is_visible(pg_class.oid)
    GROUP BY 1, 2
  LOOP
    EXECUTE format('CREATE TABLE copies.%I AS SELECT %s FROM (SELECT *, row_number() OVER () AS place FROM %s LIMIT %s) t
      ORDER BY place %s', one.relname, one.list, one.source, rows_max, direction);
    EXECUTE format('SELECT jsonb_agg(to_jsonb(ARRAY(SELECT CASE json_typeof(value) WHEN ''number'' THEN to_json(value::text)
      ELSE value END FROM json_each(to_json(copied_row))))) FROM copies.%I copied_row', one.relname) INTO copied;
    result := result || jsonb_build_object(one.relname, jsonb_build_object('columns', one.columns, 'rows', coalesce(copied, '[]')));
  END LOOP;
  RETURN result;
END $$;

-- Returns a query whose columns are texts where results have other forms than in PostgreSQL.
CREATE FUNCTION comparable(query text, width int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  names text := (SELECT string_agg('c' || n, ', ') FROM generate_series(1, width) n);
  source text := format(' FROM (%s) result (%s)', query, names);
  types regtype[];
  list text;
BEGIN
  EXECUTE 'SELECT ARRAY[' || regexp_replace(names, 'c\d+', 'pg_typeof(\&)', 'g') || ']' || source || ' LIMIT 1' INTO types;
  SELECT string_agg('c' || n || CASE WHEN type = ANY ('{interval,timestamp,jsonb,bytea}'::regtype[]) THEN '::text' ELSE '' END, ', ') INTO list
  FROM unnest(types) WITH ORDINALITY t (type, n);
  RETURN CASE list WHEN names THEN query ELSE 'SELECT ' || list || source END;
END $$;

-- Returns a query with its tables and its answer, or NULL if the answer depends on the order of the tables' rows.
CREATE FUNCTION compared(query text, rows_max int) RETURNS jsonb LANGUAGE plpgsql SET timezone = 'UTC' AS $$
DECLARE
  direction text;
  tables jsonb;
  given jsonb;
  other jsonb;
  asked text := query;
BEGIN
  FOREACH direction IN ARRAY '{DESC,ASC}'::text[] LOOP
    BEGIN
      tables := public.copy_tables(query, rows_max, direction);
      SET LOCAL search_path = copies, pg_temp;
      other := given;
      given := public.answer(asked, 'UTC');
      IF other IS NULL AND jsonb_array_length(given -> 'rows' -> 0) > 0 THEN
        asked := public.comparable(query, jsonb_array_length(given -> 'rows' -> 0));
        given := public.answer(asked, 'UTC');
      END IF;
      RAISE 'takes the copies back';
    EXCEPTION WHEN others THEN
    END;
  END LOOP;
  IF (SELECT array_agg(one ORDER BY one) FROM jsonb_array_elements(given -> 'rows') one)
    IS DISTINCT FROM (SELECT array_agg(one ORDER BY one) FROM jsonb_array_elements(other -> 'rows') one) THEN
    RETURN NULL;
  END IF;
  RETURN given || jsonb_build_object('sql', asked, 'tables', tables, 'is_ordered', given = other AND query ~* 'order by[^()]*$');
END $$;
