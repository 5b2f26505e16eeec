./dev holdfast dev    # one node with sample data
./dev test            # everything that must be green

holdfast records put acme/contacts c-9 name=Barbara city=Boston
holdfast records get acme/contacts c-9

RECORD=$HOLDFAST_API/v1/tenants/acme/tables/contacts/records/c-9
ask -X PATCH $RECORD -H 'if-match: *' -d '{"set":{"city":"Basel"},"increment":{"visits":1}}'

holdfast tables change acme/contacts --add-index city,name
holdfast records find acme/contacts 'city = "Basel"'

SECRET=$(holdfast service-accounts create acme-billing --role agent --table acme/contacts)
HOLDFAST_TOKEN=$SECRET ask $RECORD

holdfast audit list --table acme/contacts --key c-9

for try in 1 2 3 4 5; do ask $HOLDFAST_API/v1/sessions -d '{"login":"dev","password":"A-Guess-1-Of-Many"}'; done
HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN holdfast alerts list
HOLDFAST_TOKEN=$HOLDFAST_SOC_TOKEN holdfast incidents list
