// The node advises commands. Where a page or button does the same, the console names that instead.

import { singular } from "../lib/format";

const ADVICE: [RegExp, string][] = [
  [
    /^this needs a second person: .*approve (\d+)`.*/,
    "Nothing has changed yet: this is now proposal $1. Once a second person has approved it, select Carry out.",
  ],
  [/^ETag does not match.*/, "Somebody has changed this meanwhile, so nothing was saved. Cancel, and open it again."],
  [/: `holdfast registers acknowledge .*?`/g, ", with Acknowledge on the page Access"],
  [/runs `holdfast registers put categories (\S+) .*?`/, "selects Set categories under Tables, $1"],
  [/`holdfast access users change --superior`/, "Set superior on the page People"],
  [
    /^user: '(.*)' of the person is not on record, or has expired.*/,
    "The person's attestation “$1” is missing or has expired: an administrator selects Attest on the page People",
  ],
  [/then run `holdfast access request GROUP`/, "and let the person select Request access"],
  [/`holdfast service-accounts list`/, "the page Service accounts"],
  [/: see `holdfast registers list recipient`/, ": ask an administrator for its id"],
  [/with `holdfast records export --recipient`, or in the header Holdfast-Recipient/, "as Recipient under Export"],
  [/`holdfast subjects find` lists them, and `add` or `remove` decides/, "select Include or Leave out for each"],
  [/`holdfast subjects find`/, "Search"],
  [/`holdfast subjects lift .*?`/, "its button Lift the restriction"],
  [/runs `holdfast subjects restrict.*?`/, "selects Restrict"],
  [/: see `holdfast erasures list`/, ""],
  [/`holdfast status`/, "the page Status"],
  [/`holdfast cluster status`/, "the page Cluster"],
  [/`holdfast controls status`/, "the page Measures"],
  [/`(holdfast .*?)`/g, "the command “$1”"],
];

export const advice = (message: string) =>
  ADVICE.reduce((text, [from, to]) => text.replace(from, to), singular(message));
