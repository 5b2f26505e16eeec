# Programs for the release's clients.
$ as tina
$ ask /v1/tenants/acme/tables -d '{"name":"samples","indexes":[["name"]],"history_days":1,"fields":[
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
$ python3 - <<'END'
> import asyncio
> import holdfast
> async def main():
>     async with holdfast.connect_async() as cluster:
>         table = cluster.table("acme", "samples")
>         await cluster.transact("acme", [{"op": "put", "table": "samples", "key": "p3", "fields": {"at": "1799000001"}}])
>         await table.upsert("p3", {"name": "Cy"}, add={"hits": 1})
>         print(sorted((await table.lookup(["p3", "none"]))["p3"].fields.items()))
>         print([record.fields async for record in table.export({"name": ["Eve", "Bob"]}, fields=["at"])])
>         print(await cluster.sql("acme", "SELECT at, day, price, sound FROM samples WHERE key = 'p1'"))
> asyncio.run(main())
> END
  [('at', 1799000001), ('hits', 1), ('name', 'Cy')]
  [{'at': 1797552000000}, {'at': 1799000001}]
  [{'at': 1797552000000, 'day': '2026-12-18', 'price': '1.25', 'sound': 'AP8='}]
$ mkdir node_modules && ln -s "$CLIENTS/typescript" node_modules/holdfast
$ run() { NODE_EXTRA_CA_CERTS=$HOLDFAST_CA node --input-type=module; }
$ run <<'END'
> import { connect } from "holdfast";
> const table = connect().table("acme", "samples");
> await table.create("t1", { name: "Di", at: new Date(1797555600000), sound: Uint8Array.of(0, 255), ns: 7n, info: { id: 7n } });
> await table.create("t2", { at: 1799000001, ratio: 1e18 });
> for (const key of ["t1", "t2"]) console.log(JSON.stringify((await table.get(key)).fields));
> for await (const { key } of table.export({ ratio: 1e18 })) console.log(key);
> END
  {"at":1797555600000,"info":{"id":"7"},"name":"Di","ns":7,"sound":"AP8="}
  {"at":1799000001,"ratio":1000000000000000000}
  t2
$ run <<'END'
> import { connect } from "holdfast";
> const table = connect({ timeoutMs: 60000, tenant: "acme" }).table("acme", "samples");
> const ns = 1797555600123 * 1e6;
> await table.create("t3", { ns, info: { ns } }, undefined);
> await table.create({ toString: () => "t4" }, { name: "Ed" });
> console.log((await table.get("t3", { values: "text" })).fields.ns);
> console.log((await Promise.all(["t1", "t4"].map(table.get.bind(table)))).map(({ fields }) => fields.name).join());
> await Promise.all(["t4"].map(table.delete.bind(table)));
> console.log(await table.get("t4"));
> END
  1797555600123000000
  Di,Ed
  null
# The next release reads these numbers as a bigint, so a program has to choose.
$ HOLDFAST_LARGE_INTEGERS=number run <<'END'
> import { connect } from "holdfast";
> const table = connect().table("acme", "samples");
> await table.update("t3", { ns: 1797555600123456789 });
> const { fields } = await table.get("t3");
> console.log(fields.ns / 1e6, JSON.stringify(fields));
> END
  1797555600123.4568 {"info":{"ns":1797555600123000000},"ns":1797555600123456800}
