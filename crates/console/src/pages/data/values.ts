// Values of fields, as people type them and as files have them. A text that could mean two things is refused.

import type { Schema } from "../../api/client";
import { text } from "../../lib/format";

export type Field = Schema<"FieldSpec">;
export type Kind = Field["kind"];
export type TableView = Schema<"TableView">;

/** The decisions that a text does not contain. */
export interface Notation {
  mark?: "point" | "comma";
  isUtc?: boolean;
}

/** The notation of the console's own inputs. */
export const TYPED: Notation = { mark: "point", isUtc: true };

const TIME = /^(\d{4}-\d\d-\d\d)[T ]((?:[01]\d|2[0-3]):[0-5]\d)(:[0-5]\d(?:\.\d+)?)?(Z|[+-]\d\d:\d\d)?$/;
const BASE64 = /^([A-Za-z\d+/]{4})*([A-Za-z\d+/]{2}==|[A-Za-z\d+/]{3}=)?$/;
/** The strings and numbers of JSON. Strings are matched so that digits inside of them are not. */
const JSON_TOKENS = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;
/** The significant digits that every floating-point number keeps. */
const DIGITS_EXACT = 15;
const EXCERPT_MAX = 60;

export const excerpt = (value: string) => (value.length > EXCERPT_MAX ? `${value.slice(0, EXCERPT_MAX)}…` : value);

export const isNumeric = (kind: string) => ["int", "float", "decimal"].includes(kind);

export const isNested = (kind: string) => kind === "list" || kind === "map";

export const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Returns the name under which files and SQL have the keys of a table. */
export const keyColumn = ({ fields }: TableView) => (fields.some(({ name }) => name === "key") ? "_key" : "key");

/** Returns a value of a record. A field may be named like a member of all objects, such as `constructor`. */
export const fieldOf = (fields: Record<string, unknown> | undefined, name: string) =>
  fields && Object.hasOwn(fields, name) ? fields[name] : undefined;

/** Returns a value for a cell of a list. */
export function display(kind: string, value: unknown): string {
  const whole = text(value ?? "");
  return kind === "time" ? whole.replace(/T(.{8}).*Z$/, " $1") : whole;
}

/** Converts a text to the JSON that the API takes for this type. */
export function parseValue(kind: Kind, given: string, notation: Notation): unknown {
  if (kind === "text") return given;
  const value = given.trim();
  const wrong = (what: string): never => {
    throw new Error(`"${excerpt(value)}" is not ${what}`);
  };
  switch (kind) {
    case "bool":
      if (/^(true|yes|1)$/i.test(value)) return true;
      return /^(false|no|0)$/i.test(value) ? false : wrong("true or false");
    case "int":
      if (!/^[+-]?\d+$/.test(value)) return wrong("a whole number without separators");
      return BigInt.asIntN(64, BigInt(value)) === BigInt(value) ? String(BigInt(value)) : wrong("a number of 64 bits");
    case "float": {
      const plain = withPoint(value, notation);
      const isNumber = /^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(plain) && Number.isFinite(Number(plain));
      return isNumber ? Number(plain) : wrong("a number without separators of thousands");
    }
    case "decimal": {
      const plain = withPoint(value, notation).replace(/^\+/, "");
      return /^-?\d{1,20}(\.\d{1,18})?$/.test(plain) ? plain : wrong("a decimal without separators of thousands");
    }
    case "date":
      return isDay(value) ? value : wrong("a date such as 2026-12-18");
    case "time": {
      const [, day = "", minute, second = ":00", zone] = TIME.exec(value) ?? [];
      if (!isDay(day)) return wrong("a time such as 2026-12-18T13:45:00Z");
      if (!zone && !notation.isUtc) throw new Error(`"${value}" has no time zone`);
      return `${day}T${minute}${second}${zone ?? "Z"}`;
    }
    case "bytes":
      return BASE64.test(value) ? value : wrong("base64");
    case "list": {
      const list = parseJson(value);
      return Array.isArray(list) ? list : wrong('a list such as ["a", 1]');
    }
    case "map": {
      const map = parseJson(value);
      return isObject(map) ? map : wrong('a map such as {"a": 1}');
    }
  }
}

/** Like `parseValue` for an input, whose name its error has. An empty one is null. */
export function parseInput(name: string, kind: Kind, given: string): unknown {
  try {
    return given === "" ? null : parseValue(kind, given, TYPED);
  } catch (error) {
    throw new Error(`In ${name}, ${(error as Error).message}`);
  }
}

const isDay = (day: string) => /^\d{4}-\d\d-\d\d$/.test(day) && new Date(day).toJSON()?.startsWith(day);

function withPoint(value: string, { mark }: Notation): string {
  if (mark === "comma") {
    if (value.includes(".")) throw new Error(`"${excerpt(value)}" has a point, but the decimal mark is a comma`);
    return value.replace(",", ".");
  }
  if (!mark && /^[+-]?(\d+,\d+|[1-9]\d{0,2}\.\d{3})$/.test(value)) {
    throw new Error(`"${excerpt(value)}" depends on the decimal mark: state it`);
  }
  return value;
}

/** Parses JSON, unless JavaScript would round a number in it. */
export function parseJson(json: string): unknown {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch {
    throw new Error(`"${excerpt(json)}" is not JSON`);
  }
  const digits = (number: string) => number.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "");
  const isRounded = (token: string) =>
    Math.abs(Number(token)) > Number.MAX_SAFE_INTEGER ||
    (digits(token).length > DIGITS_EXACT && digits(token) !== digits(String(Number(token))));
  const rounded = json.match(JSON_TOKENS)?.find((token) => !token.startsWith('"') && isRounded(token));
  if (rounded) throw new Error(`a browser would round the number ${excerpt(rounded)}`);
  return value;
}

/** Returns whether a value from a response contains a number that JavaScript may have rounded. */
export const mayBeRounded = (value: unknown): boolean =>
  typeof value === "object" && value !== null
    ? Object.values(value).some(mayBeRounded)
    : typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
