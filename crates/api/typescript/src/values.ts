// Values of JavaScript as the API takes them, in bodies, filters and paths.

export type Value = string | number | bigint | boolean | Date | null;

/** A text such as `city = "Basel" AND name = "An*"`, or the exact values of some fields. */
export type Filter = string | Record<string, Value>;

export function json(value: unknown): string {
  return JSON.stringify(value, (_, inner) => {
    if (typeof inner === "bigint") return inner.toString();
    return inner instanceof Uint8Array ? btoa(Array.from(inner, (byte) => String.fromCharCode(byte)).join("")) : inner;
  });
}

/** Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it. */
export function literal(value: Value, { prefix = false } = {}): string {
  if (typeof value === "bigint") return value.toString();
  if (typeof value !== "string") return json(value);
  // A star at the end would stand for anything.
  return json(prefix ? `${value}*` : value.replace(/\*$/, "\\*"));
}

export function filterText(filter: Filter | undefined): string | undefined {
  if (typeof filter !== "object") return filter || undefined;
  const conditions = Object.entries(filter).map(([name, value]) => `${name} = ${literal(value)}`);
  return conditions.join(" AND ") || undefined;
}

/** Returns a name or key as it stands in a path. */
export function segment(text: string): string {
  // `fetch` would resolve these, and address something else.
  if (/^\.{0,2}$/.test(text)) throw new RangeError(`"${text}" cannot be part of a path`);
  return encodeURIComponent(text);
}
