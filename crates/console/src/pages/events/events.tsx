// The search page: words, SQL, or a hunt with a rule.

import { useMemo, useState } from "preact/hooks";
import { useSession } from "../../api/session";
import { DAY_MS, HOUR_MS, inputTime, MINUTE_MS, parseTime } from "../../lib/format";
import { go, here, link, type Params } from "../../lib/route";
import { Filter, Form, Input, oneOf, Submit, Textarea } from "../../ui/form";
import { Heading, Tabs } from "../../ui/parts";
import { Hunt, HuntFields } from "./hunt";
import type { Scope } from "./job";
import { Results } from "./results";
import { Saved } from "./saved";
import { SQL_EXAMPLE, SqlResult } from "./sql";

const MODES = { words: "Words", sql: "SQL", hunt: "Hunt" };
const SPANS_MS = new Map([
  ["15 minutes", 15 * MINUTE_MS],
  ["1 hour", HOUR_MS],
  ["4 hours", 4 * HOUR_MS],
  ["24 hours", DAY_MS],
  ["7 days", 7 * DAY_MS],
  ["30 days", 30 * DAY_MS],
  ["1 year", 365 * DAY_MS],
]);
const CUSTOM = "from … to";

export function Events({ params }: { params: Params }) {
  const { searchesAllTenants } = useSession();
  const mode = oneOf(["sql", "hunt"], params.mode) ?? "words";
  const dialect = mode === "sql" ? oneOf(["postgresql", "legacy"], params.dialect) : undefined;
  const { q = mode === "sql" ? SQL_EXAMPLE : "", last = "24 hours", from, to } = params;
  // Submitting the same search again moves "now", and runs it again.
  const [round, setRound] = useState(0);
  const key = JSON.stringify([params, round]);
  const nowMs = useMemo(Date.now, [key]);
  const scope: Scope = {
    tenant: searchesAllTenants ? (params.tenant ?? "*") : undefined,
    from_ms: from ? Number(from) : nowMs - (SPANS_MS.get(last) ?? DAY_MS),
    to_ms: to ? Number(to) : nowMs,
  };

  function submit({ last, from, to, ...rest }: Params) {
    const span =
      last === CUSTOM ? { from: parseTime(from) ?? scope.from_ms, to: parseTime(to) ?? scope.to_ms } : { last };
    go(link("events", { mode, dialect, ...rest, ...span }));
    setRound(round + 1);
  }

  return (
    <>
      <Heading title="Events">
        <Tabs
          label="Kind of search"
          tabs={MODES}
          current={mode}
          to={(mode) => here({ mode, q: null, rule: null, dialect: null })}
        />
        {mode !== "hunt" && <Saved language={mode} text={q} dialect={dialect} />}
      </Heading>
      <Form class="filters" run={submit}>
        {mode === "words" && (
          <Input
            label="Search terms"
            name="q"
            class="mono"
            initial={q}
            placeholder={'user:ann not status:success address:10.0.0.0/8 "session opened"'}
            data-search
          />
        )}
        {mode === "sql" && (
          <Textarea
            label="SELECT over the table events (Ctrl+Enter runs it)"
            name="q"
            class="mono"
            initial={q}
            spellcheck={false}
            data-search
          />
        )}
        {mode === "hunt" && <HuntFields params={params} />}
        {searchesAllTenants && (
          <Input label="Tenant" name="tenant" initial={params.tenant} placeholder="all" size={10} />
        )}
        <Filter label="Time" name="last" initial={from ? CUSTOM : last} options={[...SPANS_MS.keys(), CUSTOM]} />
        {from && <Input label="From" name="from" type="datetime-local" step={1} initial={inputTime(scope.from_ms)} />}
        {from && <Input label="To" name="to" type="datetime-local" step={1} initial={inputTime(scope.to_ms + 999)} />}
        <Submit>{mode === "hunt" ? "Hunt" : "Search"}</Submit>
      </Form>
      {mode === "words" && <Results key={key} query={q} scope={scope} />}
      {mode === "sql" && <SqlResult key={key} sql={q} dialect={dialect} scope={scope} />}
      {mode === "hunt" && (q || params.rule) && <Hunt key={key} params={params} scope={scope} />}
    </>
  );
}
