# Comes before the commands of a README, and does what its reader does between them. Runs under faketime.
set -euo pipefail
export XDG_CONFIG_HOME=$PWD/config
trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT

# All processes read their clock from a file, so that waiting for the next one-time code takes no time.
echo +0 >clock
unset FAKETIME
export FAKETIME_TIMESTAMP_FILE=$PWD/clock FAKETIME_NO_CACHE=1

# The READMEs sleep for a second only to wait for a code. Other waits are loops, which end with the node.
sleep() {
  if [ "$1" = 1 ]; then
    echo "+$(($(cat clock) + 30))" >clock.next
    mv clock.next clock
  else
    [ -n "$(jobs -pr)" ] || exit 3
    command sleep 0.05
  fi
}

# Reports the status of each request, because curl succeeds whatever it is.
curl() { command curl --noproxy '*' --write-out '%{stderr}asked %{method} %{http_code} %{url}\n' "$@"; }

# The tests of ./dev itself cover its builds. Of `holdfast dev`, the reader pastes what it prints for another terminal.
function ./dev {
  [ "$1" = holdfast ] || return 0
  : >told
  "$CARGO_TARGET_DIR/release/$1" "${@:2}" --port 0 >told &
  until grep -q /v1/audit/entries told; do sleep 0.1; done
  eval "$(sed '1,/^In another terminal/d' told)"
}

# Repeats a command until its output has a text: shows TEXT COMMAND...
shows() {
  until [[ $("${@:2}" 2>/dev/null) == *"$1"* ]]; do sleep 0.1; done
}
