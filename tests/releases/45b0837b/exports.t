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
$ import console_csv exports/console.csv
  lost [" a ","n","43"]
  lost ["4.41135E+11","n","47"]
  new ["a","n","43"]
  lost ["r00","a_bytes",""]
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]
  lost ["r25","a_text",""]
  lost ["r26","a_text"," "]
  lost ["r29","a_text","4.41135E+11"]
  lost ["r29","n","29"]
  lost ["r30","a_text","4,41135E+11"]
  lost ["r30","n","30"]
  lost ["r34","a_text","\ufeffa"]
  new ["r34","a_text","a"]
corrected: It took the quotes around one cell for a habit, and lost values that the file has.
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]
$ import console_ndjson exports/console.ndjson
  lost ["r01","a_float",-0]
  new ["r01","a_float",0]

# Exports with few awkward cells, and rows that leave out their last cells.
$ as tina
$ FIELDS='[{"name":"note","kind":"text"},{"name":"rate","kind":"decimal"}]' create rates notes grades
  rates
  notes
  grades
$ FIELDS='[{"name":"name","kind":"text"},{"name":"city","kind":"text"}]' create short
  short
$ as ann
$ load() { holdfast records import acme/$1 - >&2 && values $1 | paste -sd' '; }
$ printf '%s\n' key,note,rate a,,1.250 b,,2.375 | load rates
  ["a","rate","1.250"] ["b","rate","2.375"]
$ printf '%s\n' key,note,rate a,20260115.0, "b,\"yes;'-' is no\"," | load notes
  ["a","note","20260115.0"] ["b","note","yes;'-' is no"]
$ printf '%s\n' key,note,rate a,120.0, b,nan, | load grades
  ["a","note","120.0"] ["b","note","nan"]
$ printf '%s\n' key,name,city a,Ann,Bern b,Bob | load short
  ["a","city","Bern"] ["a","name","Ann"] ["b","name","Bob"]

# The release's evidence, with the public keys of both regions.
$ gunzip exports/evidence.json.gz
$ holdfast controls verify exports/evidence.json --keys exports/regions.keys # may grow
  Verified: the evidence is as it was exported.
  It is about cluster three, from 2026-09-30T06:00:04Z until 2026-12-30T06:00:04Z.
  Exported by ada at 2026-12-30T06:00:04Z, as signed in holdfast/three/eu/1.
  Countersigned by holdfast/three/us at 2026-12-30T06:00:04Z.
