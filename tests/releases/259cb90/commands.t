# Commands as scripts call them.
$ holdfast init new --regions eu,us --nodes 1 --json | members; find new -type f | sort # may grow
  {"folder":"string","cluster":"string","login":"string","password":"string","totp":"string","nodes":"array"}
  new/bootstrap.toml
  new/ca.key
  new/ca.pem
  new/cluster.toml
  new/nodes/eu-1/api.key
  new/nodes/eu-1/api.pem
  new/nodes/eu-1/audit.key
  new/nodes/eu-1/node.key
  new/nodes/eu-1/node.pem
  new/nodes/eu-1/node.toml
  new/nodes/us-1/api.key
  new/nodes/us-1/api.pem
  new/nodes/us-1/audit.key
  new/nodes/us-1/node.key
  new/nodes/us-1/node.pem
  new/nodes/us-1/node.toml
$ as ada
$ { holdfast cluster status --json || true; } | members
  {"cluster":"string","region":"string","node":"string","version":"string","groups":"array","duties":"array","links":"array","stuck":"array"}
$ holdfast audit verify --json | jq -c '{verified}'
  {"verified":true}

$ as ada
$ holdfast detection status --json | members
  {"region":"string","node":"string","rules":"object","shards":"array","tenants":"array"}
# The count was null unless a burst went on.
$ holdfast alerts list --json | jq -c 'del(.alerts[].count)'
  {"alerts":[{"id":"01a95d2f8a6322852f5e407bfb7b546259128c9cd7fe23f0b8d6e5125a071424","rule":"role_granted","title":"Role granted","severity":"low","time_ms":1797556852402,"tenant":"platform","group":{},"incident":"1731c29f17432edc1e214420ef3a5bd1","superseded_by":null},{"id":"f54aa9ee2c9333af7e1ff00c7aedd1da37a45089b9ac20ffcf41cf97074e49a1","rule":"role_granted","title":"Role granted","severity":"low","time_ms":1797556852227,"tenant":"platform","group":{},"incident":"1731c29f17432edc1e214420ef3a5bd1","superseded_by":null},{"id":"629dae170453957fa7ffeeb74f84766ba1f4032623a3ffdd03da62175ac8d64b","rule":"privilege_granted_outside_change","title":"Privilege granted outside a change","severity":"high","time_ms":1797556852227,"tenant":"platform","group":{},"incident":"1731c29f17432edc1e214420ef3a5bd1","superseded_by":null}],"next_page_token":null}
$ holdfast incidents list --json
  {"incidents":[{"id":"1731c29f17432edc1e214420ef3a5bd1","title":"Privilege granted outside a change","severity":"high","priority":"high","risk":"…","status":"new","tenant":"platform","assignee":null,"acknowledged_by":null,"first_ms":1797556852227,"last_ms":1797556852402,"opened_ms":1797556852237,"updated_ms":1797556852413,"closed_ms":null,"alert_count":3,"due_ms":null,"quiet_until_ms":null,"merged_into":null}],"total":1,"next_page_token":null}
$ ask '/v1/audit/entries?tenant=acme&key=e-3'
  {"entries":[{"log":"eu-1","index":17,"event":{"v":1,"time_ms":1797556892543,"region":"eu","node":"eu-1","group":1,"action":"record.put","outcome":"success","tenant":"acme","user":"ann","session":"217cbf6b2f073032844e545061daa984","address":"127.0.0.1","resource":"tenants/acme/tables/contacts/records/e-3","fields":["name","city","visits","best"],"request_id":"672c08176334774454a73a23502e8d8f","detail_digest":"5d009f0598457a32b0f0aa55cb734cf21f1fe72ee66cf820098f68df29e6e190"},"detail":{"new":{"name":"Person 3","city":"Zürich","visits":3,"best":3},"salt":"1d56f71693bec3b507836979e7bf7ce2"}}],"next_page_token":null}
corrected: The platform's administrator, who may read no records, saw their values here.
  {"entries":[{"log":"eu-1","index":17,"event":{"v":1,"time_ms":1797556892543,"region":"eu","node":"eu-1","group":1,"action":"record.put","outcome":"success","tenant":"acme","user":"ann","session":"217cbf6b2f073032844e545061daa984","address":"127.0.0.1","resource":"tenants/acme/tables/contacts/records/e-3","fields":["name","city","visits","best"],"request_id":"672c08176334774454a73a23502e8d8f","detail_digest":"5d009f0598457a32b0f0aa55cb734cf21f1fe72ee66cf820098f68df29e6e190"},"detail":null}],"next_page_token":null}
