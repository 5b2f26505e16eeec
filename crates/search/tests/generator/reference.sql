-- The functions that PostgreSQL lacks, each in its simplest form.
CREATE FUNCTION ends_with(a text, b text) RETURNS bool RETURN right(a, length(b)) = b;
CREATE FUNCTION contains(a text, b text) RETURNS bool RETURN strpos(a, b) > 0;
CREATE FUNCTION fold(a text) RETURNS text RETURN replace(translate(lower(a), 'äé', 'ae'), 'ß', 'ss');
CREATE FUNCTION to_unixtime(a timestamptz) RETURNS bigint RETURN trunc(extract(epoch FROM a));
CREATE FUNCTION to_timestamp_millis(a bigint) RETURNS timestamptz RETURN to_timestamp(0) + a * INTERVAL '1 ms';
CREATE FUNCTION texts(a jsonb) RETURNS text[] STRICT RETURN ARRAY(SELECT jsonb_array_elements_text(a));
CREATE FUNCTION sum_distinct(a bigint[]) RETURNS numeric RETURN (SELECT sum(DISTINCT x) FROM unnest(a) x);
CREATE FUNCTION try_bigint(a text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  RETURN a::bigint;
EXCEPTION WHEN others THEN
  RETURN NULL;
END $$;

-- Returns the rows of a query as lists of texts, or its error.
CREATE FUNCTION answer(query text, zone text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  result jsonb;
BEGIN
  PERFORM set_config('timezone', zone, true);
  EXECUTE 'SELECT jsonb_agg(to_jsonb(ARRAY(SELECT value FROM json_each_text(to_json(answer))))) FROM ('
    || query || ') answer' INTO result;
  RETURN jsonb_build_object('rows', coalesce(result, '[]'));
EXCEPTION WHEN others THEN
  RETURN jsonb_build_object('error', SQLSTATE || ' ' || SQLERRM);
END $$;
