// The exceptions that this node has loaded.

import { api, body, type Schema } from "../../api/client";
import { count, MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Badge, Empty, Loaded, Table } from "../../ui/parts";

type Exception = Schema<"RuleException">;

async function readAll(signal: AbortSignal) {
  const all: Exception[] = [];
  for (let page_token: string | undefined; ; ) {
    const page = await body(
      api.GET("/v1/detection/exceptions", { params: { query: { limit: 500, page_token } }, signal }),
    );
    all.push(...page.exceptions);
    if (!page.next_page_token) return all;
    page_token = page.next_page_token;
  }
}

export function Exceptions({ isShown, empty }: { isShown: (exception: Exception) => boolean; empty: string }) {
  const load = useLoad(readAll, [], MINUTE_MS);
  return (
    <Loaded load={load}>
      {(all) =>
        all.some(isShown) ? (
          <Table class="stacked" columns={["Exception", "Rules", "File"]}>
            {all.filter(isShown).map(({ title, description, rules, narrowed, file, line }, index) => (
              <tr key={index}>
                <td class="verbatim">
                  <b>{title}</b> <span class="muted">{description}</span>
                </td>
                <td>
                  <span class="row">
                    {rules?.map((rule) => (
                      <a key={rule} href={link("rules", { rule })}>
                        {rule}
                      </a>
                    )) ?? `${count(narrowed, "rule")} of its log source`}
                    {!narrowed && <Badge tone="warn">no effect</Badge>}
                  </span>
                </td>
                <td class="message">{`${file}:${line}`}</td>
              </tr>
            ))}
          </Table>
        ) : (
          <Empty>{empty}</Empty>
        )
      }
    </Loaded>
  );
}
