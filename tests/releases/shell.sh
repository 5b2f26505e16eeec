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
