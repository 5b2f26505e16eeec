// The menu, and the shortcuts that work on every page.

import { api } from "./api/client";
import { useSession } from "./api/session";
import { setToken } from "./api/token";
import { focusRow, keysEnabled, shortcuts, useKeys } from "./lib/keys";
import { asError } from "./lib/load";
import { go, link, route } from "./lib/route";
import { useStore } from "./lib/store";
import { theme, toggleTheme } from "./lib/theme";
import { PAGES } from "./pages";
import { showDialog } from "./ui/dialog";
import { Button, Check } from "./ui/form";
import { Badge, Brand } from "./ui/parts";

export function Navigation() {
  const session = useSession();
  const { page } = useStore(route);
  const isDark = useStore(theme) === "dark";
  const waiting = session.me.access_waiting + (session.me.proposals_waiting ?? 0);
  const items = PAGES.flatMap(({ name, menu, isFor }) =>
    menu && isFor(session) ? { name, label: menu[0], key: menu[1] } : [],
  );
  const help = () => showDialog({ title: "Keyboard shortcuts", content: <Help /> });
  useKeys([
    ...items.map(({ name, label, key }) => ({ key: `g ${key}`, label: `Go to ${label}`, run: () => go(link(name)) })),
    { key: "j", label: "Next row", run: () => focusRow(1) },
    { key: "k", label: "Previous row", run: () => focusRow(-1) },
    { key: "/", label: "Search", run: () => document.querySelector<HTMLElement>("[data-search]")?.focus() },
    { key: "?", label: "This list", run: help },
  ]);
  return (
    <header class="top">
      <Brand />
      <nav aria-label="Main">
        {items.map(({ name, label }) => (
          <a key={name} href={link(name)} aria-current={[page, `${page}s`].includes(name) && "page"}>
            {label} {name === "access" && waiting > 0 && <Badge tone="info">{waiting}</Badge>}
          </a>
        ))}
      </nav>
      <div class="row">
        <span class="muted wide-only">Times in UTC</span>
        <Button class="quiet wide-only" shortcut="?" onClick={help}>
          Keys
        </Button>
        <Button class="quiet" onClick={toggleTheme}>
          {isDark ? "Light" : "Dark"}
        </Button>
        <a href={link("account")} title="Account">
          {session.login}
        </a>
        <Button class="quiet" onClick={logOut}>
          Log out
        </Button>
      </div>
    </header>
  );
}

async function logOut() {
  try {
    await api.DELETE("/v1/sessions/current");
    setToken(null);
  } catch (error) {
    setToken(null, `You are logged out in this browser, but the session may still be valid: ${asError(error).message}`);
  }
  go(link(""));
}

const Help = () => (
  <>
    <ul class="plain shortcuts">
      {shortcuts().map(({ key, label }) => (
        <li key={key}>
          <kbd>{key}</kbd> {label}
        </li>
      ))}
    </ul>
    <Check label="Use shortcuts" checked={useStore(keysEnabled)} onChange={(on) => keysEnabled.set(on)} />
  </>
);
