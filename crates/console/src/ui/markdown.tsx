// Markdown: paragraphs, headings, bold text, code, and in runbooks links. Everything else, HTML included, stays text.

import { link } from "../lib/route";

export const Markdown = ({ text, hasLinks = false }: { text: string; hasLinks?: boolean }) => (
  <>
    {text
      .split(/^```.*\n?/m)
      .map((part, index) => (index % 2 ? <pre key={index}>{part}</pre> : paragraphs(part, hasLinks)))}
  </>
);

/** A runbook without its title. Runbooks are files on the nodes, so their links are not a user's text. */
export const Runbook = ({ text }: { text?: string | null }) => (
  <Markdown text={text?.replace(/^# .*/, "") ?? "This rule has no runbook."} hasLinks />
);

function paragraphs(text: string, hasLinks: boolean) {
  const blocks = text.replace(/^#+ (.*)$/gm, "**$1**").split(/\n\s*\n/);
  return blocks.map(
    (block, index) =>
      block.trim() && (
        <p key={index} class="verbatim">
          {inline(block.trim(), hasLinks)}
        </p>
      ),
  );
}

function inline(text: string, hasLinks: boolean) {
  return text.split(/(\*\*[^*]+\*\*|`[^`]+`|\[[^[\]]+\]\([^\s()]+\))/).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("[")) return hasLinks ? <Link key={index} source={part} /> : part;
    return part.startsWith("`") ? <code key={index}>{part.slice(1, -1)}</code> : <b key={index}>{part.slice(2, -2)}</b>;
  });
}

/** A link to the web, or to the runbook beside this one, which has the name of its rule. Other targets are named. */
function Link({ source }: { source: string }) {
  const end = source.indexOf("](");
  const [label, target] = [inline(source.slice(1, end), false), source.slice(end + 2, -1)];
  const rule = target.match(/^([\w-]+)\.md(#.*)?$/)?.[1];
  if (rule) return <a href={link("rules", { rule })}>{label}</a>;
  if (/^https?:\/\//.test(target)) {
    return (
      <a href={target} title={target} target="_blank" rel="noreferrer">
        {label}
      </a>
    );
  }
  return (
    <>
      {label} (<code>{target}</code>)
    </>
  );
}
