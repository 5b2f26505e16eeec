// Values of JavaScript as the API takes them, in bodies, filters and paths.

export type Value = string | number | bigint | boolean | Date | null;

/** A text such as `city = "Basel" AND name = "An*"`, or exact values of fields; a list means any of them. */
export type Filter = string | Record<string, Value | readonly Value[]>;

/** The types that JSON would turn into `null` or `{}`, or leave out. */
const LOST = ["Function", "AsyncFunction", "Symbol", "Map", "Set", "Promise", "ArrayBuffer"];
const COMPARABLE = ["String", "Number", "BigInt", "Boolean", "Date", "Null", "Uint8Array"];

const typeOf = (value: unknown) => Object.prototype.toString.call(value).slice("[object ".length, -1);

/** Returns a value as JSON. Throws `TypeError` instead of writing something else in its place. */
export function json(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name, converted) {
    // `toJSON` has already made `null` of an invalid date, and an object of Node's `Buffer`.
    const given = this[name];
    const type = typeOf(given);
    const refuse = (what: unknown) => new TypeError(`${name ? `${name}: ` : ""}${what} cannot be sent as a value`);
    if ((type === "Number" || type === "Date") && !Number.isFinite(Number(given))) throw refuse(given);
    if (LOST.includes(typeOf(converted))) throw refuse(`the type ${type}`);
    if (given === undefined && Array.isArray(this)) throw refuse("undefined in a list");
    if (given instanceof Uint8Array) return btoa(Array.from(given, (byte) => String.fromCharCode(byte)).join(""));
    return typeof converted === "bigint" ? converted.toString() : converted;
  });
}

/** Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it. */
export function literal(value: Value, { prefix = false } = {}): string {
  if (!COMPARABLE.includes(typeOf(value))) {
    throw new TypeError(`a filter cannot hold the type ${typeOf(value)}: give a text, number, boolean, Date or null`);
  }
  if (typeof value === "bigint") return value.toString();
  if (typeof value !== "string") return json(value);
  // A star at the end would stand for anything.
  return json(prefix ? `${value}*` : value.replace(/\*$/, "\\*"));
}

export function filterText(filter: Filter | undefined): string | undefined {
  if (filter === undefined || typeof filter === "string") return filter || undefined;
  if (typeOf(filter) !== "Object") {
    throw new TypeError(`a filter cannot have the type ${typeOf(filter)}: give a text or a plain object`);
  }
  return Object.entries(filter).map(comparison).join(" AND ") || undefined;
}

/** Returns the condition of a write. An empty one would let every write through. */
export function conditionText(condition: Filter | undefined): string | undefined {
  const text = filterText(condition);
  if (condition !== undefined && !text?.trim())
    throw new RangeError("`if` is empty: give a condition, or leave it out");
  return text;
}

function comparison([name, values]: [string, Value | readonly Value[]]): string {
  if (values === undefined) throw new TypeError(`${name} is undefined in the filter: give a value, or null for none`);
  if (!Array.isArray(values)) return `${name} = ${literal(values as Value)}`;
  if (values.length === 0) throw new RangeError(`the list for ${name} is empty: give at least one value`);
  return `${name} IN (${Array.from(values, (value) => literal(value)).join(", ")})`;
}

/** Returns a name or key as it stands in a path. */
export function segment(text: string): string {
  // `fetch` would resolve these, and address something else.
  if (/^\.{0,2}$/.test(text)) throw new RangeError(`"${text}" cannot be part of a path`);
  return encodeURIComponent(text);
}
