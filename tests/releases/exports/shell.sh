# shellcheck shell=bash
# The functions of each release's exports.t. Its exports are of a table that `write` has filled.
EXPORTS=$RELEASE/../exports
TABLES=/v1/tenants/acme/tables

# Creates tables with the fields of fields.json, or with those in $FIELDS: create TABLE...
create() {
  local table
  for table; do ask $TABLES -d "{\"name\":\"$table\",\"fields\":${FIELDS:-$(<"$EXPORTS/fields.json")}}" | jq -r .name; done
}

# Writes records.ndjson through the API: write TABLE
write() {
  sed "s/^{/{\"op\":\"put\",\"table\":\"$1\",/" "$EXPORTS/records.ndjson" | paste -sd, | sed 's/.*/{"operations":[&]}/' |
    ask /v1/tenants/acme/transactions -d @- | jq '.results | length'
}

# Prints a line for each field that has a value: values TABLE
values() {
  ask "$TABLES/$1/records?values=text&limit=500" |
    jq -ac '.records[] | .key as $key | .fields | to_entries[] | select(.value != null) | [$key, .key, .value]'
}

# Prints the values in which two tables differ: differences WRITTEN IMPORTED
differences() {
  diff <(values "$1") <(values "$2") | sed -n 's/^</lost/p; s/^>/new/p'
  true
}
