# Commands as scripts call them.
$ holdfast init new --regions eu,us --nodes 1 --json | members; find new -type f | sort # may grow
  {"folder":"string","cluster":"string","login":"string","password":"string","totp":"string","strict":"boolean","nodes":"array"}
  new/alerts.yml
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
  new/nodes/eu-1/root.key
  new/nodes/us-1/api.key
  new/nodes/us-1/api.pem
  new/nodes/us-1/audit.key
  new/nodes/us-1/node.key
  new/nodes/us-1/node.pem
  new/nodes/us-1/node.toml
  new/nodes/us-1/root.key
  new/prometheus.yml
$ as ada
$ { holdfast cluster status --json || true; } | members
  {"cluster":"string","region":"string","node":"string","environment":"string","version":"string","nodes":"array","groups":"array","duties":"array","links":"array","region_links":"array","stuck":"array"}
$ holdfast audit verify --json | jq -c '{verified}'
  {"verified":true}
$ holdfast tenants list --json | jq -c '.tenants[] | select(.name == "acme")'
  {"id":1,"name":"acme","allowed_regions":["eu","us"],"continuity_class":3,"quota":{}}
$ holdfast retention show --json # may grow
  {"logs":[{"name":"changes","seconds":3153600000,"default_seconds":86400,"least_seconds":1},{"name":"missing-changes","seconds":3153600000,"default_seconds":604800,"least_seconds":1},{"name":"events","seconds":3153600000,"default_seconds":691200,"least_seconds":1},{"name":"conflicts","seconds":3153600000,"default_seconds":7776000,"least_seconds":1},{"name":"dropped-tables","seconds":3153600000,"default_seconds":2592000,"least_seconds":1},{"name":"deletions","seconds":3153600000,"default_seconds":3600,"least_seconds":1},{"name":"deleted-tenants","seconds":3153600000,"default_seconds":2592000,"least_seconds":1},{"name":"audit-log","seconds":3153600000,"default_seconds":3153600000,"least_seconds":1}],"tables":[{"tenant":"acme","table":"versioned","days":36500}],"holds":[]}
$ holdfast users list --json | jq -c '.users[] | select(.login == "ada")'
  {"login":"ada","person":"ada","tenant":null,"grants":[{"role":"platform-admin","tables":null},{"role":"soc","tables":null},{"role":"auditor","tables":null}],"mfa":true,"disabled":false,"password_expires_ms":1806383304106,"email":null,"sso_name":null,"left":false,"withheld":[]}
$ holdfast backups status --json | members
  {"region":"string","to":"string","concerns":"array","signer":"string","every_seconds":"number","full_every_days":"number","keep_days":"number","classes":"array","last":"object","recordings":"object"}
$ holdfast cluster describe | sed -n 1,12p
  name = "three"
  environment = "development"
  partitions = 64
  groups = 2
  detection_shards = 2
  links = []
  [[regions]]
  id = 1
  name = "eu"
  incarnation = 0
$ holdfast registers list site --json
  {"entries":[{"tenant":"platform","kind":"site","id":"fra1","title":"Frankfurt","owner":"ada","fields":{"country":"DE","regions":"eu","type":"server"},"expires_ms":null,"sample":false,"state":"valid","version":1,"created_ms":1798607388007,"changed_ms":1798607388007,"author":"ada","approved_by":null,"closed_ms":null,"evidence":[{"topic":"fire","text":"Inspected","sha256":null,"passed":true,"dated_ms":1798607388065,"expires_ms":1830229788065,"arrived_ms":1798607388069,"by":"ada"},{"topic":"water","text":"A leak","sha256":null,"passed":false,"dated_ms":1798607388194,"expires_ms":1830229788194,"arrived_ms":1798607388195,"by":"ada"}],"acknowledged":{}}],"next_page_token":null}

$ as tina
$ holdfast users create acme-uma --person 'Uma User' --role reader --json | jq -c 'del(.password, .password_expires_ms)'
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":false,"email":null,"sso_name":null,"left":false,"withheld":[],"totp_uri":null}
$ holdfast users disable acme-uma --json
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":true,"password_expires_ms":"…","email":null,"sso_name":null,"left":false,"withheld":[],"totp_uri":null,"password":null}
$ holdfast tables create acme/memos --field text:text --field seen:int:counter --field at:time --index text --json | jq -c 'del(.id, .indexes[].ready)'
  {"name":"memos","version":1,"fields":[{"name":"text","kind":"text","merge":"lww"},{"name":"seen","kind":"int","merge":"counter"},{"name":"at","kind":"time","merge":"lww"}],"indexes":[{"fields":["text"],"unique":false}],"strong":false,"history_days":0,"combine_reads":false}
$ SECRET=$(holdfast service-accounts create acme-job --role agent --table acme/memos --table acme/versioned); echo ${SECRET::13}
  hfp_acme-job_
$ HOLDFAST_TOKEN=$SECRET
$ holdfast records put acme/memos n-1 text='a, b' seen=1 at=2026-12-18T01:00:00Z --json
  {"etag":"…","durable":"as_asked"}
$ holdfast records put acme/memos n-1 text=again
  [exit 1]
$ holdfast records change acme/memos n-1 --increment seen=2 --if 'seen < 5' --json
  {"etag":"…","durable":"as_asked"}
