# Guards and defaults that later releases changed.

# The manual's steps for a data subject, whom a text also mentions.
$ as tina
$ holdfast tables create acme/guests --field mail:text --field note:text >&2
$ holdfast subjects open t-77 --right erasure --owner ann >&2
$ as ann
$ holdfast records put acme/guests g-1 mail=zoe@example.org >&2
$ holdfast records put acme/guests g-2 'note=ask zoe@example.org first' >&2
$ holdfast records put acme/guests mail=odd note=key >&2
$ holdfast subjects find none zoe@example.org --dry-run --json | jq -c .
  {"guests":["g-1"]}
$ holdfast subjects find t-77 zoe@example.org >&2
$ holdfast subjects export t-77 | jq -c 'map_values(map(.key))'
  {"guests":["g-1"]}
$ as tina
$ holdfast subjects erase t-77 >&2
$ holdfast subjects close t-77 --answer 'confirmed by mail' >&2
$ as ann
$ ask /v1/tenants/acme/tables/guests/records | jq -c '.records | map(.key)'
  ["g-2","mail=odd"]

# A poller whose position is ahead.
$ as sam
$ ask '/v1/alerts?from_ms=1798000000001&to_ms=1798000000000' | jq -c .alerts
  []

# Path style under a name that begins with another bucket, and under one below the node's.
$ as acme-recorder
$ eval "$(holdfast s3-credentials)"
$ for host in plain.example.com files.localhost; do s3 GET '/versioned?versioning=' -H "host: $host" | grep -E '^[0-9]|^Status'; done
  200
  Status Enabled
  200
  Status Enabled
$ s3 GET / -H 'host: plain.example.com' | grep -E '^[0-9]|^Name versioned'
  200
  Name versioned

# A link that was signed 20 minutes ago for an hour.
$ curl -sS --cacert "$HOLDFAST_CA" "$AWS_ENDPOINT_URL/plain/x?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Expires=3600\
> &X-Amz-Credential=$AWS_ACCESS_KEY_ID%2F$(date -ud '-20 min' +%Y%m%d)%2Feu%2Fs3%2Faws4_request&X-Amz-Signature=0\
> &X-Amz-Date=$(date -ud '-20 min' +%Y%m%dT%H%M%SZ)&X-Amz-SignedHeaders=host" | grep -o 'honoured for 15 minutes'
  honoured for 15 minutes
