# Tables, records and filters through the API.
$ as tina; T=/v1/tenants/acme/tables/pages
$ ask /v1/tenants/acme/tables -d '{"name":"pages","fields":[{"name":"title","kind":"text"},{"name":"city","kind":"text"},
>   {"name":"price","kind":"decimal","minimum":0},{"name":"day","kind":"date"},{"name":"tags","kind":"list"},
>   {"name":"hits","kind":"int","merge":"counter"},{"name":"last","kind":"time","merge":"max"},
>   {"name":"score","kind":"float"},{"name":"public","kind":"bool"},{"name":"icon","kind":"bytes"}]}' | jq -c 'del(.id)'
  {"name":"pages","version":1,"fields":[{"name":"title","kind":"text","merge":"lww"},{"name":"city","kind":"text","merge":"lww"},{"name":"price","kind":"decimal","merge":"lww","minimum":"0"},{"name":"day","kind":"date","merge":"lww"},{"name":"tags","kind":"list","merge":"lww"},{"name":"hits","kind":"int","merge":"counter"},{"name":"last","kind":"time","merge":"max"},{"name":"score","kind":"float","merge":"lww"},{"name":"public","kind":"bool","merge":"lww"},{"name":"icon","kind":"bytes","merge":"lww"}],"indexes":[],"strong":false,"history_days":0,"combine_reads":false}
$ ask $T -X PATCH -d '{"history_days":30,"add_indexes":[["city","fold(title)"],["score"],["words(title)"],["each(tags)"]]}' |
>   jq -c '[.indexes[].fields]'
  [["city","fold(title)"],["score"],["words(title)"],["each(tags)"]]
$ as ann
$ ask $T/records/front -X PUT -d '{"fields":{"title":"Änne Müller","city":"Basel","hits":1,"last":1797555600000,"score":1.5,"public":true,"icon":"AAEC"}}'
  {"etag":"…","durable":"as_asked"}
$ ask $T/records/front -X PUT -d '{"fields":{"hits":1}}'
  428 precondition-required
$ ask $T/records/front -X PATCH -H 'if-match: *' -d '{"increment":{"hits":2},"set":{"last":5}}'
  {"etag":"…","durable":"as_asked"}
$ ask $T/records/front -X PATCH -H 'if-match: "1-1"' -d '{"set":{"city":"Bern"}}'
  412 precondition-failed
$ ask $T/records/front -X PATCH -H 'if-match: *' -d '{"set":{"hits":"many"}}'
  422 invalid
$ ask $T/records/front
  {"key":"front","etag":"…","updated_ms":"…","fields":{"city":"Basel","hits":3,"icon":"AAEC","last":1797555600000,"public":true,"score":1.5,"title":"Änne Müller"}}
$ ask /v1/tenants/acme/transactions -d '{"operations":[
>   {"op":"put","table":"pages","key":"shop/a","fields":{"title":"Anton","city":"Basel","score":-2,"hits":9007199254740993}},
>   {"op":"put","table":"pages","key":"shop/b","fields":{"title":"Zoë","city":"St. Gallen","score":7}},
>   {"op":"put","table":"pages","key":"shop/c","fields":{"title":"","city":null}},
>   {"op":"check","table":"pages","key":"none","if_none_match":"*"}]}'
  {"results":[{"etag":"…"},{"etag":"…"},{"etag":"…"},{"etag":null}],"durable":"as_asked"}
$ ask $T/records/shop%2Fa
  {"key":"shop/a","etag":"…","updated_ms":"…","fields":{"city":"Basel","hits":9007199254740993,"score":-2.0,"title":"Anton"}}
$ ask "$T/records?prefix=shop/"
  {"records":[{"key":"shop/a","etag":"…","updated_ms":"…","fields":{"city":"Basel","hits":9007199254740993,"score":-2.0,"title":"Anton"}},{"key":"shop/b","etag":"…","updated_ms":"…","fields":{"city":"St. Gallen","score":7.0,"title":"Zoë"}},{"key":"shop/c","etag":"…","updated_ms":"…","fields":{"city":null,"title":""}}],"next_page_token":null}
