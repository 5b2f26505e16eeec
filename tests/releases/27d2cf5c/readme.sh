./dev holdfast dev    # a cluster of one node, with a tenant, a user, a table and records

./dev demo            # three regions of three nodes on this machine: write, kill, detect, verify
./dev test            # everything that must be green

RECORD=$HOLDFAST_API/v1/tenants/acme/tables/contacts/records/c-9
ask -X PUT $RECORD -d '{"fields":{"name":"Barbara","city":"Boston"}}'
ask -X PATCH $RECORD -H 'if-match: *' -d '{"set":{"city":"Basel"},"increment":{"visits":1}}'
ask $RECORD

TABLE=$HOLDFAST_API/v1/tenants/acme/tables/contacts
ask -X PATCH $TABLE -d '{"add_indexes":[["city","name"]]}'
ask -G $TABLE/records --data-urlencode 'filter=city = "Basel"'

SECRET=$(holdfast programs create acme-billing --tenant acme --role agent --table contacts)
HOLDFAST_TOKEN=$SECRET ask $RECORD

ask "$HOLDFAST_API/v1/audit/entries?tenant=acme&key=c-9"

for try in 1 2 3 4 5; do ask $HOLDFAST_API/v1/sessions -d '{"login":"dev","password":"A-Guess-1-Of-Many"}'; done
export HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN
holdfast alerts list
holdfast incidents list
