# Programs for the release's clients.
$ as tina
$ ask /v1/tenants/acme/tables -d '{"name":"samples","indexes":[["name"]],"fields":[
>   {"name":"name","kind":"text"},{"name":"ns","kind":"int"},{"name":"at","kind":"time"},{"name":"day","kind":"date"},
>   {"name":"price","kind":"decimal"},{"name":"sound","kind":"bytes"},{"name":"ratio","kind":"float"},
>   {"name":"info","kind":"map"},{"name":"hits","kind":"int","merge":"counter"}]}' | jq -r .name
  samples
$ as ann
$ await '^true' eval 'ask /v1/tenants/acme/tables/samples | jq ".indexes[0].ready"'
$ export PYTHONPATH=$CLIENTS/python/src PYTHONDONTWRITEBYTECODE=1
$ python3 - <<'END'
> from datetime import UTC, date, datetime
> from decimal import Decimal
> import holdfast
> from holdfast.cluster import Answer, HoldfastError, OutcomeUnknownError, UnavailableError
> from holdfast.table import where
> cluster = holdfast.connect()
> table = cluster.table("acme", "samples")
> position = table.position()
> etag = table.create("p1", {"name": "Ann", "ns": 2**62 + 1, "at": datetime(2026, 12, 18, tzinfo=UTC),
>     "day": date(2026, 12, 18), "price": Decimal("1.250"), "sound": b"\0\xff", "ratio": 2.0, "info": {"a": [1]}})
> table.update("p1", {"name": "Eve"}, add={"hits": 2}, etag=etag)
> print(sorted(table.get("p1").fields.items()))
> table.create("p2", {"name": "Bob", "at": 1799000001})
> print(table.get("p2").fields["at"], table.get("none"), where({"name": "Eve"}))
> print([record.key for record in table.find({"name": "Eve"})], table.count('name = "Bob"'), next(table.follow(position)).key)
> try:
>     table.delete("p1", etag)
> except HoldfastError as error:
>     print(error.status, error.kind)
> END
  [('at', 1797552000000), ('day', '2026-12-18'), ('hits', 2), ('info', {'a': [1]}), ('name', 'Eve'), ('ns', 4611686018427387905), ('price', '1.250'), ('ratio', 2.0), ('sound', 'AP8=')]
  1799000001 None name = "Eve"
  ['p1'] 1 p1
  412 precondition-failed
