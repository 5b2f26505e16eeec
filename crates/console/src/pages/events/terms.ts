// Terms of the search language, made from values that attackers may have chosen.

/** The fields that name entities. Events of accounts have two users: the one who acts, and the one acted on. */
const FIELDS = new Map([
  ["user", ["user", "actor.user.name", "user.name"]],
  ["session", ["actor.session.uid", "session.uid"]],
  ["badge", ["unmapped.badge"]],
  ["node", ["unmapped.node"]],
  ["region", ["cloud.region"]],
]);

/** Whether the language can name this field. */
export const isSearchable = (field: string) => /^[\w.@-]+$/.test(field);

export function term(field: string, value: string): string {
  return `${field}:${isSearchable(value) ? value : `"${value.replace(/["\\]/g, "\\$&")}"`}`;
}

export const entityTerm = (kind: string, name: string) =>
  (FIELDS.get(kind) ?? [kind]).map((field) => term(field, name)).join(" or ");

/** Narrows a query by a term. Adjacent terms bind more tightly than `or`. */
export const narrowed = (query: string, by: string) => `${/\bor\b/i.test(query) ? `(${query})` : query} ${by}`.trim();
