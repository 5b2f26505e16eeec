// The reading of files to import, without a browser.

import { readFileSync } from "node:fs";
import { expect } from "@playwright/test";
import { guarded, unguarded } from "../src/pages/data/csv";
import { remarks } from "../src/pages/data/remarks";
import {
  ambiguousLine,
  convert,
  KEY,
  likelyDelimiter,
  type Options,
  readSource,
  readText,
} from "../src/pages/data/rows";
import type { Kind } from "../src/pages/data/values";
import { test } from "./fixtures/browser";

/** Returns the value or the fault of each row of a file that has a key and one field. */
function read(kind: Kind, content: string, options: Partial<Options> = {}) {
  const source = readSource(content, likelyDelimiter(content));
  const { entries, faults } = convert(source, [{ name: "a", kind }], {
    targets: [KEY, "a"],
    unguards: true,
    existing: "merge",
    ...options,
  });
  return [...entries.map(({ fields }) => fields.a), ...faults.map(({ line, reason }) => `${line}: ${reason}`)];
}

const refused = (pattern: RegExp) => expect.stringMatching(pattern);

test("a cell is parsed by its field's kind, or refused with its line number", () => {
  const amounts = "key;a\n1;15.000\n2;1.234,50\n3;2,5\n4;0.25";
  expect(read("decimal", amounts)).toEqual(["0.25", refused(/^2: .*mark/), refused(/^3: /), refused(/^4: .*mark/)]);
  expect(read("float", amounts, { mark: "comma" })).toEqual([2.5, refused(/^2: /), refused(/^3: /), refused(/^5: /)]);
  expect(read("int", "key,a\n1,9007199254740993\n2,9223372036854775808\n3,1.000")).toEqual([
    "9007199254740993",
    refused(/^3: .*64 bits/),
    refused(/^4: .*whole/),
  ]);
  const times = "key,a\n1,2026-12-18 13:45\n2,1797555600\n3,2026-02-30T01:00:00Z";
  expect(read("time", times)).toEqual([refused(/^2: .*zone/), refused(/^3: /), refused(/^4: /)]);
  expect(read("time", times, { isUtc: true })[0]).toBe("2026-12-18T13:45:00Z");
  expect(
    read("text", `key,a\r\n1,"x\r\n""y"""\r\n2,""\r\n3,\r\n4,'+44\r\n5,Smith, J\r\n6,4.4E+11\r\n4,again\r\n`),
  ).toEqual([
    'x\r\n"y"',
    "",
    undefined,
    "+44",
    refused(/^7: .*3 cells/),
    refused(/^8: .*shortened/),
    "9: line 6 has the same key",
  ]);
  const objects = ['{"key":1,"a":1.125}', '{"key":89441000301234567890,"a":1}', '{"key":"b","a":null}', '{"a":1}', "{"];
  expect(read("float", objects.join("\n"), { mark: "comma" })).toEqual([
    1.125,
    null,
    refused(/^2: .*round/),
    refused(/^4: .*key is empty/),
    refused(/^5: .*not JSON/),
  ]);
});

test("formulas are escaped in the same way as by the command line", () => {
  for (const [text, cell] of JSON.parse(readFileSync("../sheets/src/guarded.json", "utf8")))
    expect([guarded(text), unguarded(cell)]).toEqual([cell, text]);
});

test("values mangled by a spreadsheet or pandas are repaired or refused", () => {
  const file = 'key,a\n1,"=""0113"""\nkey,a\n2,1.0\n3,"4,41135E+11"\n4,441134960001.0\n5,#N/A';
  expect(read("text", file)).toEqual(["0113", "1.0", refused(/^5: /), refused(/^6: /), refused(/^7: /)]);
  expect(() => read("text", "key,a\n1,x\na,key")).toThrow("line 3 is a header");
  expect(read("text", 'key,"a"\n1,\n2,""\n"3","4,4E+11"')).toEqual([null, "", "4,4E+11"]);
  expect(read("text", "key\n0113", { targets: [KEY] })).toEqual([undefined]);
});

test("an export of an earlier release is read as it was written, on request", () => {
  const file = `key,a\n"0","a;'-b"\n1,120.0\n2,"'=1;'-' is no"\n`;
  expect(ambiguousLine(readSource(file, ","))).toBe(3);
  expect(read("text", file, { isOldExport: true }).slice(1)).toEqual(["120.0", "=1;'-' is no"]);
});

test("an empty cell clears its field only on request, and doubtful cells get a remark", () => {
  expect(read("int", "key,a\n1,")).toEqual([undefined]);
  expect(read("int", "key,a\n1,", { existing: "clear" })).toEqual([null]);
  const rows = [
    { line: 2, key: "999", fields: { phone: "02079460101", zip: "80331", note: "\\N" } },
    { line: 3, key: "1000", fields: { phone: "2079460102", zip: "1067", note: "NULL" } },
  ];
  const fields = ["phone", "zip", "note"].map((name) => ({ name, kind: "text" as const }));
  expect(remarks(rows, fields)).toEqual([
    'phone: "2079460102" on line 3 may have lost a leading 0 or +.',
    'zip: "1067" on line 3 may have lost a leading 0 or +.',
    'note: "\\N" on line 2 and 1 more may stand for no value.',
  ]);
});

test("a file with a stray quote, or in another encoding, is refused as a whole", async () => {
  expect(() => read("text", 'key,a\n1,"Ann\n2,"Bob"\n')).toThrow("line 2 has a quote");
  expect(readSource('key,a\n1,"Ann\n2,Bob"\n', ",").joined).toEqual([2]);
  for (const encoding of ["latin1", "utf16le"] as const)
    await expect(readText(new Blob([Buffer.from("key\nMüller", encoding)]))).rejects.toThrow("UTF-8");
});
