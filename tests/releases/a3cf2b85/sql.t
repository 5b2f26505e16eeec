# Reports on calls.
$ as tina
$ ask /v1/tenants/acme/tables -d '{"name":"tolls","fields":[
>   {"name":"queue","kind":"text"},{"name":"agent","kind":"text"},{"name":"secs","kind":"int"},{"name":"price","kind":"decimal"},
>   {"name":"score","kind":"float"},{"name":"ok","kind":"bool"},{"name":"at","kind":"time"},{"name":"ended","kind":"time"},
>   {"name":"day","kind":"date"},{"name":"number","kind":"text"},{"name":"tags","kind":"list"},
>   {"name":"info","kind":"map"},{"name":"blob","kind":"bytes"}]}' | jq -r .name
  tolls
$ as ann
$ holdfast records import acme/tolls tolls.ndjson --key key >&2

$ sql 'SELECT sum(secs) / 60 FROM tolls'
  [[8.166666666666666]]
$ sql 'SELECT sum(secs) / count(*) FROM tolls'
  [[81.66666666666667]]
$ sql "SELECT concat(sum(secs) / 3600, 'h ', sum(secs) % 3600 / 60, 'm') FROM tolls"
  [["0.13611111111111111111h 8.1666666666666667m"]]
$ sql 'SELECT extract(epoch FROM max(at) - min(at)) FROM tolls'
  [[281329.75]]
$ sql 'SELECT ceil(sum(secs) / 60) FROM tolls'
  [[9.0]]
$ sql 'SELECT secs ^ 2 FROM tolls ORDER BY key'
  [[900.0],[2025.0],[15625.0],[40000.0],[null],[8100.0]]
$ sql 'SELECT round(score) FROM tolls ORDER BY key'
  [[2.0],[2.0],[0.0],[-4.0],[null],[7.0]]
$ sql 'SELECT CAST(score AS BIGINT) FROM tolls ORDER BY key'
  [[2],[2],[0],[-4],[null],[7]]
$ sql 'SELECT CAST(price AS BIGINT) FROM tolls ORDER BY key'
  [[0],[1],[13],[0],[null],[2]]
$ sql 'SELECT queue::varchar(3) FROM tolls ORDER BY key'
  [["sal"],["sal"],["Sup"],["sup"],["sal"],["Änn"]]
$ sql 'SELECT CAST(score AS VARCHAR) FROM tolls ORDER BY key'
  [["1.5"],["2.5"],["0.25"],["-3.75"],[null],["7"]]
$ sql 'SELECT CAST(price AS VARCHAR) FROM tolls ORDER BY key'
  [["0.15"],["1.25"],["12.5"],["0.333"],[null],["2"]]
$ sql 'SELECT CAST(at AS VARCHAR) FROM tolls ORDER BY key'
  [["2026-12-17 08:20:10.25+00"],["2026-12-18 09:40:00+00"],["2026-12-18 10:05:59+00"],["2026-12-18 23:50:00+00"],["2026-12-19 13:00:00+00"],["2026-12-20 14:29:00+00"]]
$ sql 'SELECT CAST(at AS TIME) FROM tolls ORDER BY key'
  [["08:20:10.25"],["09:40:00"],["10:05:59"],["23:50:00"],["13:00:00"],["14:29:00"]]
$ sql 'SELECT CAST(blob AS VARCHAR) FROM tolls ORDER BY key'
  [["\\x6b31"],["\\x6b32"],["\\x6b33"],["\\x6b34"],["\\x6b35"],["\\x6b36"]]
$ sql 'SELECT concat(queue, ok) FROM tolls ORDER BY key'
  [["salest"],["salesf"],["Support-det"],["supportt"],["sales"],["Ännef"]]
$ sql "SELECT concat(queue, ' ', price) FROM tolls ORDER BY key"
  [["sales 0.15"],["sales 1.25"],["Support-de 12.5"],["support 0.333"],["sales "],["Änne 2"]]
$ sql "SELECT 'at ' || at FROM tolls ORDER BY key"
  [["at 2026-12-17 08:20:10.25+00"],["at 2026-12-18 09:40:00+00"],["at 2026-12-18 10:05:59+00"],["at 2026-12-18 23:50:00+00"],["at 2026-12-19 13:00:00+00"],["at 2026-12-20 14:29:00+00"]]
$ sql "SELECT regexp_replace(number, '^\+(\d\d).*', '\$1') FROM tolls ORDER BY key"
  [["$1"],["$1"],["$1"],["$1"],["112"],["$1"]]
$ sql "SELECT queue SIMILAR TO 's.*' FROM tolls ORDER BY key"
  [[false],[false],[false],[false],[false],[false]]
$ sql "SELECT queue SIMILAR TO 's%' FROM tolls ORDER BY key"
  [[true],[true],[false],[true],[true],[false]]
$ sql "SELECT (queue, agent) = ('sales', 'ann') FROM tolls ORDER BY key"
  [[true],[false],[false],[false],[null],[false]]
$ sql 'SELECT extract(hour FROM at) / 6 FROM tolls ORDER BY key'
  [[1.3333333333333333],[1.5],[1.6666666666666667],[3.8333333333333335],[2.1666666666666665],[2.3333333333333335]]
