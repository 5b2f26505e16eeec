# shellcheck shell=bash
# The functions of transcripts. They use only what the first release had.
set -o pipefail

# Makes the following commands as this account of expected.json: as LOGIN
as() {
  local file=$HOME/$1.token account secret
  # One login for all transcripts, because a one-time code counts only once.
  if [ ! -s "$file" ]; then
    account=$(jq -c --arg login "$1" '.accounts[$login] + {$login}' "$RELEASE/expected.json")
    secret=$(jq -r '.totp // empty' <<<"$account")
    [ -z "$secret" ] || account=$(jq -c --arg code "$(holdfast totp "$secret")" '.totp = $code' <<<"$account")
    jq -er '.secret // empty' <<<"$account" | grep . >"$file" ||
      HOLDFAST_TOKEN='' ask /v1/sessions -d "$account" | jq -r '.token // error' >"$file" || return
  fi
  HOLDFAST_TOKEN=$(<"$file")
  export HOLDFAST_TOKEN
}

# Prints the body of a response, or the status and type of a problem, whose words may change: ask PATH [OPTIONS OF CURL]
ask() {
  local end=$((SECONDS + 30)) response
  while true; do
    response=$(curl -sS --cacert "$HOLDFAST_CA" -H 'content-type: application/json' -w '%{http_code}' \
      ${HOLDFAST_TOKEN:+-H "authorization: Bearer $HOLDFAST_TOKEN"} "${@:2}" "$HOLDFAST_API$1") || return
    # A node is unavailable while a group elects its leader.
    if [ "${response: -3}" != 503 ] || [ $SECONDS -ge $end ]; then break; fi
    sleep 0.1
  done
  if [ "${response: -3}" -lt 400 ]; then
    echo "${response::-3}"
  else
    echo "${response::-3}" >&2
    [[ $response =~ \"type\":\"([^\"]*)\" ]]
    echo "${response: -3} ${BASH_REMATCH[1]##*/}"
  fi
}

# Sends the events of standard input, one on each line.
send() {
  curl -sS --cacert "$HOLDFAST_CA" -H "authorization: Bearer $HOLDFAST_TOKEN" -H 'content-type: application/x-ndjson' \
    --data-binary @- "$HOLDFAST_API/v1/events"
}

# Prints the rows of a query on the records of acme: sql QUERY [FURTHER MEMBERS OF THE REQUEST]
sql() {
  local query=${1//\\/\\\\} response
  query=${query//\"/\\\"}
  response=$(ask /v1/tenants/acme/sql -d "{\"sql\":\"${query//$'\n'/ }\"${2:+,$2}}")
  # Not by jq, which changes the form of numbers.
  if [[ $response =~ \"rows\":(\[.*\]),\" ]]; then echo "${BASH_REMATCH[1]}"; else echo "$response"; fi
}

# Repeats a command for up to a minute, until its output matches a pattern: await PATTERN COMMAND...
await() {
  local end=$((SECONDS + 60)) output
  until output=$("${@:2}" 2>&1); grep -qE -- "$1" <<<"$output"; do
    [ $SECONDS -lt $end ] || { echo "$output" >&2; return 1; }
    sleep 0.1
  done
}

scrape() { sed -n 's|^metrics = "\(.*\)"|http://\1/metrics|p' "$CLUSTER/cluster.toml" | xargs curl -s || true; }

# Prints each metric of the nodes with its type and its labels.
metrics() {
  local end=$((SECONDS + 30))
  # Some appear only with a task's first round, so this waits for those that were recorded.
  while [ $SECONDS -lt $end ] &&
    grep -ohP '^  \{"\Kholdfast_\w+' ./*.t | grep -vxFf <(scrape | grep -oP '^# TYPE \K\w+') >/dev/null; do
    sleep 0.2
  done
  scrape | jq -Rnc '
    reduce inputs as $line ({}; if $line | startswith("# TYPE") then ($line / " ") as [$_, $_, $name, $type] |
      .last = $name | .all[$name].type = $type
    elif $line | startswith("#") then . else
      .all[.last].labels += [$line | scan("[{,](\\w+)=\"")[0]] end) |
    .all | to_entries | sort_by(.key)[] | {(.key): ([.value.type] + (.value.labels // [] | unique))}'
}

# Prints each operation of the API with its parameters.
routes() {
  ask /v1/openapi.json | jq -c '[.paths | to_entries[] | .key as $path | .value | to_entries[] |
    {"\(.key) \($path | sub("[*]"; ""))": ([.value.parameters[]? | select(.in != "path").name] | sort)}] | sort_by(keys)[]'
}

# Prints the status, some headers and the values of a response of S3, by the variables of `holdfast s3-credentials`:
# s3 METHOD PATH [OPTIONS OF CURL]
s3() {
  local response
  response=$(curl -sSi --cacert "$HOLDFAST_CA" -X "$1" --aws-sigv4 "aws:amz:$AWS_DEFAULT_REGION:s3" \
    --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}" \
    "$AWS_ENDPOINT_URL$2") || return
  sed -nE '1s/^\S+ (...).*/\1/p; /^(etag|content-(type|range)|x-amz-(meta|delete|object-lock|checksum|tagging)\S*):/p' \
    <<<"${response%%$'\r\n\r'*}" | tr -d '\r' | sort
  sed -E 's/<Message>[^<]*//; s/<\/[^>]*>/\n/g; s/<(\w+)>([^<\n])/\n\1 \2/g; s/<[^>]*>//g' <<<"${response#*$'\r\n\r'}"
}

# Prints the members of the object in standard input that have a value, with their types.
members() { jq -c 'map_values(values | type)'; }
