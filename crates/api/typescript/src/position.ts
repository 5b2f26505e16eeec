// The position of a client. It never goes back, in whichever order and from whichever regions responses arrive.

const HEAD_BYTES = 5;
const SIGNATURE_BYTES = 32;

type Vector = Map<string, bigint>;

/** Returns a position with the changes of both: one of them, or several tokens that the next node will merge. */
export function advance(seen: string | undefined, token: string): string {
  if (!seen || seen === token) return token;
  const [signed = ""] = token.split("~");
  try {
    const added = vector(signed);
    const kept = seen.split("~").filter((part) => !part.includes(".") && !covers(added, vector(part)));
    if (kept.length === 0) return token;
    return kept.some((part) => covers(vector(part), added)) ? seen : [signed, ...kept].join("~");
  } catch {
    return token;
  }
}

const covers = (one: Vector, other: Vector) => [...other].every(([origin, last]) => (one.get(origin) ?? 0n) >= last);

/** Reads a token as docs/reference/interface.md describes it. */
function vector(token: string): Vector {
  const bytes = atob(token.replaceAll("-", "+").replaceAll("_", "/"));
  if (bytes.charCodeAt(0) !== 1) throw new RangeError("the token has an unknown version");
  const encoded = bytes.slice(HEAD_BYTES + 1 + bytes.charCodeAt(HEAD_BYTES), -SIGNATURE_BYTES);
  const [_tenant, _count, ...rest] = Array.from(encoded.matchAll(/[\x80-\xff]*[^\x80-\xff]/g), ([one]) =>
    [...one].reduceRight((sum, byte) => (sum << 7n) | BigInt(byte.charCodeAt(0) & 0x7f), 0n),
  );
  return new Map(rest.flatMap((last, at) => (at % 3 === 2 ? [[`${rest[at - 2]}.${rest[at - 1]}`, last]] : [])));
}