$ sql 'SELECT extract(minute FROM at) / 15 * 15 FROM tolls ORDER BY key'
  [[20.0],[40.0],[5.0],[50.0],[0.0],[29.0]]
$ sql 'SELECT (extract(month FROM at) - 1) / 3 + 1 FROM tolls ORDER BY key'
  [[4.666666666666667],[4.666666666666667],[4.666666666666667],[4.666666666666667],[4.666666666666667],[4.666666666666667]]
$ sql 'SELECT extract(second FROM at) FROM tolls ORDER BY key'
  [[10.25],[0.0],[59.0],[0.0],[0.0],[0.0]]
$ sql 'SELECT extract(second FROM ended - at) FROM tolls ORDER BY key'
  [[30.0],[45.0],[5.0],[20.0],[0.0],[30.0]]
$ sql 'SELECT CAST(ended - at AS VARCHAR) FROM tolls ORDER BY key'
  [["00:00:30"],["00:00:45"],["00:02:05"],["00:03:20"],["00:00:00"],["00:01:30"]]
$ sql "SELECT at >= TIMESTAMP '2026-12-18T11:00:00+02:00' FROM tolls ORDER BY key"
  [[false],[false],[false],[true],[true],[true]]
$ sql "SELECT at AT TIME ZONE 'Asia/Tokyo' >= '2026-12-18T10:00:00Z' FROM tolls ORDER BY key"
  [[false],[true],[true],[true],[true],[true]]
$ sql "SELECT at AT TIME ZONE 'Asia/Tokyo' < ended FROM tolls ORDER BY key"
  [[false],[false],[false],[false],[false],[false]]
$ sql 'SELECT 100 * secs / sum(secs) OVER () FROM tolls ORDER BY key'
  [[6.122448979591836],[9.183673469387756],[25.510204081632654],[40.816326530612244],[null],[18.367346938775512]]
$ sql 'SELECT extract(hour FROM at) / 6 AS shift, count(*) AS n FROM tolls GROUP BY 1 ORDER BY 1'
  [[1.3333333333333333,1],[1.5,1],[1.6666666666666667,1],[2.1666666666666665,1],[2.3333333333333335,1],[3.8333333333333335,1]]
$ sql 'SELECT DISTINCT info FROM tolls ORDER BY info'
  [["{\"lang\":\"de\"}"],["{\"lang\":\"en\"}"],["{\"lang\":\"fr\"}"],["{\"lang\":\"de\",\"n\":1}"],["{}"],[null]]
$ sql 'WITH t AS (SELECT queue, sum(secs) AS s FROM tolls GROUP BY 1) SELECT queue, s / 60 AS minutes FROM t ORDER BY 1'
  [["Support-de",2.0833333333333335],["sales",1.25],["support",3.3333333333333335],["Änne",1.5]]

$ sql 'SELECT key FROM tolls WHERE queue = $1 AND at >= $2 AND agent = ANY ($3)' '"parameters":["sales","2026-12-18",["bob"]]'
  [["k2"]]
$ sql "SELECT tag, count(*) FROM tolls, unnest(tags) AS tag WHERE info ->> 'lang' = 'de' GROUP BY tag ORDER BY tag"
  [["new",1],["vip",1],["x",1]]
$ sql 'SELECT queue, round(sum(secs) / 60.0, 1), sum(price * 1.19) FROM tolls GROUP BY ROLLUP (queue) ORDER BY 1'
  [["Support-de",2.1,14.875],["sales",1.3,1.666],["support",3.3,0.39627],["Änne",1.5,2.38],[null,8.2,19.31727]]
$ sql "SELECT date_trunc('day', at)::text, count(*) FROM tolls GROUP BY 1 ORDER BY 1" '"time_zone":"Europe/Zurich"'
  [["2026-12-17 00:00:00+01",1],["2026-12-18 00:00:00+01",2],["2026-12-19 00:00:00+01",2],["2026-12-20 00:00:00+01",1]]
$ sql "SELECT DISTINCT ON (agent) agent, to_char(at, '%Y-%m-%d %H:%M') FROM tolls ORDER BY agent, at DESC"
  [["ann","2026-12-18 10:05"],["bob","2026-12-20 14:29"],["cy","2026-12-18 23:50"],[null,"2026-12-19 13:00"]]
$ sql "SELECT round(date_part('second', ended - at) / 60) FROM tolls WHERE key = 'k1'"
  [[1]]
corrected: PostgreSQL, whose answers the manual promised, rounds half of a float to the even number.
  [[0]]
$ sql "SELECT tags[1], tags = '{}', tags <> '', upper(blob) FROM tolls ORDER BY key"
  [["\"new\"",false,true,"\\X6B31"],[null,false,true,"\\X6B32"],[null,false,true,"\\X6B33"],[null,false,true,"\\X6B34"],[null,null,null,"\\X6B35"],[null,false,true,"\\X6B36"]]
$ sql "SELECT key FROM tolls WITH (NOLOCK) WHERE secs > 100 ORDER BY 'none', key FOR UPDATE"
  [["k3"],["k4"]]
$ sql 'SELECT $1::timestamptz' '"parameters":[1797495610]'
  [[1797495610000]]
