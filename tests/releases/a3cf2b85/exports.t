# The files in exports/ are the release's own. An import prints the values in which it differs from what `write` gave.
$ . "$RELEASE/../exports/shell.sh"
$ import() { holdfast records import acme/$1 $2 --key key "${@:3}" >&2; differences written $1; }
$ as tina
$ create written csv ndjson parquet unguarded console_csv console_ndjson
  written
  csv
  ndjson
  parquet
  unguarded
  console_csv
  console_ndjson
$ as ann
$ write written
  51
$ import csv exports/awkward.csv
$ import ndjson exports/awkward.ndjson
$ import parquet exports/awkward.parquet
$ import unguarded exports/unguarded.csv --no-formula-guard
# The console left out the quotes around `########`.
$ import console_csv exports/console.csv --keep-texts
  lost [" a ","n","43"]
  new ["a","n","43"]
  lost ["r00","a_bytes",""]
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]
  lost ["r25","a_text",""]
  lost ["r26","a_text"," "]
  lost ["r34","a_text","\ufeffa"]
  new ["r34","a_text","a"]
corrected: It took the quotes around one cell for a habit, and lost values that the file has.
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]
$ import console_ndjson exports/console.ndjson
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]

# The release's evidence, with the public keys of both regions.
$ gunzip exports/evidence.json.gz
$ holdfast controls verify exports/evidence.json --keys exports/regions.keys # may grow
  Verified: the evidence is as it was exported.
  It is about cluster four, from 2026-10-05T16:00:07Z until 2027-01-04T16:00:07Z.
  Exported by ada at 2027-01-04T16:00:07Z, as signed in holdfast/four/eu/0.
  Countersigned by holdfast/four/us at 2027-01-04T16:00:07Z.
  134 measures: 1 satisfied, 0 in part, 78 no-evidence, 55 failed, 0 waiting, 0 not-applicable, 0 risk-accepted
