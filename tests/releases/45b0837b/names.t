# The nodes have the rules in ours/, which count the calls of extensions 3xxx. Later packs have an `outbound_call` too.
$ as sam
$ for extension in 101 3001; do for minute in 1 2 3; do
>   echo '{"time":"2026-12-30T04:0'$minute':00Z","logsource":{"category":"call"},"category":"call","host":"pbx-9",'\
>     '"call":{"direction":"outbound"},"user":{"name":"'$extension'"}}'
> done; done | send
  {"accepted":6,"repeated":0}
$ hunt() {
>   holdfast events hunt --only dialler_burst --from 2026-12-30T04:00:00Z --to 2026-12-30T04:30:00Z --json |
>     jq -c '[.rows[].group_key["user.name"]] | sort'
> }
$ await 3001 hunt; hunt
  ["3001"]
