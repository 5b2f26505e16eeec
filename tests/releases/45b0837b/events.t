# Searches of events, in words and in SQL.
$ as sam
$ send <events.ndjson
  {"accepted":5,"repeated":0}
$ SPAN='--from 2026-12-30T00:00:00Z --to 2026-12-30T05:59:00Z'
$ words() { holdfast events search $SPAN --json host:shop-1 "$@" | jq -c '[.rows[].message] | sort'; }
$ query() { holdfast events search $SPAN --json --sql "$1" | tr -d '\n' | grep -oP '"rows": *\K\[.*\](?=, *"next)'; }
$ await logout words; words
  ["disk is slow","login refused","login timeout","logout","slow disk"]
$ words user:ann
  ["login refused","login timeout","slow disk"]
$ words status:failure
  ["login refused","login timeout","slow disk"]
$ words 203.0.113.7
  ["login refused","login timeout","slow disk"]
corrected: The search also found 203.0.113.70, which is another address.
  ["login refused","login timeout"]
$ words timeout
  ["login timeout"]
$ words '"slow disk"'
  ["slow disk"]

$ SHOP="FROM events WHERE host = 'shop-1'"
$ query "SELECT user_name, count(*) AS n $SHOP GROUP BY 1 ORDER BY 2 DESC, 1"
  [{"user_name":"ann","n":3},{"user_name":"bob","n":2}]
$ query "SELECT min(time) AS first, max(time) - min(time) AS span, count(DISTINCT src_address) AS addresses $SHOP"
  [{"first":"2026-12-30T05:05:00Z","span":"PT2700S","addresses":3}]
$ query "SELECT extract(minute FROM time) / 15 * 15 AS quarter, count(*) AS n $SHOP GROUP BY 1 ORDER BY 1"
  [{"quarter":0,"n":1},{"quarter":15,"n":2},{"quarter":30,"n":1},{"quarter":45,"n":1}]
$ query "SELECT date_bin(INTERVAL '30 minutes', time) AS half, count(*) AS n $SHOP GROUP BY 1 ORDER BY 1"
  [{"half":"2026-12-30T05:00:00Z","n":3},{"half":"2026-12-30T05:30:00Z","n":2}]
$ query "SELECT sum(CAST(field(fields, 'millis') AS BIGINT)) / 1000 AS secs, avg(severity_id) AS severity $SHOP"
  [{"secs":4,"severity":2.0}]
$ query "SELECT 100 * count(*) FILTER (WHERE status = 'Failure') / count(*) AS percent $SHOP"
  [{"percent":60}]
$ query "SELECT message $SHOP AND message ILIKE '%DISK%' AND time >= '2026-12-30T05:10:00Z'"
  [{"message":"slow disk"},{"message":"disk is slow"}]
$ query "SELECT message $SHOP AND time < TIMESTAMP '2026-12-30T05:10:00Z' AND user_name IN (SELECT user_name $SHOP AND status = 'Failure')"
  [{"message":"login refused"}]
$ holdfast events hunt $SPAN --rules sigma --json |
>   jq -c '.rows | sort_by(.rule.id)[] | del(.id, .events[].id, .rule.semantic_hash)'
  {"tenant":"platform","rule":{"id":"shop_addresses","title":"Failures from several addresses","tags":[]},"severity":"medium","group_key":{"user.name":"ann"},"entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.7"},{"kind":"address","name":"203.0.113.70"},{"kind":"host","name":"shop-1"}],"events":[{"time_ms":1798608000000,"class_uid":0,"activity_id":0,"text":"login timeout","entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.7"},{"kind":"host","name":"shop-1"}]},{"time_ms":1798608120000,"class_uid":0,"activity_id":0,"text":"slow disk","entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.70"},{"kind":"host","name":"shop-1"}]}],"first_ms":1798608000000,"last_ms":1798608120000,"late":false,"clamped":false,"events_left_out":0,"entities_left_out":0}
  {"tenant":"platform","rule":{"id":"shop_failures","title":"Many failures in the shop","tags":[]},"severity":"high","group_key":{"user.name":"ann"},"entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.7"},{"kind":"address","name":"203.0.113.70"},{"kind":"host","name":"shop-1"}],"events":[{"time_ms":1798607100000,"class_uid":0,"activity_id":0,"text":"login refused","entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.7"},{"kind":"host","name":"shop-1"}]},{"time_ms":1798608000000,"class_uid":0,"activity_id":0,"text":"login timeout","entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.7"},{"kind":"host","name":"shop-1"}]},{"time_ms":1798608120000,"class_uid":0,"activity_id":0,"text":"slow disk","entities":[{"kind":"user","name":"ann"},{"kind":"address","name":"203.0.113.70"},{"kind":"host","name":"shop-1"}]}],"first_ms":1798607100000,"last_ms":1798608120000,"late":false,"clamped":false,"events_left_out":0,"entities_left_out":0}
  {"tenant":"platform","rule":{"id":"shop_slow","title":"A slow step","tags":["attack.impact","attack.t1499"]},"severity":"medium","group_key":{},"entities":[{"kind":"user","name":"bob"},{"kind":"address","name":"10.1.2.3"},{"kind":"host","name":"shop-1"}],"events":[{"time_ms":1798609200000,"class_uid":0,"activity_id":0,"text":"disk is slow","entities":[{"kind":"user","name":"bob"},{"kind":"address","name":"10.1.2.3"},{"kind":"host","name":"shop-1"}]}],"first_ms":1798609200000,"last_ms":1798609200000,"late":false,"clamped":false,"events_left_out":0,"entities_left_out":0}
