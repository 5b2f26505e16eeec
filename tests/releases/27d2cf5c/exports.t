# The files in exports/ are the release's own. An import prints the values in which it differs from what `write` gave.
$ . "$RELEASE/../exports/shell.sh"
$ import() { holdfast records import $2 --table acme/$1 --key key "${@:3}" >&2; differences written $1; }
$ as tina
$ create written csv stated ndjson parquet
  written
  csv
  stated
  ndjson
  parquet
$ as ann
$ write written
  51
$ grep -av '4\.41135E+11' exports/awkward.csv > plain.csv
$ import csv plain.csv
  lost [" a ","n","43"]
  lost ["4.41135E+11","n","47"]
  lost ["Mu\u0308ller","n","48"]
  new ["M\u00fcller","n","48"]
  new ["a","n","43"]
  lost ["r00","a_bytes",""]
  lost ["r02","a_list",["Mu\u0308ller","'=1"]]
  new ["r02","a_list",["M\u00fcller","'=1"]]
  lost ["r25","a_text",""]
  lost ["r26","a_text"," "]
  lost ["r29","a_text","4.41135E+11"]
  lost ["r29","n","29"]
  lost ["r32","a_text","Mu\u0308ller"]
  new ["r32","a_text","M\u00fcller"]
corrected: It lost values that the file has. The file has the last digit of r04 wrong.
  lost ["4.41135E+11","n","47"]
  lost ["r00","a_bytes",""]
  lost ["r04","a_float",123456789012345670000]
  new ["r04","a_float",123456789012345680000]
  lost ["r25","a_text",""]
  lost ["r29","a_text","4.41135E+11"]
  lost ["r29","n","29"]
# A shortened number looks like the work of a spreadsheet, so later releases need an option.
$ import stated exports/awkward.csv $(holdfast records import --help | grep -om1 -e --old-export)
  lost [" a ","n","43"]
  lost ["Mu\u0308ller","n","48"]
  new ["M\u00fcller","n","48"]
  new ["a","n","43"]
  lost ["r00","a_bytes",""]
  lost ["r02","a_list",["Mu\u0308ller","'=1"]]
  new ["r02","a_list",["M\u00fcller","'=1"]]
  lost ["r25","a_text",""]
  lost ["r26","a_text"," "]
  lost ["r32","a_text","Mu\u0308ller"]
  new ["r32","a_text","M\u00fcller"]
corrected: It lost values that the file has. The file has the last digit of r04 wrong.
  lost ["r00","a_bytes",""]
  lost ["r04","a_float",123456789012345670000]
  new ["r04","a_float",123456789012345680000]
  lost ["r25","a_text",""]
$ import ndjson exports/awkward.ndjson
  lost ["Mu\u0308ller","n","48"]
  new ["M\u00fcller","n","48"]
  lost ["r00","a_bytes",""]
  lost ["r02","a_list",["Mu\u0308ller","'=1"]]
  new ["r02","a_list",["M\u00fcller","'=1"]]
  lost ["r32","a_text","Mu\u0308ller"]
  new ["r32","a_text","M\u00fcller"]
corrected: It lost values that the file has. The file has the last digit of r04 wrong.
  lost ["Mu\u0308ller","n","48"]
  new ["M\u00fcller","n","48"]
  lost ["r02","a_list",["Mu\u0308ller","'=1"]]
  new ["r02","a_list",["M\u00fcller","'=1"]]
  lost ["r04","a_float",123456789012345670000]
  new ["r04","a_float",123456789012345680000]
  lost ["r32","a_text","Mu\u0308ller"]
  new ["r32","a_text","M\u00fcller"]
$ import parquet exports/awkward.parquet
  lost ["r00","a_bytes",""]
  lost ["r00","a_decimal","1.250"]
  new ["r00","a_decimal","1.25"]
  lost ["r01","a_decimal","15.000"]
  new ["r01","a_decimal","15"]
  lost ["r03","a_decimal","-100.500"]
  new ["r03","a_decimal","-100.5"]
  lost ["r04","a_float",123456789012345680000]
  lost ["r04","a_text","#N/A"]
  lost ["r04","a_time","300000000000000"]
  lost ["r04","n","4"]
corrected: It lost values that the file has. The file has the last digit of r04 wrong.
  lost ["r00","a_decimal","1.250"]
  new ["r00","a_decimal","1.25"]
  lost ["r01","a_decimal","15.000"]
  new ["r01","a_decimal","15"]
  lost ["r03","a_decimal","-100.500"]
  new ["r03","a_decimal","-100.5"]
  lost ["r04","a_float",123456789012345670000]
  new ["r04","a_float",123456789012345680000]
