"""Draws queries with one right answer: whatever depends on an order gets a total one."""

# ruff: noqa: ANN001, ANN002, ANN201, ANN202, ANN204, D102, D107, INP001, PLR2004, S608
import re
from collections import defaultdict
from pathlib import Path

TABLES = {
    "calls": {"key": "text", "agent": "text", "queue": "text", "secs": "int", "cost": "num", "score": "float"}
    | {"at": "instant", "day": "date", "done": "bool", "tags": "tags", "info": "map", "raw": "bytes"},
    "notes": {"key": "text", "agent": "text", "queue": "text", "secs": "int", "day": "instant", "fee": "num"},
    "empty": {"key": "text", "agent": "text", "secs": "int"},
}
TYPES = ["int", "int", "text", "text", "num", "float", "bool", "instant", "date", "local", "time", "interval"]
JOINS = ["JOIN", "INNER JOIN", "LEFT JOIN", "LEFT OUTER JOIN", "RIGHT JOIN", "RIGHT OUTER JOIN", "FULL JOIN"]
FORMS = defaultdict(list)
for line in Path(__file__).with_name("expressions.txt").read_text().splitlines():
    if line and not line.startswith("#"):
        FORMS[line.split(": ")[0]] += line.split(": ", 1)[1].split(" ; ")


def side(text, number):
    """Keep one side of each «ours¦theirs»."""
    while "«" in text:
        text = re.sub("«([^«»]*)»", lambda both: both[1].split("¦")[number], text)
    return text


