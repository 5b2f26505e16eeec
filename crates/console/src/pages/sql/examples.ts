// Queries to begin with, made from the fields of a table. Names have quotes, because any may be a keyword.

import { isNumeric, type TableView } from "../data/values";

/** Returns the queries by their titles. */
export function examples({ name, fields, indexes }: TableView): Record<string, string> {
  const from = `FROM "${name}"`;
  const texts = fields.filter(({ kind }) => kind === "text");
  // A field that has allowed values, or leads an index of several, is likely to have few values.
  const leader = indexes.find((index) => index.fields.length > 1)?.fields[0] ?? indexes[0]?.fields[0];
  const group = (texts.find((field) => field.enum?.length) ?? texts.find(({ name }) => name === leader) ?? texts[0])
    ?.name;
  const time = fields.find(({ kind }) => kind === "time" || kind === "date");
  const amount = fields.find(({ kind }) => isNumeric(kind))?.name;
  const [what, sum] = amount ? [amount, `sum("${amount}") AS "sum of ${amount}"`] : ["records", "count(*) AS records"];
  const day = time && `${time.kind === "time" ? `date_trunc('day', "${time.name}")` : `"${time.name}"`} AS "day"`;
  const found: Record<string, string> = { "First rows": `SELECT * ${from} LIMIT 20` };
  if (group) {
    found[`Records by ${group}`] =
      `SELECT "${group}", count(*) AS records\n${from}\nGROUP BY 1 ORDER BY 2 DESC LIMIT 20`;
  }
  if (day) found["Records by day"] = `SELECT ${day}, count(*) AS records\n${from}\nGROUP BY 1 ORDER BY 1`;
  if (day && group) {
    found[`Daily ${what} by ${group}`] = `SELECT ${day}, "${group}", ${sum}\n${from}\nGROUP BY 1, 2 ORDER BY 1, 2`;
  }
  return found;
}
