# Tables, records and filters through the API.
$ as tina; T=/v1/tenants/acme/tables/pages
$ ask /v1/tenants/acme/tables -d '{"name":"pages","fields":[{"name":"title","kind":"text"},{"name":"city","kind":"text"},
>   {"name":"hits","kind":"int","merge":"counter"},{"name":"last","kind":"time","merge":"max"},
>   {"name":"score","kind":"float"},{"name":"public","kind":"bool"},{"name":"icon","kind":"bytes"}]}' | jq -c 'del(.id)'
  {"name":"pages","version":1,"fields":[{"name":"title","kind":"text","merge":"lww"},{"name":"city","kind":"text","merge":"lww"},{"name":"hits","kind":"int","merge":"counter"},{"name":"last","kind":"time","merge":"max"},{"name":"score","kind":"float","merge":"lww"},{"name":"public","kind":"bool","merge":"lww"},{"name":"icon","kind":"bytes","merge":"lww"}]}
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

$ ask $T/records/shop%2Fb -X DELETE -H 'if-match: *'
$ ask $T/records/shop%2Fb
  404 not-found
$ as ada; ask $T/records/front
  404 not-found

$ routes # may grow
  {"delete /v1/events/jobs/{id}":[]}
  {"delete /v1/mutes/{id}":[]}
  {"delete /v1/sessions/current":[]}
  {"delete /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match"]}
  {"get /healthz":[]}
  {"get /readyz":[]}
  {"get /v1/alerts":["entity","from_ms","rule","severity","superseded","tenant","to_ms"]}
  {"get /v1/alerts/{id}":[]}
  {"get /v1/audit/entries":["action","actor","from_ms","key","limit","log","page_token","table","tenant","to_ms"]}
  {"get /v1/audit/logs":[]}
  {"get /v1/audit/logs/{log}/checkpoint":[]}
  {"get /v1/audit/logs/{log}/tile/{path}":[]}
  {"get /v1/audit/verification":[]}
  {"get /v1/cluster/convergence":[]}
  {"get /v1/cluster/status":[]}
  {"get /v1/detection":[]}
  {"get /v1/detection/rules":["limit","page_token"]}
  {"get /v1/endpoints":[]}
  {"get /v1/escalation/on-call":["at_ms"]}
  {"get /v1/escalation/policy":[]}
  {"get /v1/escalations":[]}
  {"get /v1/events/archive":[]}
  {"get /v1/events/jobs":[]}
  {"get /v1/events/jobs/{id}":["after","limit"]}
  {"get /v1/incidents":["assignee","entity","limit","page_token","priority","severity","sort","status","tenant","text"]}
  {"get /v1/incidents/{id}":[]}
  {"get /v1/incidents/{id}/timeline":[]}
  {"get /v1/me":[]}
  {"get /v1/mutes":[]}
  {"get /v1/notices/refused":["limit","page_token","sink"]}
  {"get /v1/openapi.json":[]}
  {"get /v1/pipeline":[]}
  {"get /v1/pipeline/dead-letters":["code","component","limit","page_token"]}
  {"get /v1/tenants":[]}
  {"get /v1/tenants/{tenant}":[]}
  {"get /v1/tenants/{tenant}/conflicts":["limit","page_token"]}
  {"get /v1/tenants/{tenant}/durability":["Holdfast-Session"]}
  {"get /v1/tenants/{tenant}/tables":[]}
  {"get /v1/tenants/{tenant}/tables/{table}":[]}
  {"get /v1/tenants/{tenant}/tables/{table}/records":["Holdfast-Session","fields","from","level","limit","page_token","prefix","to"]}
  {"get /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Session","fields","level"]}
  {"get /v1/tickets":["incident","limit","page_token","queue","state"]}
  {"get /v1/tickets/{id}":[]}
  {"get /v1/users":[]}
  {"patch /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match"]}
  {"patch /v1/tickets/{id}":["If-Match"]}
  {"post /v1/events":["Idempotency-Key","source"]}
  {"post /v1/events/hunt":[]}
  {"post /v1/events/search":[]}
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
  {"post /v1/mutes":[]}
  {"post /v1/notices/refused/drop":[]}
  {"post /v1/notices/refused/replay":[]}
  {"post /v1/pipeline/dead-letters/drop":[]}
  {"post /v1/pipeline/dead-letters/replay":[]}
  {"post /v1/sessions":[]}
  {"post /v1/tenants":[]}
  {"post /v1/tenants/{tenant}/tables":[]}
  {"post /v1/tenants/{tenant}/transactions":["Holdfast-Durability","Holdfast-Session","Idempotency-Key"]}
  {"post /v1/tickets":[]}
  {"post /v1/users":[]}
  {"put /v1/escalation/policy":["If-Match","If-None-Match"]}
  {"put /v1/me/password":[]}
  {"put /v1/tenants/{tenant}/tables/{table}/records/{key}":["Holdfast-Durability","Holdfast-Session","Idempotency-Key","If-Match","If-None-Match"]}
