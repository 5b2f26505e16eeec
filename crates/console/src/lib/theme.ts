// Light or dark: as the system prefers, unless the user has chosen.

import { Store } from "./store";

const system = matchMedia("(prefers-color-scheme: dark)");
const preferred = () => localStorage.getItem("theme") ?? (system.matches ? "dark" : "light");

export const theme = new Store(preferred());

function apply() {
  document.documentElement.style.colorScheme = preferred();
  theme.set(preferred());
}

export function toggleTheme() {
  const isDark = theme.value !== "dark";
  if (isDark === system.matches) localStorage.removeItem("theme");
  else localStorage.setItem("theme", isDark ? "dark" : "light");
  apply();
}

system.addEventListener("change", apply);
apply();
