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
  [[8]]
$ sql 'SELECT sum(secs) / count(*) FROM tolls'
  [[81]]
$ sql 'SELECT count(queue, agent) FROM tolls'
  [[5]]
$ sql "SELECT concat(sum(secs) / 3600, 'h ', sum(secs) % 3600 / 60, 'm') FROM tolls"
  [["0h 8m"]]
$ sql "SELECT lpad(CAST(sum(secs) / 60 AS VARCHAR), 4, '0') FROM tolls"
  [["0008"]]
$ sql 'SELECT extract(epoch FROM max(at) - min(at)) FROM tolls'
  [[281329.0]]
$ sql 'SELECT ceil(sum(secs) / 60) FROM tolls'
  [[8.0]]
$ sql 'SELECT secs ^ 2 FROM tolls ORDER BY key'
  [[28],[47],[127],[202],[null],[88]]
corrected: The manual promised a dialect close to PostgreSQL's, in which ^ is a power.
  [[900.0],[2025.0],[15625.0],[40000.0],[null],[8100.0]]
$ sql 'SELECT round(score) FROM tolls ORDER BY key'
  [[2.0],[3.0],[0.0],[-4.0],[null],[7.0]]
$ sql 'SELECT ln(secs - secs) FROM tolls ORDER BY key'
  [[null],[null],[null],[null],[null],[null]]
$ sql 'SELECT score / 0 FROM tolls ORDER BY key'
  [[null],[null],[null],[null],[null],[null]]
$ sql 'SELECT score / (secs - secs) FROM tolls ORDER BY key'
  [[null],[null],[null],[null],[null],[null]]
$ sql 'SELECT CAST(score AS INT) FROM tolls ORDER BY key'
  [[1],[2],[0],[-3],[null],[7]]
$ sql 'SELECT CAST(score AS BIGINT) FROM tolls ORDER BY key'
  [[1],[2],[0],[-3],[null],[7]]
$ sql 'SELECT CAST(price AS BIGINT) FROM tolls ORDER BY key'
  [[0],[1],[12],[0],[null],[2]]
$ sql 'SELECT CAST(secs / 60.0 AS INT) FROM tolls ORDER BY key'
  [[0],[0],[2],[3],[null],[1]]
$ sql 'SELECT CAST(secs AS CHAR) FROM tolls ORDER BY key'
  [["30"],["45"],["125"],["200"],[null],["90"]]
$ sql 'SELECT queue::char(3) FROM tolls ORDER BY key'
  [["sales"],["sales"],["Support-de"],["support"],["sales"],["Änne"]]
corrected: The length was ignored.
  [["sal"],["sal"],["Sup"],["sup"],["sal"],["Änn"]]
$ sql 'SELECT queue::varchar(3) FROM tolls ORDER BY key'
  [["sales"],["sales"],["Support-de"],["support"],["sales"],["Änne"]]
corrected: The length was ignored.
  [["sal"],["sal"],["Sup"],["sup"],["sal"],["Änn"]]
$ sql 'SELECT CAST(score AS VARCHAR) FROM tolls ORDER BY key'
  [["1.5"],["2.5"],["0.25"],["-3.75"],[null],["7.0"]]
$ sql 'SELECT CAST(price AS VARCHAR) FROM tolls ORDER BY key'
  [["0.150000000000000000"],["1.250000000000000000"],["12.500000000000000000"],["0.333000000000000000"],[null],["2.000000000000000000"]]
$ sql 'SELECT CAST(secs AS INT UNSIGNED) FROM tolls ORDER BY key'
  [[30],[45],[125],[200],[null],[90]]
$ sql 'SELECT CAST(secs AS TINYINT UNSIGNED) FROM tolls ORDER BY key'
  [[30],[45],[125],[200],[null],[90]]
$ sql 'SELECT CAST(at AS VARCHAR) FROM tolls ORDER BY key'
  [["2026-12-17T08:20:10.250Z"],["2026-12-18T09:40:00Z"],["2026-12-18T10:05:59Z"],["2026-12-18T23:50:00Z"],["2026-12-19T13:00:00Z"],["2026-12-20T14:29:00Z"]]
$ sql 'SELECT left(at::text, 16) FROM tolls ORDER BY key'
  [["2026-12-17T08:20"],["2026-12-18T09:40"],["2026-12-18T10:05"],["2026-12-18T23:50"],["2026-12-19T13:00"],["2026-12-20T14:29"]]
$ sql 'SELECT CAST(at AS TIME) FROM tolls ORDER BY key'
  [["08:20:10.250"],["09:40:00"],["10:05:59"],["23:50:00"],["13:00:00"],["14:29:00"]]
$ sql 'SELECT CAST(blob AS VARCHAR) FROM tolls ORDER BY key'
  [["k1"],["k2"],["k3"],["k4"],["k5"],["k6"]]
