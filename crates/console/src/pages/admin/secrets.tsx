// First passwords and other secrets, which are shown once.

import { showDialog } from "../../ui/dialog";
import { toast } from "../../ui/toast";
import { Copyable } from "./parts";

export const SECOND_FACTOR = "Second factor, for an authenticator app";

/** Returns 80 random bits, with the classes of characters that passwords need. */
export function generatePassword(): string {
  const bytes = [...crypto.getRandomValues(new Uint8Array(10))];
  const hex = bytes.map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const password = `${hex.slice(0, 10).toUpperCase()}-${hex.slice(10)}`;
  return [/[A-F]/, /[a-f]/, /\d/].every((kind) => kind.test(password)) ? password : generatePassword();
}

/** Says that a change is done, with the secrets that it has made, by their labels. */
export function showOutcome(title: string, secrets: Record<string, string | null | undefined> = {}) {
  const given = Object.entries(secrets).flatMap(([label, text]) => (text ? { label, text } : []));
  // The timer lets an open dialog close first, so that the next one gives the focus back to the same button.
  if (given.length) setTimeout(() => showDialog({ title: `${title}: done`, content: <Secrets secrets={given} /> }));
  else toast(`${title}: done`);
}

const Secrets = ({ secrets }: { secrets: { label: string; text: string }[] }) => (
  <>
    <p class="notice">This is shown only now. Copy it, and hand it over by a safe way.</p>
    {secrets.map((secret) => (
      <Copyable key={secret.label} {...secret} />
    ))}
  </>
);
