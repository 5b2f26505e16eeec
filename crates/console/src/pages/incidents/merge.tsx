// The dialog that merges incidents.

import { api, body } from "../../api/client";
import { count, shortId } from "../../lib/format";
import { showDialog } from "../../ui/dialog";
import { Input, Select } from "../../ui/form";
import { toast } from "../../ui/toast";

/** Merges several incidents into the first. For a single one, it asks which open incident is to join it. */
export async function showMergeDialog([id = "", ...others]: string[], done: () => void) {
  const choice = others.length ? (
    <p>{count(others.length, "other incident")} will be merged into it.</p>
  ) : (
    <Select label="Incident to merge" name="other" options={await candidates(id)} />
  );
  showDialog({
    title: `Merge into ${shortId(id)}`,
    content: (
      <>
        {choice}
        <Input label="Reason" name="why" />
        <p class="muted">A merge can be undone in the timeline.</p>
      </>
    ),
    submit: "Merge",
    async run({ other, why }) {
      const incidents = other ? [other] : others;
      await api.POST("/v1/incidents/{id}/merge", { params: { path: { id } }, body: { incidents, why } }).finally(done);
      toast(`Merged into ${shortId(id)}`);
    },
  });
}

async function candidates(id: string) {
  const query = { status: "open", sort: "updated", limit: 500 } as const;
  const { incidents } = await body(api.GET("/v1/incidents", { params: { query } }));
  const labels = incidents
    .filter((other) => other.id !== id)
    .map(({ id, title, about }) => {
      const entities = about.slice(0, 2).map(({ first }) => first[0]?.entity);
      return [id, [title, ...entities, shortId(id)].join(" · ")];
    });
  if (!labels.length) throw new Error("There is no other open incident.");
  return Object.fromEntries(labels);
}