$ sql 'SELECT concat(queue, ok) FROM tolls ORDER BY key'
  [["salestrue"],["salesfalse"],["Support-detrue"],["supporttrue"],["sales"],["Ännefalse"]]
$ sql "SELECT concat(queue, ' ', at) FROM tolls ORDER BY key"
  [["sales 2026-12-17T08:20:10.250Z"],["sales 2026-12-18T09:40:00Z"],["Support-de 2026-12-18T10:05:59Z"],["support 2026-12-18T23:50:00Z"],["sales 2026-12-19T13:00:00Z"],["Änne 2026-12-20T14:29:00Z"]]
$ sql "SELECT concat(queue, ' ', score) FROM tolls ORDER BY key"
  [["sales 1.5"],["sales 2.5"],["Support-de 0.25"],["support -3.75"],["sales "],["Änne 7.0"]]
$ sql "SELECT concat(queue, ' ', price) FROM tolls ORDER BY key"
  [["sales 0.150000000000000000"],["sales 1.250000000000000000"],["Support-de 12.500000000000000000"],["support 0.333000000000000000"],["sales "],["Änne 2.000000000000000000"]]
$ sql "SELECT 'at ' || at FROM tolls ORDER BY key"
  [["at 2026-12-17T08:20:10.250Z"],["at 2026-12-18T09:40:00Z"],["at 2026-12-18T10:05:59Z"],["at 2026-12-18T23:50:00Z"],["at 2026-12-19T13:00:00Z"],["at 2026-12-20T14:29:00Z"]]
$ sql 'SELECT tags || info FROM tolls ORDER BY key'
  [["[\"vip\",\"new\"]{\"lang\":\"de\"}"],["[]{\"lang\":\"en\"}"],["[\"vip\"]{}"],["[\"x\"]{\"lang\":\"de\",\"n\":1}"],[null],["[\"new\"]{\"lang\":\"fr\"}"]]
$ sql "SELECT regexp_replace(number, '^\+(\d\d).*', '\$1') FROM tolls ORDER BY key"
  [["41"],["41"],["49"],["15"],["112"],["41"]]
$ sql "SELECT regexp_replace(number, '^\+(\d\d).*', '\${1}x') FROM tolls ORDER BY key"
  [["41x"],["41x"],["49x"],["15x"],["112"],["41x"]]
$ sql "SELECT regexp_replace(info, '.*\"lang\":\"([a-z]+)\".*', '\$1') FROM tolls ORDER BY key"
  [["de"],["en"],["{}"],["de"],[null],["fr"]]
$ sql "SELECT queue SIMILAR TO 's.*' FROM tolls ORDER BY key"
  [[true],[true],[false],[true],[true],[false]]
corrected: The pattern was read as a regular expression.
  [[false],[false],[false],[false],[false],[false]]
$ sql "SELECT queue SIMILAR TO 's%' FROM tolls ORDER BY key"
  [[false],[false],[false],[false],[false],[false]]
corrected: The pattern was read as a regular expression.
  [[true],[true],[false],[true],[true],[false]]
$ sql "SELECT (queue, agent) = ('sales', 'ann') FROM tolls ORDER BY key"
  [[true],[false],[false],[false],[false],[false]]
corrected: A comparison with null is null.
  [[true],[false],[false],[false],[null],[false]]
$ sql "SELECT (queue, agent) IN (('sales', 'ann'), ('support', 'bob')) FROM tolls ORDER BY key"
  [[true],[false],[false],[false],[false],[false]]
corrected: A comparison with null is null.
  [[true],[false],[false],[false],[null],[false]]
$ sql 'SELECT extract(hour FROM at) / 6 FROM tolls ORDER BY key'
  [[1],[1],[1],[3],[2],[2]]
$ sql 'SELECT extract(minute FROM at) / 15 FROM tolls ORDER BY key'
  [[1],[2],[0],[3],[0],[1]]
$ sql 'SELECT extract(minute FROM at) / 15 * 15 FROM tolls ORDER BY key'
  [[15],[30],[0],[45],[0],[15]]
$ sql "SELECT date_part('minute', at) / 15 FROM tolls ORDER BY key"
  [[1],[2],[0],[3],[0],[1]]
$ sql 'SELECT (extract(month FROM at) - 1) / 3 + 1 FROM tolls ORDER BY key'
  [[4],[4],[4],[4],[4],[4]]
$ sql 'SELECT extract(second FROM at) FROM tolls ORDER BY key'
  [[10],[0],[59],[0],[0],[0]]
$ sql 'SELECT extract(millisecond FROM at) FROM tolls ORDER BY key'
  [[10250],[0],[59000],[0],[0],[0]]
