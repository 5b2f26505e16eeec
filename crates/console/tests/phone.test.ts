import { expect, test } from "@playwright/test";
import { phonePattern } from "../src/pages/data/phone";

const finds = (typed: string, stored: string) => new RegExp(phonePattern(typed) ?? "^$").test(stored);

test("a phone number matches in every notation", () => {
  const numbers = [
    ["+442079460017", "+44 (0)20 7946 0017", "0044 20 7946 0017", "020 7946 0017", "(020) 7946-0017", "442079460017"],
    ["+12025550101", "(202) 555-0101", "202.555.0101", "1-202-555-0101"],
    ["+353 20 912 3456", "020/9123456"],
    ["+39 06 5550 1234", "06 55501234"],
  ];
  for (const spellings of numbers) {
    for (const typed of spellings) expect(numbers.flat().filter((stored) => finds(typed, stored))).toEqual(spellings);
  }
});

test("a number is not found in another country, or across the members of a list", () => {
  expect(finds("+44 20 7946", "+49 20 7946 0017")).toBe(false);
  expect(finds("0017", "+1 702 555 0101")).toBe(false);
  expect(finds("1234", '["5512","3455"]')).toBe(false);
  expect(["Ann", "c-1234", "123", "12.*34"].filter(phonePattern)).toEqual([]);
});
