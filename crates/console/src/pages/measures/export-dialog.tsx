// The dialog that saves a document about the measures.

import { api } from "../../api/client";
import type { paths } from "../../api/schema";
import { DAY_MS } from "../../lib/format";
import type { Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { saveFile } from "../../ui/file";
import { Input, oneOf, Select } from "../../ui/form";

type Format = paths["/v1/controls/exports/{format}"]["get"]["parameters"]["path"]["format"];

const DOCUMENTS: Record<Format, string> = {
  report: "Printable report (HTML)",
  soa: "Statement of applicability (CSV)",
  "article-30": "Record of processing, GDPR article 30 (CSV)",
  evidence: "Signed evidence (JSON)",
  key: "Public audit key of this region",
  "oscal-catalog": "OSCAL catalog",
  "oscal-component-definition": "OSCAL component definition",
  "oscal-assessment-results": "OSCAL assessment results",
};

export const showExportDialog = (tenant?: string) =>
  showDialog({
    title: `Export for ${tenant ?? "the whole cluster"}`,
    content: (
      <>
        <Select label="Document" name="format" options={DOCUMENTS} />
        <Input label="First day" name="from" type="date" />
        <Input label="Last day" name="until" type="date" />
        <p class="muted">By default the period has 91 days and ends now. Filters of the page do not apply.</p>
      </>
    ),
    submit: "Download",
    run: (values) => download(tenant, values),
  });

async function download(tenant: string | undefined, { format, from, until }: Params) {
  const path = { format: oneOf(Object.keys(DOCUMENTS) as Format[], format) ?? "report" };
  const query = {
    tenant,
    from_ms: from ? Date.parse(from) : undefined,
    until_ms: until ? Date.parse(until) + DAY_MS : undefined,
  };
  const { data, response } = await api.GET("/v1/controls/exports/{format}", {
    params: { path, query },
    parseAs: "blob",
  });
  if (!data) throw new Error("the response is empty");
  const name = response.headers.get("content-disposition")?.match(/filename="(.+)"/)?.[1] ?? path.format;
  saveFile(`${tenant ?? "cluster"}-${name}`, data);
}