$ sql 'SELECT extract(second FROM ended - at) FROM tolls ORDER BY key'
  [[30],[45],[125],[200],[0],[90]]
$ sql 'SELECT CAST(ended - at AS VARCHAR) FROM tolls ORDER BY key'
  [["0 days 0 hours 0 mins 30.000 secs"],["0 days 0 hours 0 mins 45.000 secs"],["0 days 0 hours 2 mins 5.000 secs"],["0 days 0 hours 3 mins 20.000 secs"],["0 days 0 hours 0 mins 0.000 secs"],["0 days 0 hours 1 mins 30.000 secs"]]
$ sql "SELECT at >= TIMESTAMP '2026-12-18T11:00:00+02:00' FROM tolls ORDER BY key"
  [[false],[true],[true],[true],[true],[true]]
$ sql "SELECT at >= CAST('2026-12-18T11:00:00+02:00' AS TIMESTAMP) FROM tolls ORDER BY key"
  [[false],[true],[true],[true],[true],[true]]
$ sql "SELECT at >= '2026-12-18T11:00:00+02:00'::timestamp FROM tolls ORDER BY key"
  [[false],[true],[true],[true],[true],[true]]
$ sql "SELECT at AT TIME ZONE '+02:00' FROM tolls ORDER BY key"
  [[1797495610250],[1797586800000],[1797588359000],[1797637800000],[1797685200000],[1797776940000]]
$ sql "SELECT at AT TIME ZONE 'CET' FROM tolls ORDER BY key"
  [[1797495610250],[1797586800000],[1797588359000],[1797637800000],[1797685200000],[1797776940000]]
$ sql "SELECT at AT TIME ZONE 'Asia/Tokyo' >= '2026-12-18T10:00:00Z' FROM tolls ORDER BY key"
  [[false],[false],[true],[true],[true],[true]]
$ sql "SELECT at AT TIME ZONE 'Asia/Tokyo' < ended FROM tolls ORDER BY key"
  [[true],[true],[true],[true],[false],[true]]
$ sql 'SELECT 100 * secs / sum(secs) OVER () FROM tolls ORDER BY key'
  [[6],[9],[25],[40],[null],[18]]
$ sql 'SELECT count(*) OVER (ORDER BY day RANGE 1 PRECEDING) FROM tolls ORDER BY key'
  [[1],[4],[4],[4],[5],[6]]
corrected: The number counted months.
  422 invalid
$ sql 'SELECT extract(hour FROM at) / 6 AS shift, count(*) AS n FROM tolls GROUP BY 1 ORDER BY 1'
  [[1,3],[2,2],[3,1]]
$ sql 'SELECT DISTINCT info FROM tolls ORDER BY info'
  [["{\"lang\":\"de\",\"n\":1}"],["{\"lang\":\"de\"}"],["{\"lang\":\"en\"}"],["{\"lang\":\"fr\"}"],["{}"],[null]]
$ sql 'WITH t AS (SELECT queue, sum(secs) AS s FROM tolls GROUP BY 1) SELECT queue, s / 60 AS minutes FROM t ORDER BY 1'
  [["Support-de",2],["sales",1],["support",3],["Änne",1]]

$ sql "SELECT round(secs / 60.0, 2) || ' min' FROM tolls ORDER BY key"
  [["0.5 min"],["0.75 min"],["2.08 min"],["3.33 min"],[null],["1.5 min"]]
$ sql 'SELECT 100.0 * secs / (secs - 30) FROM tolls ORDER BY key'
  [[null],[300.0],[131.57894736842104],[117.6470588235294],[null],[150.0]]
$ sql 'SELECT round(secs, -1) / 60 FROM tolls ORDER BY key'
  [[0],[0],[2],[3],[null],[1]]
$ sql 'SELECT price * 1.19 FROM tolls ORDER BY key'
  [[0.1785],[1.4874999999999998],[14.875],[0.39627],[null],[2.38]]
$ sql 'SELECT price * secs / 60 FROM tolls ORDER BY key'
  [["0.075"],["0.9375"],["26.0416666666666666666666"],["1.11"],[null],["3"]]
$ sql 'SELECT price::decimal(10, 2) / 7 FROM tolls ORDER BY key'
  [["0.021428"],["0.178571"],["1.785714"],["0.047142"],[null],["0.285714"]]
$ sql 'SELECT (score / 3)::decimal FROM tolls ORDER BY key'
  [["0.5"],["0.8333333333"],["0.0833333333"],["-1.25"],[null],["2.3333333333"]]
$ sql 'SELECT coalesce(price, 0.5) * 2 FROM tolls ORDER BY key'
  [["0.3"],["2.5"],["25"],["0.666"],["1"],["4"]]
$ sql "SELECT blob LIKE 'k%' FROM tolls ORDER BY key"
  [[true],[true],[true],[true],[true],[true]]