class Query:
    """A scope is a list of (expression, type)."""

    def __init__(self, draw):
        self.draw, self.names, self.parameters = draw, 0, []
        self.tables = {name: list(columns.items()) for name, columns in TABLES.items()}
        self.subqueries_left = draw.choice([0, 1, 1, 2, 3])
        self.has_parameters = self.chance(10)

    def chance(self, percent):
        return self.draw.random() * 100 < percent

    def pick(self, *choices):
        return self.draw.choice(choices)

    def name(self):
        self.names += 1
        return f"t{self.names}"

    def types(self, most):
        return self.draw.choices(TYPES, k=self.draw.randint(1, most))

    def fill(self, form, scope, depth, generic=None):
        generic, numbered = generic or self.pick(*TYPES), {}

        def operand(found):
            kind = found[1].replace("T", generic)
            if found[0] not in numbered or not found[2]:
                if "=" + kind in FORMS:
                    numbered[found[0]] = self.expr(kind, scope, depth - 1)
                else:
                    numbered[found[0]] = self.fill(self.pick(*FORMS[kind]), scope, depth)
            return numbered[found[0]]

        return re.sub(r"\{(=?[a-zT_]+)(\d?)\}", operand, form)

    def constant(self, kind):
        if self.has_parameters and kind in ("int", "num", "text") and self.chance(50):
            value = {"int": 60, "num": 0.35, "text": self.pick("sales", "queue", "x' OR 'a' = 'a")}[kind]
            self.parameters.append(value)
            written = "'" + value.replace("'", "''") + "'" if kind == "text" else value
            return f"«${len(self.parameters)}¦{written}»"
        return "(" + self.fill("{=" + kind + "}", [], 0) + ")"

    def expr(self, kind, scope, depth):
        columns = [name for name, other in scope if other == kind]
        if kind != "inexact" and (depth <= 0 or not FORMS[kind] or (columns and self.chance(25))):
            if not columns and FORMS[kind] and depth == 0 and self.chance(60):
                return "(" + self.fill(self.pick(*FORMS[kind]), scope, 0) + ")"
            return self.pick(*columns) if columns and self.chance(85) else self.constant(kind)
        if self.subqueries_left and kind in TYPES and self.chance(40 if kind == "bool" else 10):
            self.subqueries_left -= 1
            return "(" + self.subquery(kind, [one for one in scope if re.fullmatch(r"\w+\.\w+", one[0])]) + ")"
        if kind in TYPES and self.chance(15):
            return "(" + self.fill(self.pick(*FORMS["T"]), scope, depth, kind) + ")"
        return "(" + self.fill(self.pick(*FORMS[kind]), scope, depth) + ")"

    def varying(self, kind, scope):
        """PostgreSQL takes a bare constant for a position, or refuses it."""
        expr = self.expr(kind, scope, self.pick(0, 0, 1))
        return expr if re.search(r"t\d+\.", expr) else f"coalesce({expr})"

    def subquery(self, kind, scope):
        if kind != "bool":
            if self.chance(50):
                return self.select([kind], scope, "total")
            return f"{self.body([kind], scope)} ORDER BY 1{self.direction()} LIMIT 1{self.pick('', ' OFFSET 1')}"
        if self.chance(35):
            return f"{self.pick('', 'NOT ')}EXISTS ({self.query(self.types(1), scope)})"
        kinds = self.types(self.pick(1, 1, 2))
        left = ", ".join(self.expr(self.related(kind), scope, self.pick(0, 0, 1)) for kind in kinds)
        test = self.fill(self.pick("IN", "NOT IN", "{compare} ANY", "{compare} ALL", "IN", "NOT IN"), [], 0)
        return f"({left}) {test} ({self.select(kinds, scope) if 'A' in test else self.query(kinds, scope)})"

    def related(self, kind):
        return self.pick(kind, {"instant": "date", "date": "instant", "num": "int"}.get(kind, kind))

    def link(self, left, right, operators=("=", "=", "=", "=", "<>", "<", "IS NOT DISTINCT FROM")):
        pairs = [(a, b) for a, kind in left for b, other in right if kind == other and kind in TYPES]
        alike = [(a, b) for a, b in pairs if a.split(".")[-1] == b.split(".")[-1]]
        return f" {self.pick(*operators)} ".join(self.pick(*(alike or pairs))) if pairs else "true"

    def table(self, outer):
        alias = self.name()
        if self.subqueries_left and self.chance(20):
            self.subqueries_left -= 1
            kinds = self.types(3)
            source, columns = f"({self.query(kinds, outer)})", [(f"c{n}", kind) for n, kind in enumerate(kinds)]
        elif self.chance(4):
            rows = ", ".join(self.fill("({int}, {text})", outer, 1) for _ in range(3))
            columns = [(f"{alias}.secs", "int"), (f"{alias}.agent", "text")]
            return f"(VALUES {rows}, (NULL, NULL)) {alias} (secs, agent)", columns
        else:
            source = self.pick("empty", *[name for name in self.tables if name != "empty"] * 9)
            columns = self.tables[source]
        return f"{source} {alias}", [(f"{alias}.{name}", kind) for name, kind in columns]

    def sources(self, outer):
        text, scope = self.table(outer)
        count = self.pick(0, 0, 0, 1, 1, 0 if outer else 2)
        for _ in range(count):
            text, scope = self.join(text, scope, outer, count == 1)
        return text, scope

    def join(self, text, scope, outer, is_only):
        join, alias = self.pick(*JOINS), self.name()
        if self.chance(8):
            call = self.pick("«unnest¦jsonb_array_elements_text»({tags})", "jsonb_object_keys({map})")
            call = f"{self.pick('', 'LATERAL ')}{self.fill(call, scope, 1)} {alias} (v)"
            return f"{text} {self.pick('JOIN', 'LEFT JOIN')} {call} ON true", [*scope, (f"{alias}.v", "text")]
        if self.subqueries_left and self.chance(15):
            self.subqueries_left -= 1
            kinds = self.types(1)
            right = f"{self.pick('JOIN', 'LEFT JOIN')} LATERAL ({self.query(kinds, scope + outer)}) {alias} ON true"
            return f"{text} {right}", [*scope, (f"{alias}.c0", kinds[0])]
        right, more = self.table(outer)
        shared = {name.split(".")[-1] for name, _ in scope} & {name.split(".")[-1] for name, _ in more}
        if is_only and "agent" in shared and self.chance(35):
            using = self.pick(f"{join} {right} USING (agent)", f"{join} {right} USING (secs, agent)")
            using = self.pick(using, using, f"NATURAL {join} {right}")
            return f"{text} {using}", scope + more + [("agent", "text")] * 5
        if self.chance(10):
            return f"{text}{',' if is_only else ' CROSS JOIN'} {right}", scope + more
        on = self.link(scope, more, ["="]) if join == "FULL JOIN" else self.link(scope, more)
        if self.chance(40) and on != "true":
            on += " AND " + self.expr("bool", self.pick(scope, more, more + outer), 1)
        return self.pick("{}", "{}", "({})").format(f"{text} {join} {right} ON {on}"), scope + more

    def direction(self):
        return self.pick("", "", " DESC", " NULLS FIRST", " DESC NULLS LAST")

    def total(self, kind, scope, families, suffix=""):
        forms = [(form, None) for family in families for form in FORMS[f"{family}_{kind}"]] * 2
        if kind != "inexact" and (kind != "bool" or "total" not in families):
            forms += [(form, kind) for family in families for form in FORMS[f"{family}_T"]]
        form, generic = self.pick(*forms)
        if "total" in families and self.chance(20) and not any("(" in name for name, _ in scope):
            suffix = f" FILTER (WHERE {self.expr('bool', scope, 1)}){suffix}"
        return "(" + self.fill(form, scope, self.pick(1, 1, 2), generic).replace("¤", suffix) + ")"

    def window(self, kind, scope, named):
        """Rows that tie in a total order are equal in all columns."""
        scope = [one for one in scope if one[1] not in ("tags", "map")]
        partition = f"PARTITION BY {self.varying(self.pick(*TYPES), scope)}" if self.chance(60) else ""
        if self.chance(15):
            base, other = self.name(), self.name()
            named += [f"{base} AS ({partition})", f"{other} AS «{base}¦({base})»"]
            if self.chance(30):
                return self.total(kind, scope, ["total"], f" OVER {other}")
            partition = base
        by, units, offset = self.pick(*TYPES), self.pick("ROWS", "ROWS", "RANGE", "GROUPS"), "{small}"
        families = ["rank"] if FORMS[f"rank_{kind}"] and self.chance(30) else ["total"]
        if units == "RANGE":
            by = self.pick("int", "num", "float", "date", "instant", "local")
            if by in ("date", "instant", "local"):
                offset = self.pick("INTERVAL '7 days'", "'25 hours'", "INTERVAL '1 hour'")
        order = self.varying(by, scope) + self.direction()
        if units == "ROWS":
            order += "".join(f", {name}" for name, _ in scope)
            families = ["window"] if kind != "inexact" and self.chance(50) else families
        bounds = ["UNBOUNDED PRECEDING", offset + " PRECEDING", "CURRENT ROW", offset + " FOLLOWING"]
        start = self.draw.randrange(4)
        frame = f"{units} BETWEEN {bounds[start]} AND {self.pick(*bounds[max(start, 1) :], 'UNBOUNDED FOLLOWING')}"
        if frame.count(offset + " PRECEDING") == 2 or frame.count(offset + " FOLLOWING") == 2:
            far = "5" if offset == "{small}" else "'8 days'"
            frame = frame.replace(*((f"N {offset}", f"N {far}") if start == 1 else (f"D {offset}", f"D {far}")))
        frame = self.fill(self.pick("", frame, frame, f"{units} {bounds[start % 3]}"), [], 0)
        over = partition if families == ["total"] and self.chance(15) else f"{partition} ORDER BY {order} {frame}"
        return self.total(kind, scope, families, f" OVER ({over})")

    def grouping(self, kinds, scope, has_keys):
        """Return the clauses, and the scope after them."""
        keys = [(self.varying(kind, scope), kind) for kind in self.types(2)] if has_keys else []
        names = ", ".join(key for key, _ in keys)
        after = keys + [(self.total(kind, scope, ["total", "group"]), kind) for kind in kinds]
        clauses = f" GROUP BY {names}" if keys else ""
        # PostgreSQL before 18 computes expressions of keys wrongly in grouping sets, so these get columns.
        if keys and self.chance(30):
            columns = [one for one in scope if one[1] in TYPES and "." in one[0]]
            after[: len(keys)] = keys = self.draw.choices(columns, k=2)
            sets = self.pick(
                "ROLLUP ({0}, {1})", "CUBE ({0}, {1})", "GROUPING SETS (({0}), ({1}), ())", "{0}, CUBE ({1})"
            )
            clauses = " GROUP BY " + self.pick(sets, sets, sets, "({0}, {1})").format(keys[0][0], keys[1][0])
            after.append((f"grouping({keys[1][0]}, {keys[0][0]})", "int"))
        if self.chance(25):
            clauses += " HAVING " + self.pick(
                self.fill("count(*) {compare} {small}", [], 0), self.expr("bool", after, 1)
            )
        return clauses, after

    def select(self, kinds, outer, mode=None):
        sources, scope = self.sources(outer)
        conditions = [self.link(scope, outer)] if outer and self.chance(75) else []
        if self.chance(50):
            conditions.append(self.expr("bool", scope + outer, self.pick(1, 1, 2)))
        clauses = " WHERE " + self.pick(" AND ", " AND ", " OR ").join(conditions) if conditions else ""
        mode, named = mode or self.pick("rows", "rows", "rows", "groups", "groups", "total"), []
        if mode != "rows":
            grouping, scope = self.grouping(kinds, scope, mode == "groups")
            clauses += grouping
        items = []
        for number, kind in enumerate(kinds):
            if mode != "rows" and (kind == "inexact" or (mode == "total" and number == 0)):
                items.append(next(name for name, other in scope if other == kind))
            elif number == 0 and self.chance(25):
                items.append(self.window(kind, [one for one in scope if one[1] != "inexact"], named))
            else:
                items.append(self.expr(kind, scope * 3 + outer, self.pick(0, 0, 1, 2 if mode == "rows" else 0)))
        items = ", ".join(f"{item} AS c{number}" for number, item in enumerate(items))
        distinct = "DISTINCT " if self.chance(12) and "inexact" not in kinds else ""
        return f"SELECT {distinct}{items} FROM {sources}{clauses}{' WINDOW ' + ', '.join(named) if named else ''}"

    def body(self, kinds, outer):
        text = self.select(kinds, outer)
        while self.chance(12):
            others = [self.pick(kind, {"instant": "date", "num": "int"}.get(kind, kind)) for kind in kinds]
            right = f"({self.query(others, outer)})" if self.chance(20) else self.select(others, outer)
            text += f" {self.pick('UNION', 'INTERSECT', 'EXCEPT')}{self.pick('', ' ALL')} {right}"
        return text

    def order(self, kinds):
        return " ORDER BY " + ", ".join(self.pick(f"{n + 1}", f"c{n}") + self.direction() for n in range(len(kinds)))

    def query(self, kinds, outer):
        before, text = dict(self.tables), ""
        if self.subqueries_left and self.chance(10):
            self.subqueries_left -= 1
            name, defined = self.name(), self.types(3)
            text = f"WITH {name} AS ({self.query(defined, outer)}) "
            self.tables[name] = [(f"c{n}", kind) for n, kind in enumerate(defined)]
        text += self.body(kinds, outer)
        self.tables = before
        if self.chance(20):
            limits = ["LIMIT {small}", "LIMIT 2 OFFSET {small}", "OFFSET 1", "FETCH FIRST 2 ROWS WITH TIES"]
            text += self.order(kinds) + " " + self.fill(self.pick(*limits, "LIMIT «1, 3¦3 OFFSET 1»"), [], 0)
        return text

    def report(self, number):
        self.subqueries_left = 0
        scope = [(f"t0.{name}", kind) for name, kind in TABLES["calls"].items()]
        generic = self.pick("int", "text", "bool", "instant", "date")
        return self.fill(FORMS["report"][number % len(FORMS["report"])], scope, 1, generic), False

    def statement(self):
        """Return the text, and whether its rows have an order."""
        scope = [(f"t0.{name}", kind) for name, kind in TABLES["calls"].items()]
        if self.chance(10):
            family = self.pick("ordered", "statement", "statement")
            return self.fill(self.pick(*FORMS[family]), scope, 1), family == "ordered"
        if self.chance(5):
            return self.select(["inexact"], []), False
        if self.chance(35):
            self.subqueries_left = 0
            kinds = [*self.types(5), "bool"]
            items = ", ".join(f"{self.expr(kind, scope, self.pick(1, 2))} AS c{n}" for n, kind in enumerate(kinds))
            text = f"SELECT {items} FROM calls t0"
        else:
            kinds = self.types(3)
            text = self.query(kinds, [])
        # Results have these in forms of their own.
        shown = {"local": "{}::text", "interval": "extract(epoch FROM {})"}
        if any(kind in shown for kind in kinds):
            items = ", ".join(shown.get(kind, "{}").format(f"c{n}") + f" AS c{n}" for n, kind in enumerate(kinds))
            text = f"SELECT {items} FROM ({text}) t"
        is_ordered = self.chance(30) and not re.search(r"(LIMIT|OFFSET|FETCH)[^)]*$", text)
        return text + (self.order(kinds) if is_ordered else ""), is_ordered
