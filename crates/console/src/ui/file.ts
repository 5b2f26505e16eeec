// Downloads of what the page has made or fetched. A link could not send the session's token.

import { MINUTE_MS } from "../lib/format";

export function saveFile(name: string, content: Blob) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  // The browser reads the file after the click has returned.
  setTimeout(() => URL.revokeObjectURL(link.href), MINUTE_MS);
}