$ PAGE=$(ask "$T/records?limit=3" | jq -r .next_page_token); ask "$T/records?limit=3&page_token=$PAGE"
  {"records":[{"key":"shop/c","etag":"…","updated_ms":"…","fields":{"city":null,"title":""}}],"next_page_token":null}
$ for try in 1 2; do ask $T/records/front -X PATCH -H 'if-match: *' -H 'idempotency-key: once' -d '{"increment":{"hits":1}}'; done
  {"etag":"…","durable":"as_asked"}
  {"etag":"…","durable":"as_asked"}
$ ask $T/records/front | jq .fields.hits
  4
$ ask $T/records/front -X PATCH -H 'if-match: *' -H 'prefer: return=representation' \
>   -d '{"set":{"price":12.50,"day":"2026-12-18","tags":["vip",1],"last":"2026-12-18T03:00:00+01:00"}}'
  {"etag":"…","durable":"as_asked","record":{"key":"front","etag":"…","updated_ms":"…","fields":{"city":"Basel","day":"2026-12-18","hits":4,"icon":"AAEC","last":1797559200000,"price":"12.5","public":true,"score":1.5,"tags":["vip",1],"title":"Änne Müller"}}}
$ ask "$T/records/front?values=text"
  {"key":"front","etag":"…","updated_ms":"…","fields":{"city":"Basel","day":"2026-12-18","hits":"4","icon":"AAEC","last":"2026-12-18T02:00:00.000Z","price":"12.5","public":true,"score":1.5,"tags":["vip",1],"title":"Änne Müller"}}
$ ask $T/records/front -X PATCH -H 'if-match: *' -d '{"set":{"price":"-1"}}'
  422 invalid
$ ask $T/records/front/versions | jq -c '[.versions[] | del(.etag)] | .[-2:]'
  [{"began_ms":"…","record":{"key":"front","etag":"…","updated_ms":"…","fields":{"city":"Basel","hits":3,"icon":"AAEC","last":1797555600000,"public":true,"score":1.5,"title":"Änne Müller"}}},{"began_ms":"…","record":{"key":"front","etag":"…","updated_ms":"…","fields":{"city":"Basel","hits":1,"icon":"AAEC","last":1797555600000,"public":true,"score":1.5,"title":"Änne Müller"}}}]

$ keys() { ask $T/records -G --data-urlencode "filter=$1" ${2:+--data-urlencode "order=$2"} | sed '/^{/!s/.*/"&"/' | jq -c '[.records[].key]? // .'; }
$ await '^true' eval "ask $T | jq '[.indexes[].ready] | all'"
$ keys 'score >= -2 AND score < 7' score
  ["shop/a","front"]
$ keys 'city = null'
  ["shop/c"]
$ keys 'public = true'
  "422 invalid"
$ keys 'city = Basel AND fold(title) = "an*"' 'fold(title) desc'
  ["shop/a","front"]
$ keys 'city IN (Basel, "St. Gallen", null) AND NOT score > 1' key
  ["shop/a","shop/c"]
$ keys 'words(title):"ann mul" OR score = 7' key
  ["front","shop/b"]
$ keys 'tags:"vip"'
  ["front"]
$ keys 'tags:1'
  ["front"]
$ ask $T/count -G --data-urlencode 'filter=city = Basel'
  {"count":2}
$ ask "$T/lookup?fields=title" -d '{"keys":["shop/b","none"]}'
  {"records":[{"key":"shop/b","etag":"…","updated_ms":"…","fields":{"title":"Zoë"}}],"missing":["none"]}
$ ask $T/records/new -X PATCH -d '{"increment":{"hits":1},"create":true}'
  {"etag":"…","durable":"as_asked"}