$ sql "SELECT tags <> '{}' FROM tolls ORDER BY key"
  [[true],[true],[true],[true],[null],[true]]
$ sql "SELECT upper(queue || 'ß') FROM tolls ORDER BY key"
  [["SALESSS"],["SALESSS"],["SUPPORT-DESS"],["SUPPORTSS"],["SALESSS"],["ÄNNESS"]]
$ sql "SELECT regexp_replace(queue, 's|sa', '<\0>') FROM tolls ORDER BY key"
  [["<s>ales"],["<s>ales"],["Support-de"],["<s>upport"],["<s>ales"],["Änne"]]
$ sql "SELECT regexp_count(queue, 's*') FROM tolls ORDER BY key"
  [[4],[4],[11],[7],[4],[5]]
$ sql "SELECT (at AT TIME ZONE 'Asia/Tokyo')::text FROM tolls ORDER BY key"
  [["2026-12-17T17:20:10.250+09:00"],["2026-12-18T18:40:00+09:00"],["2026-12-18T19:05:59+09:00"],["2026-12-19T08:50:00+09:00"],["2026-12-19T22:00:00+09:00"],["2026-12-20T23:29:00+09:00"]]
$ sql "SELECT (at AT TIME ZONE 'Asia/Tokyo')::timestamp::text FROM tolls ORDER BY key"
  [["2026-12-17T08:20:10.250Z"],["2026-12-18T09:40:00Z"],["2026-12-18T10:05:59Z"],["2026-12-18T23:50:00Z"],["2026-12-19T13:00:00Z"],["2026-12-20T14:29:00Z"]]
$ sql "SELECT extract(epoch FROM at AT TIME ZONE 'UTC')::bigint FROM tolls ORDER BY key"
  [[1797495610],[1797586800],[1797588359],[1797637800],[1797685200],[1797776940]]
$ sql "SELECT at::timestamp AT TIME ZONE 'Asia/Tokyo' FROM tolls ORDER BY key"
  [[1797495610250],[1797586800000],[1797588359000],[1797637800000],[1797685200000],[1797776940000]]
$ sql "SELECT day AT TIME ZONE 'Asia/Tokyo' FROM tolls ORDER BY key"
  [[1797433200000],[1797519600000],[1797519600000],[1797519600000],[1797606000000],[1797692400000]]
$ sql "SELECT (at - TIMESTAMP '2026-12-01')::bigint FROM tolls ORDER BY key"
  [[1412410250000000],[1503600000000000],[1505159000000000],[1554600000000000],[1602000000000000],[1693740000000000]]
$ sql "SELECT extract(hour FROM at - TIMESTAMP '2026-12-01') FROM tolls ORDER BY key"
  [[392],[417],[418],[431],[445],[470]]
$ sql "SELECT (day + INTERVAL '1 day')::text FROM tolls ORDER BY key"
  [["2026-12-18"],["2026-12-19"],["2026-12-19"],["2026-12-19"],["2026-12-20"],["2026-12-21"]]
$ sql "SELECT (at + INTERVAL '500 milliseconds')::timestamp(0) FROM tolls ORDER BY key"
  [[1797495610000],[1797586800000],[1797588359000],[1797637800000],[1797685200000],[1797776940000]]
$ sql "SELECT date_bin('1 day', at, '2026-06-01') FROM tolls ORDER BY key" '"time_zone":"Europe/Berlin"'
  [[1797462000000],[1797548400000],[1797548400000],[1797634800000],[1797634800000],[1797721200000]]
$ sql "SELECT at::timestamp - TIMESTAMP '2026-06-01' FROM tolls ORDER BY key" '"time_zone":"Europe/Berlin"'
  [[17230810250],[17322000000],[17323559000],[17373000000],[17420400000],[17512140000]]
$ sql "SELECT at + (at - TIMESTAMP '2026-06-01') FROM tolls ORDER BY key" '"time_zone":"Europe/Berlin"'
  [[1814726420500],[1814908800000],[1814911918000],[1815010800000],[1815105600000],[1815289080000]]
$ sql "SELECT date_trunc('day', at)::text FROM tolls ORDER BY key" '"time_zone":"Europe/Berlin"'
  [["2026-12-17T00:00:00+01:00"],["2026-12-18T00:00:00+01:00"],["2026-12-18T00:00:00+01:00"],["2026-12-19T00:00:00+01:00"],["2026-12-19T00:00:00+01:00"],["2026-12-20T00:00:00+01:00"]]
$ sql 'SELECT avg(secs)::text, avg(price), sum(price) / sum(secs) FROM tolls'
  [["98.0","3.2466","0.0331285714285714285714"]]
$ sql 'SELECT count(*) FROM tolls a JOIN tolls b WHERE a.key = b.key FOR UPDATE'
  [[6]]
