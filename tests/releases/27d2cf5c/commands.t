# Commands as scripts call them.
$ holdfast init new --regions eu,us --nodes 1 --json | members; find new -type f | sort # may grow
  {"folder":"string","cluster":"string","login":"string","password":"string","totp":"string","nodes":"array"}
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
  {"cluster":"string","region":"string","node":"string","version":"string","nodes":"array","groups":"array","duties":"array","links":"array","region_links":"array","stuck":"array"}
$ holdfast audit verify --json | jq -c '{verified}'
  {"verified":true}
$ holdfast tenants list --json | jq -c '.tenants[] | select(.name == "acme")'
  {"id":1,"name":"acme","allowed_regions":["eu","us"],"continuity_class":1,"quota":{}}
$ holdfast retention show --json # may grow
  {"logs":[{"name":"changes","seconds":3153600000,"default_seconds":86400,"least_seconds":1},{"name":"missing-changes","seconds":604800,"default_seconds":604800,"least_seconds":1},{"name":"events","seconds":691200,"default_seconds":691200,"least_seconds":1},{"name":"conflicts","seconds":3153600000,"default_seconds":7776000,"least_seconds":1},{"name":"dropped-tables","seconds":3153600000,"default_seconds":2592000,"least_seconds":1},{"name":"deletions","seconds":3153600000,"default_seconds":3600,"least_seconds":1},{"name":"deleted-tenants","seconds":3153600000,"default_seconds":2592000,"least_seconds":1},{"name":"audit-log","seconds":3153600000,"default_seconds":3153600000,"least_seconds":1}],"tables":[{"tenant":"heldco","table":"notes","days":1}],"holds":[{"tenant":"heldco","reason":"file 7/2026 MARKhold"}]}
$ holdfast users list --json | jq -c '.users[] | select(.login == "ada")'
  {"login":"ada","person":"ada","tenant":null,"grants":[{"role":"platform-admin","tables":null},{"role":"soc","tables":null},{"role":"auditor","tables":null}],"mfa":true,"disabled":false,"password_expires_ms":1806148524968,"email":null,"sso_name":null,"left":false}
$ holdfast backup plan --json | members
  {"region":"string","to":"string","signer":"string","every_seconds":"number","full_every_days":"number","keep_days":"number","classes":"array","last":"object"}
$ holdfast keys status --config $CLUSTER/nodes/eu-1/node.toml --json | members
  {"root_key":"string","opens_with":"array","store_keys":"array","tenant_keys":"number","encrypted_bytes":"number","plain_bytes":"number"}

$ as tina
$ holdfast users create acme-uma --person 'Uma User' --role reader --json | jq -c 'del(.password, .password_expires_ms)'
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":false,"email":null,"sso_name":null,"left":false,"totp_uri":null}
$ holdfast users disable acme-uma --json
  {"login":"acme-uma","person":"Uma User","tenant":"acme","grants":[{"role":"reader","tables":null}],"mfa":false,"disabled":true,"password_expires_ms":"…","email":null,"sso_name":null,"left":false,"totp_uri":null,"password":null}
$ SECRET=$(holdfast programs create acme-job --tenant acme --role agent --table contacts --json | jq -r .secret); echo ${SECRET::13}
  hfp_acme-job_
$ HOLDFAST_TOKEN=$SECRET
$ holdfast records export --table acme/contacts --format ndjson | sed -n 1,3p
  {"best":"1","city":"eu 7","name":"Person 1","visits":"17","key":"e-1"}
  {"best":"10","city":"Boston","name":"Person 10","visits":"10","key":"e-10"}
  {"best":"11","city":"東京","name":"Person 11","visits":"11","key":"e-11"}

$ as sam
$ holdfast detection status --json | members
  {"region":"string","node":"string","rules":"object","shards":"array","tenants":"array"}
$ holdfast alerts list --to 2026-12-27T11:59:00Z --limit 2 --json # may grow
  {"alerts":[{"id":"9e6da6a16e3fbacf56c2a2654db4e9bf4624f99cf551a6acb4559f39c8200a10","rule":"key_destroyed","name":null,"title":"Key destroyed","severity":"high","time_ms":1798372614213,"tenant":"platform","group":{},"incident":"a4088cd0a91241a6b752c7cf40747700","count":1,"last_event_ms":1798372614213,"about":[{"kind":"user","count":1,"first":[{"entity":"user:ada","events":1}],"others":false},{"kind":"address","count":1,"first":[{"entity":"address:127.0.0.1","events":1}],"others":false},{"kind":"session","count":1,"first":[{"entity":"session:000157380afa6bfe461fac1989d94514","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:platform","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:eu-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:control","events":1}],"others":false}],"superseded_by":null},{"id":"451cdd6361cb8ecc6282601e480d87514eb6d002b5b398b940fb4629647ba232","rule":"alerts_muted","name":null,"title":"Alerts muted","severity":"low","time_ms":1798372554949,"tenant":"platform","group":{},"incident":"71be44de0895d433858d468a25c2060c","count":1,"last_event_ms":1798372554949,"about":[{"kind":"user","count":1,"first":[{"entity":"user:sam","events":1}],"others":false},{"kind":"address","count":1,"first":[{"entity":"address:127.0.0.1","events":1}],"others":false},{"kind":"session","count":1,"first":[{"entity":"session:0001cafd990033aa4d0da7a46e1a36eb","events":1}],"others":false},{"kind":"tenant","count":1,"first":[{"entity":"tenant:platform","events":1}],"others":false},{"kind":"node","count":1,"first":[{"entity":"node:eu-1","events":1}],"others":false},{"kind":"region","count":1,"first":[{"entity":"region:eu","events":1}],"others":false}],"superseded_by":null}],"next_page_token":"AaYl-O3vrXe2Yh0jnH9_6PTKNW67jgFK0wKuhPWswXV6P4b5aswEljkvAt12KH7a4HmTAU9WBT9Bqwm6Z06bMSza5FwimXLx51ZkVMzW-msNUqI7tQE0YXpefDrUF5OGdkOPXI15hBnlSU8yx1bi4g51"}