$ holdfast records get acme/memos n-1 --json
  {"key":"n-1","etag":"…","updated_ms":"…","fields":{"at":1797555600000,"seen":3,"text":"a, b"}}
$ holdfast records get acme/memos n-2
  [exit 1]
$ await n-1 holdfast records find acme/memos 'text = "a*"'; holdfast records find acme/memos 'text = "a*"' --json
  {"records":[{"key":"n-1","etag":"…","updated_ms":"…","fields":{"at":1797555600000,"seen":3,"text":"a, b"}}],"next_page_token":null}
$ holdfast sql acme 'SELECT text, seen, at FROM memos' --zone Europe/Zurich
  ┌─────────────────────────────────────────────┐
  │ text   seen   at                            │
  ╞═════════════════════════════════════════════╡
  │ a, b   3      2026-12-18T02:00:00.000+01:00 │
  └─────────────────────────────────────────────┘
$ holdfast sql acme 'SELECT text, seen, at FROM memos' --json
  {"columns":[{"name":"text","kind":"text"},{"name":"seen","kind":"int"},{"name":"at","kind":"time"}],"rows":[["a, b",3,1797555600000]],"truncated":false}
$ holdfast records delete acme/memos n-1 --yes >&2
$ holdfast recordings list acme/versioned --versions --json
  {"recordings":[{"id":"8ac78c7e9dbea61273d4a538a02c15f8","version_id":"8ac78c7e9dbea61273d4a538a02c15f8","name":"greeting.wav","size":902,"etag":"1d573ce015df3607b6b5d12a0940be68","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"eu","created_ms":1798607375963,"marker":false,"latest":true,"replaced":false},{"id":"502b94a1d7901f5beb586ee7a1af77c5","version_id":"502b94a1d7901f5beb586ee7a1af77c5","name":"greeting.wav","size":901,"etag":"6f339711461e27104ea69b62e980aa78","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"us","created_ms":1798607375711,"marker":false,"latest":false,"replaced":false},{"id":"219d8c7c579fd421dc6bfb9498952972","version_id":"219d8c7c579fd421dc6bfb9498952972","name":"greeting.wav","size":900,"etag":"77d560f043000172982f4ec559d6c93b","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"eu","created_ms":1798607375433,"marker":false,"latest":false,"replaced":false},{"id":"31cd8ff7b02dd972c6777b37b7caef80","version_id":"31cd8ff7b02dd972c6777b37b7caef80","name":"hidden.wav","size":0,"etag":null,"content_type":null,"metadata":{},"lock":{"retention":null,"hold":false},"region":"eu","created_ms":1798607376378,"marker":true,"latest":true,"replaced":false},{"id":"662876e87a8755e1c074404ef72d96fd","version_id":"662876e87a8755e1c074404ef72d96fd","name":"hidden.wav","size":500,"etag":"b7277985287e2bb499bb3069a657d1fe","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"eu","created_ms":1798607376177,"marker":false,"latest":false,"replaced":false},{"id":"9c73e00f50271d6fbb0ace0ddff60650","version_id":"9c73e00f50271d6fbb0ace0ddff60650","name":"late-us.wav","size":1000,"etag":"a15a6f872154f978cf82ee790cf36988","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"us","created_ms":1798607411710,"marker":false,"latest":true,"replaced":false}],"prefixes":[],"next_page_token":null}

$ as sam
$ holdfast detection status --json | members
  {"region":"string","node":"string","rules":"object","shards":"array","tenants":"array"}
$ holdfast alerts list --to 2026-12-30T05:59:00Z --limit 2 --json # may grow
  {"alerts":[{"id":"eb579b1ef6491e571bfee07ee1fe39e60c87edb93ac976612c310303a278ae9a","rule":"transfer_refused","name":null,"title":"Data for a recipient that may not have it","severity":"high","time_ms":1798607427081,"tenant":"platform","group":{},"incident":"e468bf090191beced1d7a1e6ea4c3f8f","count":1,"last_event_ms":1798607427081,"about":[{"kind":"user","count":1,"first":[{"entity":"user:holdfast:transfers","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:platform","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:us-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:us","events":1}],"others":false}],"superseded_by":null},{"id":"7b7a02ca41df2f22f264ea5ef24b0c43b68ec46083e31216c24b0d4fad6e21c0","rule":"recordings_unlocked","name":null,"title":"Recordings unlocked","severity":"medium","time_ms":1798607412020,"tenant":"platform","group":{"actor.user.name":"ann","metadata.tenant_uid":"acme"},"incident":"f08d5d55a16daedadd438781d3950fe7","count":1,"last_event_ms":1798607412020,"about":[{"kind":"user","count":1,"first":[{"entity":"user:ann","events":1}],"others":false},{"kind":"address","count":1,"first":[{"entity":"address:127.0.0.1","events":1}],"others":false},{"kind":"session","count":1,"first":[{"entity":"session:0001942a52aa7c8896c14d600f886a51","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:acme","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:eu-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:eu","events":1}],"others":false}],"superseded_by":null}],"next_page_token":"ARDRxNHF2d6LvCJrMcLvRCMsunx4ctKF3qTIP5GXfxcYCAp9ePf6MY2VKB4saO3HTPVJHStPqlK6FMkMURmNOjMySsJFW-Qpwdskbb4EhdCcUJhKPGGVMmN9P2WqxTUSEZHSlCc18ck2HXa1qeZioJaj"}
