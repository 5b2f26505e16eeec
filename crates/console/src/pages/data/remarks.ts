// Cells that fit their field, but probably mean something else. The rules are those of `holdfast records import`.

import { number } from "../../lib/format";
import type { Entry } from "./rows";
import { excerpt, type Field } from "./values";

/** The marks that databases, their clients, R and Python write for a missing value. */
const NULL = /^(\\N|NULL|null|\((null|NULL)\)|<null>|\[(null|NULL)\]|N\/?A|None)$/;
/** The replacement character, or an accented letter of UTF-8 that was read as Windows-1252. */
const GARBLED = /\uFFFD|Ã[¡-¿Ÿ„œ]/;
const TELEPHONE = /^number$|(^|[^a-z])((tele)?phone|tel|telefon|mobile|fax|msisdn|calle[re]|did)($|[^a-z])/;
const POSTCODE = /(^|[^a-z])(zip|zipcode|postcode|postal|plz)($|[^a-z])/;
const CODE = /^\d{3,15}$/;

export function remarks(entries: Entry[], fields: Field[]): string[] {
  const texts = fields.filter(({ kind }) => kind === "text");
  return [
    ...ofColumn("key", entries, ({ key }) => key),
    ...texts.flatMap(({ name }) => ofColumn(name, entries, ({ fields }) => fields[name])),
  ];
}

function ofColumn(name: string, entries: Entry[], pick: (entry: Entry) => unknown): string[] {
  const cells = entries.flatMap((entry) => {
    const text = pick(entry);
    return typeof text === "string" ? [{ line: entry.line, text }] : [];
  });
  const codes = cells.map(({ text }) => text).filter((text) => CODE.test(text));
  const padded = new Set(codes.filter((code) => code.startsWith("0")).map((code) => code.length));
  const longest = codes.reduce((most, code) => Math.max(most, code.length), 0);
  const hasFractions = cells.some(({ text }) => /^[^.]*\.(?!0$)\d+$/.test(text));
  const isShort = ({ length }: string) =>
    [length + 1, length + 2].some((more) => padded.has(more) || (more === longest && POSTCODE.test(name))) ||
    (length >= 7 && TELEPHONE.test(name));
  const doubts: [(text: string) => boolean, string][] = [
    [(text) => NULL.test(text), "may stand for no value"],
    [(text) => GARBLED.test(text), "may have been read in a wrong encoding before the file was saved"],
    [(text) => /^\s|\s$|[^\P{Cc}\s]/u.test(text), "may have stray spaces or control characters"],
    [(text) => /^\d+\.0$/.test(text) && !hasFractions, "may be a whole number to which a program added .0"],
    [(text) => CODE.test(text) && !text.startsWith("0") && isShort(text), "may have lost a leading 0 or +"],
  ];
  return doubts.flatMap(([isDoubtful, doubt]) => {
    const [first, ...others] = cells.filter(({ text }) => isDoubtful(text));
    const more = others.length ? ` and ${number(others.length)} more` : "";
    return first ? [`${name}: "${excerpt(first.text)}" on line ${first.line}${more} ${doubt}.`] : [];
  });
}
