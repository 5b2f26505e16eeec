// Verification of an entry: its inclusion (RFC 9162, section 2.1.3.2) in a signed checkpoint (C2SP signed-note).

import type { Schema } from "../../api/client";

const LEAF = 0;
const NODE = 1;
const KEY_ID_BYTES = 4;

const utf8 = (text: string) => new TextEncoder().encode(text);
const fromBase64 = (text: string) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

async function hash(prefix: number, ...parts: Uint8Array[]) {
  const bytes = Uint8Array.from([prefix, ...parts.flatMap((part) => [...part])]);
  return new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
}

/** Returns the root that the proof leads to, or `null` if its length does not fit the position. */
async function rootOf({ leaf, hashes }: Schema<"AuditProof">, index: number, size: number) {
  if (index >= size) return null;
  const siblings = hashes.map(fromBase64);
  let root = await hash(LEAF, utf8(leaf));
  for (let [at, last] = [index, size - 1]; last > 0; [at, last] = [Math.floor(at / 2), Math.floor(last / 2)]) {
    // The last node of a level has no sibling if it is a left one.
    if (at === last && at % 2 === 0) continue;
    const sibling = siblings.shift();
    if (!sibling) return null;
    root = await (at % 2 ? hash(NODE, sibling, root) : hash(NODE, root, sibling));
  }
  return siblings.length ? null : btoa(String.fromCharCode(...root));
}

async function isSigned({ checkpoint, verifier }: Schema<"AuditProof">) {
  const [name, , ...encoded] = verifier.split("+");
  // The first byte of the key names the algorithm.
  const key = await crypto.subtle.importKey("raw", fromBase64(encoded.join("+")).slice(1), "Ed25519", false, [
    "verify",
  ]);
  const [signed, signatures = ""] = checkpoint.split("\n\n");
  const line = signatures.split("\n").find((line) => line.startsWith(`— ${name} `));
  const signature = fromBase64(line?.split(" ")[2] ?? "").slice(KEY_ID_BYTES);
  return crypto.subtle.verify("Ed25519", key, signature, utf8(`${signed}\n`));
}

const canonical = (event: unknown) => JSON.stringify(event, Object.keys(event ?? {}).sort());

/** Returns the checkpoint that contains the entry as it is shown. Throws if the proof does not hold. */
export async function verify(entry: Schema<"AuditEntry">, proof: Schema<"AuditProof">) {
  const [origin, size, root] = proof.checkpoint.split("\n");
  if (canonical(JSON.parse(proof.leaf)) !== canonical(entry.event))
    throw new Error("Not proven: the log contains a different entry.");
  if ((await rootOf(proof, entry.index, Number(size))) !== root)
    throw new Error("Not proven: the hashes lead to a different root.");
  if (!(await isSigned(proof))) throw new Error("Not proven: the signature of the checkpoint is invalid.");
  return { origin, size: Number(size), root };
}