$ ask $T/records/new -X PATCH -d '{"increment":{"hits":1},"if":"hits > 100"}'
  412 precondition-failed

$ SEEN=$(ask $T/records -D - -o /dev/null | tr -d '\r' | sed -n 's/^holdfast-session: //p')
$ ask $T/records/shop%2Fb -X DELETE -H 'if-match: *'
$ ask $T/records/shop%2Fb
  404 not-found
$ ask $T/changes -H "holdfast-session: $SEEN" | jq -c 'del(.changes[].id)'
  {"changes":[{"key":"shop/b","region":"eu","changed_ms":"…","changed":[],"record":null}],"more":false}
$ ask "$T/changes?images=true" -G --data-urlencode 'filter=score = 7' -H "holdfast-session: $SEEN" | jq -c 'del(.changes[].id)'
  {"changes":[{"key":"shop/b","region":"eu","changed_ms":"…","changed":[],"record":null,"matches":false,"old":{"key":"shop/b","etag":"…","updated_ms":"…","fields":{"city":"St. Gallen","score":7,"title":"Zoë"}},"new":null,"images_missing":false}],"more":false}
$ as ada; ask $T/records/front
  404 not-found

$ routes # may grow
  {"delete /v1/access/plans/{number}":[]}
  {"delete /v1/blocks/{address}":[]}
  {"delete /v1/events/jobs/{id}":[]}
  {"delete /v1/events/searches/{id}":[]}
  {"delete /v1/me/passkeys/{id}":[]}
  {"delete /v1/mutes/{id}":[]}
  {"delete /v1/registers/{kind}/{id}":[]}
  {"delete /v1/sessions/current":[]}
  {"delete /v1/tenants/{tenant}":[]}
  {"delete /v1/tenants/{tenant}/buckets/{bucket}":[]}
  {"delete /v1/tenants/{tenant}/buckets/{bucket}/recording":["bypass","name","version"]}
  {"delete /v1/tenants/{tenant}/tables/{table}":[]}
  {"delete /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match","Prefer","if"]}
  {"get /healthz":[]}
  {"get /readyz":[]}
  {"get /v1/access/concept":[]}
  {"get /v1/access/logs/{kind}":["until_ms"]}
  {"get /v1/access/people":[]}
  {"get /v1/access/proposals":[]}
  {"get /v1/access/proposals/{number}":[]}
  {"get /v1/access/requests":["of"]}
  {"get /v1/access/requests/{number}":[]}
  {"get /v1/alerts":["entity","from_ms","rule","severity","superseded","tenant","to_ms"]}
  {"get /v1/alerts/{id}":[]}
  {"get /v1/alerts/{id}/events/{event}":[]}
  {"get /v1/audit/entries":["action","actor","from_ms","key","limit","log","outcome","page_token","table","tenant","to_ms","views"]}
  {"get /v1/audit/logs":[]}
  {"get /v1/audit/logs/{log}/checkpoint":[]}
  {"get /v1/audit/logs/{log}/proofs/{index}":[]}
  {"get /v1/audit/logs/{log}/tile/{path}":[]}
  {"get /v1/audit/verification":["wait_ms"]}
  {"get /v1/backups":["chains","others"]}
  {"get /v1/bia":[]}
  {"get /v1/bia/diff":[]}
  {"get /v1/bia/drills":[]}
  {"get /v1/bia/firewalls":[]}
  {"get /v1/blocklist":["format"]}
  {"get /v1/blocks":[]}
  {"get /v1/cluster/convergence":[]}
  {"get /v1/cluster/metrics":["minutes"]}
  {"get /v1/cluster/status":[]}
  {"get /v1/cluster/usage":[]}
  {"get /v1/controls":["tenant"]}
  {"get /v1/controls/exports/{format}":["from_ms","tenant","until_ms"]}
  {"get /v1/controls/{id}":["tenant"]}
  {"get /v1/deliveries":["from_ms","limit","page_token","recipient","tenant","to_ms"]}
  {"get /v1/detection":[]}
  {"get /v1/detection/exceptions":["limit","page_token"]}
  {"get /v1/detection/rules":["limit","page_token"]}
  {"get /v1/detection/rules/{id}":[]}
  {"get /v1/detection/sources":[]}
  {"get /v1/endpoints":[]}
  {"get /v1/erasures":[]}
  {"get /v1/escalation/on-call":["at_ms"]}
  {"get /v1/escalation/policy":["If-None-Match"]}
  {"get /v1/escalations":[]}
  {"get /v1/events/archive":[]}
  {"get /v1/events/jobs":[]}
  {"get /v1/events/jobs/{id}":["after","limit"]}
  {"get /v1/events/searches":[]}
  {"get /v1/incidents":["If-None-Match","alike","assignee","entity","limit","page_token","priority","severity","sort","status","tenant","text"]}
  {"get /v1/incidents/revision":[]}
  {"get /v1/incidents/{id}":["If-None-Match"]}
  {"get /v1/incidents/{id}/timeline":["If-None-Match"]}
  {"get /v1/keys/rotations":[]}
  {"get /v1/listen/{ticket}":["Range"]}
  {"get /v1/me":[]}
  {"get /v1/me/passkeys":[]}
  {"get /v1/mutes":[]}
  {"get /v1/nodes":[]}
  {"get /v1/notices/refused":["limit","page_token","sink"]}
  {"get /v1/openapi.json":[]}
  {"get /v1/pipeline":[]}
  {"get /v1/pipeline/dead-letters":["code","component","limit","page_token"]}
  {"get /v1/programs":[]}
  {"get /v1/registers":[]}
  {"get /v1/registers/due":["limit","page_token"]}
  {"get /v1/registers/{kind}":["closed","limit","page_token","tenant"]}
  {"get /v1/registers/{kind}/{id}":["tenant"]}
  {"get /v1/releases":[]}
  {"get /v1/retention":[]}
  {"get /v1/sessions/oidc/providers":[]}
  {"get /v1/settings":[]}
  {"get /v1/settings/node-files":["from"]}
  {"get /v1/settings/versions/{number}":[]}
  {"get /v1/sites":[]}
  {"get /v1/sites/{site}":[]}
  {"get /v1/sites/{site}/visits":["from_ms","until_ms"]}
  {"get /v1/status":[]}
  {"get /v1/subject-requests":[]}
  {"get /v1/subject-requests/{id}/readers":["page_token"]}
  {"get /v1/tenants":[]}
  {"get /v1/tenants/{tenant}":[]}
  {"get /v1/tenants/{tenant}/buckets":[]}
  {"get /v1/tenants/{tenant}/buckets/{bucket}":[]}
  {"get /v1/tenants/{tenant}/buckets/{bucket}/recording":["name","version"]}
  {"get /v1/tenants/{tenant}/buckets/{bucket}/recording/content":["length","name","offset","version"]}
  {"get /v1/tenants/{tenant}/buckets/{bucket}/recording/listens":["name","version"]}
  {"get /v1/tenants/{tenant}/buckets/{bucket}/recordings":["delimiter","limit","page_token","prefix","versions"]}
  {"get /v1/tenants/{tenant}/conflicts":["limit","page_token","values"]}
  {"get /v1/tenants/{tenant}/durability":["Holdfast-Session"]}
  {"get /v1/tenants/{tenant}/missing":[]}
  {"get /v1/tenants/{tenant}/strict":[]}
  {"get /v1/tenants/{tenant}/tables":[]}
  {"get /v1/tenants/{tenant}/tables/{table}":[]}
  {"get /v1/tenants/{tenant}/tables/{table}/changes":["Holdfast-Recipient","Holdfast-Session","Last-Event-ID","fields","filter","images","limit","live","restrictions","values","wait"]}
  {"get /v1/tenants/{tenant}/tables/{table}/count":["Holdfast-Recipient","Holdfast-Session","filter"]}
  {"get /v1/tenants/{tenant}/tables/{table}/duplicates":["fields","limit","page_token"]}
  {"get /v1/tenants/{tenant}/tables/{table}/export":["Holdfast-Recipient","Holdfast-Session","fields","filter","limit","page_token","values"]}
  {"get /v1/tenants/{tenant}/tables/{table}/records":["Holdfast-Recipient","Holdfast-Session","fields","filter","from","level","limit","order","page_token","prefix","to","values"]}
  {"get /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Recipient","Holdfast-Session","If-None-Match","at","fields","level","values"]}
  {"get /v1/tenants/{tenant}/tables/{table}/records/{key}/versions":["Holdfast-Recipient","Holdfast-Session","limit","page_token","values"]}
  {"get /v1/tickets":["incident","limit","page_token","queue","state"]}
  {"get /v1/tickets/{id}":["If-None-Match"]}
  {"get /v1/topology":[]}
  {"get /v1/topology/losses":[]}
  {"get /v1/trust":[]}
  {"get /v1/users":[]}
  {"patch /v1/access/people/{login}":[]}
  {"patch /v1/programs/{program}":[]}
  {"patch /v1/retention":[]}
  {"patch /v1/settings":[]}
  {"patch /v1/tenants/{tenant}":[]}
  {"patch /v1/tenants/{tenant}/buckets/{bucket}":[]}
  {"patch /v1/tenants/{tenant}/strict":[]}
  {"patch /v1/tenants/{tenant}/tables/{table}":["check","dry_run"]}
  {"patch /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match","Prefer"]}
  {"patch /v1/tickets/{id}":["If-Match"]}
  {"patch /v1/users/{login}":[]}
  {"post /v1/access/logs/{kind}":[]}
  {"post /v1/access/plans":[]}
  {"post /v1/access/proposals/{number}":[]}
  {"post /v1/access/requests":[]}
  {"post /v1/access/requests/{number}":[]}
  {"post /v1/backups":["full"]}
  {"post /v1/bia/drills":[]}
  {"post /v1/bia/drills/access":[]}
  {"post /v1/blocks":[]}
  {"post /v1/cluster/convergence":[]}
  {"post /v1/controls/probes":[]}
  {"post /v1/controls/setup":[]}
  {"post /v1/detection/rules/{id}/charge":[]}
  {"post /v1/events":["Idempotency-Key","source"]}
  {"post /v1/events/hunt":[]}
  {"post /v1/events/search":[]}
  {"post /v1/events/searches":[]}
  {"post /v1/incidents/{id}/acknowledge":["If-Match"]}
  {"post /v1/incidents/{id}/assign":["If-Match"]}
  {"post /v1/incidents/{id}/clocks":["If-Match"]}
  {"post /v1/incidents/{id}/clocks/met":["If-Match"]}
  {"post /v1/incidents/{id}/clocks/stopped":["If-Match"]}
  {"post /v1/incidents/{id}/close":["If-Match"]}
  {"post /v1/incidents/{id}/comments":["If-Match"]}
  {"post /v1/incidents/{id}/merge":["If-Match"]}
  {"post /v1/incidents/{id}/post-mortem":["If-Match"]}
  {"post /v1/incidents/{id}/priority":["If-Match"]}
  {"post /v1/incidents/{id}/severity":["If-Match"]}
  {"post /v1/incidents/{id}/split":["If-Match"]}
  {"post /v1/incidents/{id}/status":["If-Match"]}
  {"post /v1/incidents/{id}/suppress":["If-Match"]}
  {"post /v1/incidents/{id}/unassign":["If-Match"]}
  {"post /v1/incidents/{id}/undo":["If-Match"]}
  {"post /v1/incidents/{id}/unsuppress":["If-Match"]}
  {"post /v1/join":[]}
  {"post /v1/keys/rotations":[]}
  {"post /v1/me/passkeys":[]}
  {"post /v1/me/passkeys/options":[]}
  {"post /v1/mutes":[]}
  {"post /v1/notices/refused/drop":[]}
  {"post /v1/notices/refused/replay":[]}
  {"post /v1/pipeline/dead-letters/drop":[]}
  {"post /v1/pipeline/dead-letters/replay":[]}
  {"post /v1/programs":[]}
  {"post /v1/programs/{program}/secret":[]}
  {"post /v1/registers/{kind}":["dates","sample","server"]}
  {"post /v1/registers/{kind}/{id}/acknowledgement":[]}
  {"post /v1/registers/{kind}/{id}/evidence":["tenant"]}
  {"post /v1/releases":[]}
  {"post /v1/s3-credentials":[]}
  {"post /v1/sessions":[]}
  {"post /v1/sessions/oidc":[]}
  {"post /v1/sessions/oidc/options":[]}
  {"post /v1/sessions/passkey":[]}
  {"post /v1/sessions/passkey/options":[]}
  {"post /v1/sites/{site}/reviews":[]}
  {"post /v1/subject-requests":[]}
  {"post /v1/subject-requests/{id}":[]}
  {"post /v1/tenants":[]}
  {"post /v1/tenants/{tenant}/buckets":[]}
  {"post /v1/tenants/{tenant}/buckets/{bucket}/recording/links":["name","version"]}
  {"post /v1/tenants/{tenant}/buckets/{bucket}/recordings":[]}
  {"post /v1/tenants/{tenant}/erasures":[]}
  {"post /v1/tenants/{tenant}/missing":[]}
  {"post /v1/tenants/{tenant}/recording-key":[]}
  {"post /v1/tenants/{tenant}/restore":[]}
  {"post /v1/tenants/{tenant}/sql":["Holdfast-Recipient","Holdfast-Session","values"]}
  {"post /v1/tenants/{tenant}/tables":[]}
  {"post /v1/tenants/{tenant}/tables/{table}/copy":[]}
  {"post /v1/tenants/{tenant}/tables/{table}/lookup":["Holdfast-Recipient","Holdfast-Session","fields","level","values"]}
  {"post /v1/tenants/{tenant}/tables/{table}/records":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","Prefer"]}
  {"post /v1/tenants/{tenant}/tables/{table}/restore":["dropped_ms"]}
  {"post /v1/tenants/{tenant}/transactions":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","Prefer"]}
  {"post /v1/tickets":[]}
  {"post /v1/topology/adoption":[]}
  {"post /v1/topology/cancellation":[]}
  {"post /v1/topology/changes":[]}
  {"post /v1/topology/destructions":[]}
  {"post /v1/topology/plans":[]}
  {"post /v1/topology/tokens":[]}
  {"post /v1/trust/audit-keys":[]}
  {"post /v1/trust/authorities":[]}
  {"post /v1/trust/revocations":[]}
  {"post /v1/trust/session-keys":[]}
  {"post /v1/users":[]}
  {"put /v1/access/concept":[]}
  {"put /v1/access/requests/{number}":[]}
  {"put /v1/bia":[]}
  {"put /v1/escalation/policy":["If-Match","If-None-Match"]}
  {"put /v1/me/password":["Prefer"]}
  {"put /v1/me/second-factor":[]}
  {"put /v1/registers/{kind}/{id}":[]}
  {"put /v1/restores/{tenant}/{bucket}":[]}
  {"put /v1/tenants/{tenant}/buckets/{bucket}/recording/lock":["name","version"]}
  {"put /v1/tenants/{tenant}/buckets/{bucket}/recording/tags":["name","version"]}
  {"put /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match","Prefer","if"]}
