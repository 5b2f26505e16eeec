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
  {"id":1,"name":"acme","allowed_regions":["eu","us"],"continuity_class":0,"quota":{"stored_bytes":50000000}}
$ holdfast retention show --json # may grow
  {"logs":[{"name":"changes","seconds":3153600000,"default_seconds":86400,"least_seconds":1},{"name":"missing-changes","seconds":604800,"default_seconds":604800,"least_seconds":1},{"name":"events","seconds":3153600000,"default_seconds":691200,"least_seconds":1},{"name":"conflicts","seconds":3153600000,"default_seconds":7776000,"least_seconds":1},{"name":"dropped-tables","seconds":3153600000,"default_seconds":2592000,"least_seconds":1},{"name":"deletions","seconds":3600,"default_seconds":3600,"least_seconds":1},{"name":"deleted-tenants","seconds":2592000,"default_seconds":2592000,"least_seconds":1},{"name":"audit-log","seconds":3153600000,"default_seconds":3153600000,"least_seconds":1}],"tables":[{"tenant":"acme","table":"calls","days":36000},{"tenant":"dpaco","table":"calls","days":36000,"agreed":true}],"holds":[]}
$ holdfast users list --json | jq -c '.users[] | select(.login == "ada")'
  {"login":"ada","person":"ada","tenant":null,"grants":[{"role":"platform-admin","tables":null},{"role":"soc","tables":null},{"role":"auditor","tables":null}],"mfa":true,"disabled":false,"password_expires_ms":1806850512253,"email":null,"sso_name":null,"left":false,"withheld":[]}
$ holdfast backups status --json | members
  {"region":"string","to":"string","concerns":"array","signer":"string","every_seconds":"number","full_every_days":"number","keep_days":"number","classes":"array","last":"object","recordings":"object"}
$ holdfast cluster describe | sed -n 1,12p
  name = "four"
  environment = "development"
  partitions = 64
  groups = 1
  detection_shards = 2
  links = []
  [[regions]]
  id = 1
  name = "eu"
  incarnation = 0
$ holdfast registers list site --json
  {"entries":[{"tenant":"platform","kind":"site","id":"fra1","title":"Frankfurt","owner":"ada","fields":{"country":"DE","factors":"3","group":"fra1","regions":"eu","type":"server"},"expires_ms":null,"sample":false,"state":"valid","version":2,"created_ms":1799074585431,"changed_ms":1799074589803,"author":"ada","approved_by":null,"closed_ms":null,"evidence":[],"acknowledged":{}}],"next_page_token":null}
$ holdfast settings pull settings >&2; cat settings/settings.toml; holdfast settings push settings --plan
  log = "info"
  rule_pack = true
  [detection]
  pipeline = "pipeline.toml"
  [regions.us]
  log = "warn"
  [nodes.eu-1]
  log = "info,backup=warn"
  [backup]
  to = "../../backups"
  recipients = ["age1q9kj24t8egczmxu93vxuvmh26mad2kr5uglgslmm0k0gqjwvq4gqqzcwqq"]
  full_every_days = 3650
  keep_days = 36500
  [nodes.eu-2]
  log = "warn"
  Version 7 has these files already.

$ as tina
$ holdfast users create acme-uma --person 'Uma User' --role reader --json | jq -c 'del(.password, .password_expires_ms)'
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":false,"email":null,"sso_name":null,"left":false,"withheld":[],"totp_uri":null}
$ holdfast users disable acme-uma --json
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":true,"password_expires_ms":"…","email":null,"sso_name":null,"left":false,"withheld":[],"totp_uri":null,"password":null}
$ printf 'tenant = "acme"\n[tables.memos]\nindexes = [["text"]]\nfields = [%s]\n' \
>   '{name="text",kind="text"}, {name="seen",kind="int",merge="counter"}, {name="at",kind="time"}' >memos.toml
$ holdfast apply memos.toml --plan | sed '/^Not in the file/d'
  + tables.memos
$ holdfast apply memos.toml --yes >&2; holdfast apply memos.toml --plan | sed '/^Not in the file/d'
  Nothing to change.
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
  {"recordings":[{"id":"df5d536a6f54873c6524f966f9e3da9e","version_id":"df5d536a6f54873c6524f966f9e3da9e","name":"old/a.wav","size":400,"etag":"41f10decebb9603aa20a15e423abc574","content_type":"audio/wav","metadata":{},"lock":{"retention":null,"hold":false},"region":"us","created_ms":1799074528385,"marker":false,"latest":true,"replaced":false},{"id":"4e08cf882126bfd70ca2c87012e7cc7a","version_id":"4e08cf882126bfd70ca2c87012e7cc7a","name":"v.wav","size":400,"etag":"e1841985b034dae5c94b77712ea235eb","content_type":null,"metadata":{},"lock":{"retention":null,"hold":false},"region":"us","created_ms":1799074529752,"marker":false,"latest":true,"replaced":false},{"id":"6918f2a3f9d8f709e66f9bbaeb0d279b","version_id":"6918f2a3f9d8f709e66f9bbaeb0d279b","name":"v.wav","size":400,"etag":"bfe2b869a7324519b04fab81b44dbc34","content_type":"audio/wav","metadata":{},"tags":{"geprüft":"ja"},"lock":{"retention":null,"hold":false},"region":"eu","created_ms":1799074528366,"marker":false,"latest":false,"replaced":false}],"prefixes":[],"next_page_token":null}

$ as sam
$ holdfast detection status --json | members
  {"region":"string","node":"string","rules":"object","shards":"array","tenants":"array"}
$ holdfast alerts list --to 2027-01-04T15:59:00Z --limit 2 --json # may grow
  {"alerts":[{"id":"fc7e4d8efebf9f90803dfc19fec68eeabfcea1f57ea627bda3bd543f75713374","rule":"transfer_refused","name":null,"title":"Data for a recipient that may not have it","severity":"high","time_ms":1799074632539,"tenant":"platform","group":{},"incident":"5b2e249ceb9089686416ef126b6668c7","count":1,"last_event_ms":1799074632539,"about":[{"kind":"user","count":1,"first":[{"entity":"user:holdfast:transfers","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:platform","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:us-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:us","events":1}],"others":false}],"superseded_by":null},{"id":"690cfe968ed805705527c8839a39e9801259af5a0fe7e10ac0a2379fb0b1e5de","rule":"site_entry_without_grant","name":null,"title":"Entry to a site without a grant","severity":"high","time_ms":1799074629515,"tenant":"platform","group":{},"incident":"d69b5e943bf6d596fb02a3aecd8eef1f","count":1,"last_event_ms":1799074629515,"about":[{"kind":"user","count":1,"first":[{"entity":"user:eve","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:platform","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:eu-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:eu","events":1}],"others":false}],"superseded_by":null}],"next_page_token":"AY_MRWzbaLuB482_2TFWmHBGpc2PTSMS9BsTCNNJ22sLdXoO2uDCY6vfpBBHAcocNJUFadmJcIKLHC7n4UwHVPsEBge78hgrp0LlRJ026g5pL_y5n39acEhfLqY6ca_h7V7XmXOalr22kTaOhXzva_GC"}
