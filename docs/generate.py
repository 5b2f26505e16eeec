#!/usr/bin/env python3
"""Writes the configuration keys, the invariants and the inventory of the manual from the Rust sources.

A generated part begins with `<!-- keys FILE TYPE -->`, `<!-- invariants TOPIC -->` or `<!-- duty NAME -->`, and ends
with `<!-- end -->`.
With `--check` it only says whether the pages are up to date.
"""

import re
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGES = ["docs/reference/configuration.md", "docs/invariants.md", "docs/reference/inventory.md"]
PART = re.compile(r"(<!-- (keys|invariants|duty) ([^\n]+) -->\n).*?(?=<!-- end -->)", re.DOTALL)
FIELD = re.compile(r"((?: +///.*\n)*)((?: +#.*\n)*) +(?:pub\S* )?(\w+): (.+),\n")
INVARIANT = re.compile(r"// Invariant \((\w+)\): (?=([\s\S]+?)\.\n[\s\S]*?\bfn (\w+))")
LITERAL = r'(true|false|"[^"]*"|\[[\d, ]+\]|\d[\d_.]*)(?:\.into\(\))?\s*[,}]'


def unwrap(comment: str) -> str:
    """Join the lines of a comment."""
    return " ".join(line.strip().lstrip("/").strip() for line in comment.splitlines())


def default(source: str, struct: str, field: re.Match[str]) -> str:
    """Return the default of a field. Unless it is a literal or empty, the field's comment must state it."""
    comment, attributes, key, kind = field.groups()
    block = re.search(rf"impl Default for {struct} {{.*?\n}}", source, re.DOTALL)
    if function := re.search(r'default = "(?:\w+::)?(\w+)"', attributes):
        value = re.search(rf"fn {function[1]}\(\).*{{\s*{LITERAL}", source)
    else:
        value = re.search(rf"\b{key}: {LITERAL}", block[0]) if block else None
    if value:
        return "`" + re.sub(r"(?<=\d)_", "", value[1]) + "`"
    is_optional = block or "default" in attributes or re.search(rf", default\b.*\n.*struct {struct} ", source)
    if not is_optional and not kind.startswith("Option<"):
        return "required"
    if "<" not in kind and "default" not in comment:
        sys.exit(f"{struct}.{key}: state the default in its comment")
    return ""


def keys(path: str, struct: str, page: str) -> str:
    """Return the table of a type's keys, without those that have a section on the page."""
    source = (ROOT / path).read_text()
    body = re.search(rf"struct {struct} {{\n(.*?\n)}}", source, re.DOTALL)
    if not body:
        sys.exit(f"{path} has no struct {struct}")
    table = "| key | default | meaning |\n|---|---|---|\n"
    for field in FIELD.finditer(body[1]):
        comment, attributes, key, kind = field.groups()
        inner = re.findall(r"\w+", kind)[-1]
        if "serde(skip)" in attributes or f" {inner} -->" in page:
            continue
        if not comment:
            sys.exit(f"{struct}.{key}: describe the key in a comment")
        table += f"| `{key}` | {default(source, struct, field)} | {unwrap(comment)} |\n"
    return table


def invariants() -> dict[str, str]:
    """Return for each topic the list of its comments `// Invariant (TOPIC): CLAIM.`, with the function below each."""
    lists: dict[str, str] = defaultdict(str)
    for path in sorted(path for folder in ["chaos", "crates", "tests"] for path in (ROOT / folder).rglob("*.rs")):
        for topic, claim, function in INVARIANT.findall(path.read_text()):
            lists[topic] += f"- {unwrap(claim)}: [`{function}`](../{path.relative_to(ROOT)})\n"
    return lists


def duty(name: str) -> str:
    """Return the table of the rules that the places have for a duty."""
    source = (ROOT / "crates/machine/src/inventory.rs").read_text()
    table = "| place | rule |\n|---|---|\n"
    for place, rules in re.findall(r'^    \w+ "(.+)" {\n([^}]+)}', source, re.MULTILINE):
        rule = re.search(rf'\b{name}: (Enforced|Exempt)\("(.+)"\),', rules)
        if not rule:
            sys.exit(f"the inventory has no line for {name} in {place}")
        table += f"| {place} | {'**No:** ' if rule[1] == 'Exempt' else ''}{rule[2]} |\n"
    return table


def main() -> None:
    """Write or check the pages."""
    lists = invariants()

    def fill(part: re.Match[str]) -> str:
        if part[2] == "keys":
            path, struct = part[3].split()
            return part[1] + keys(path, struct, part.string)
        if part[2] == "duty":
            return part[1] + duty(part[3])
        return part[1] + (lists.pop(part[3], "") or sys.exit(f"no invariant has the topic {part[3]}"))

    for name in PAGES:
        old = (ROOT / name).read_text()
        new = PART.sub(fill, old)
        if new != old:
            if "--check" in sys.argv:
                sys.exit(f"{name} is out of date: run docs/generate.py")
            (ROOT / name).write_text(new)
    if lists:
        sys.exit(f"no page has the invariants of: {', '.join(lists)}")


if __name__ == "__main__":
    main()
