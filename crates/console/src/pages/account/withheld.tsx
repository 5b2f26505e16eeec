// The reasons for which roles of the session do not count, such as a policy that is not acknowledged.

import { advice } from "../../api/advice";
import { useSession } from "../../api/session";

export function Withheld() {
  const roles = useSession().me.roles ?? [];
  const notes = roles.flatMap(({ role, withheld }) =>
    withheld ? `Your role ${role} is withheld: ${advice(withheld)}` : [],
  );
  return (
    <>
      {[...new Set(notes)].map((note) => (
        <p key={note} class="notice">
          {note}
        </p>
      ))}
    </>
  );
}
