./dev demo    # three regions of three nodes on this machine: write, kill, detect, verify
./dev test    # everything that must be green

./dev build
PATH=${CARGO_TARGET_DIR:-${HOLDFAST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast}/target}/release:$PATH

holdfast init try --regions eu --nodes 1 --rules cluster/rules
holdfast start --config try/nodes/eu-1/node.toml --first --bootstrap try/bootstrap.toml 2>try/log &

API=https://127.0.0.1:7401
ask() { curl -sS --cacert try/ca.pem -H 'content-type: application/json' "$@"; echo; }
token() { grep -o '"token":"[^"]*"' | cut -d'"' -f4; }
secret() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" try/bootstrap.toml; }
until curl -sf http://127.0.0.1:7402/readyz; do sleep 0.2; done

ADA=$(ask $API/v1/sessions -d "{\"login\":\"$(secret login)\",\"password\":\"$(secret password)\",\"totp\":\"$(holdfast totp $(secret totp))\"}" | token)

ask $API/v1/tenants -H "authorization: Bearer $ADA" -d '{"name":"acme"}'
TINA=$(ask $API/v1/users -H "authorization: Bearer $ADA" -d '{"login":"tina","person":"Tina Tenner","tenant":"acme",
  "password":"Correct-Horse-7-Battery","grants":[{"role":"tenant-admin"}]}' | grep -o 'secret=[A-Z2-7]*' | cut -d= -f2)
ask $API/v1/users -H "authorization: Bearer $ADA" -d '{"login":"ann","person":"Ann Agent","tenant":"acme",
  "password":"Correct-Horse-8-Battery","grants":[{"role":"agent"}]}'

fresh() { local now; while now=$(holdfast totp "$1"); [ "$now" = "$(cat try/code 2>/dev/null)" ]; do sleep 1; done; echo "$now" | tee try/code; }
T=$(ask $API/v1/sessions -d "{\"login\":\"tina\",\"password\":\"Correct-Horse-7-Battery\",\"totp\":\"$(fresh $TINA)\"}" | token)
ask -X PUT $API/v1/me/password -H "authorization: Bearer $T" -d "{\"current\":\"Correct-Horse-7-Battery\",\"new\":\"Better-Horse-7-Battery\",\"totp\":\"$(fresh $TINA)\"}"
T=$(ask $API/v1/sessions -d "{\"login\":\"tina\",\"password\":\"Better-Horse-7-Battery\",\"totp\":\"$(fresh $TINA)\"}" | token)
ask $API/v1/tenants/acme/tables -H "authorization: Bearer $T" -d '{"name":"contacts","fields":[
  {"name":"name","kind":"text"},{"name":"city","kind":"text"},{"name":"visits","kind":"int","merge":"counter"}]}'

A=$(ask $API/v1/sessions -d '{"login":"ann","password":"Correct-Horse-8-Battery"}' | token)
ask -X PUT $API/v1/me/password -H "authorization: Bearer $A" -d '{"current":"Correct-Horse-8-Battery","new":"Better-Horse-8-Battery"}'
A=$(ask $API/v1/sessions -d '{"login":"ann","password":"Better-Horse-8-Battery"}' | token)
RECORD=$API/v1/tenants/acme/tables/contacts/records/c-1
ask -X PUT $RECORD -H "authorization: Bearer $A" -d '{"fields":{"name":"Grace","city":"Bern"}}'
ask -X PATCH $RECORD -H "authorization: Bearer $A" -H 'if-match: *' -d '{"set":{"city":"Basel"},"increment":{"visits":1}}'
ask $RECORD -H "authorization: Bearer $A"

ask "$API/v1/audit/entries?tenant=acme&key=c-1" -H "authorization: Bearer $ADA"
holdfast audit verify --api $API --ca try/ca.pem --token "$ADA"
holdfast cluster status --api $API --ca try/ca.pem --token "$ADA"

for try in 1 2 3 4 5; do ask $API/v1/sessions -d '{"login":"mallory","password":"A-Guess-1-Of-Many"}'; done
sleep 3
holdfast alerts list --api $API --ca try/ca.pem --token "$ADA"
holdfast incidents list --api $API --ca try/ca.pem --token "$ADA"
holdfast detection status --api $API --ca try/ca.pem --token "$ADA"
