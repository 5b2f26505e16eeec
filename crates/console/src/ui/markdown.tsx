// The Markdown of runbooks: paragraphs, headings, bold text and code. Everything else, HTML included, stays text.

export const Markdown = ({ text }: { text: string }) => (
  <>{text.split(/^```.*\n?/m).map((part, index) => (index % 2 ? <pre key={index}>{part}</pre> : paragraphs(part)))}</>
);

function paragraphs(text: string) {
  const blocks = text.replace(/^#+ (.*)$/gm, "**$1**").split(/\n\s*\n/);
  return blocks.map(
    (block, index) =>
      block.trim() && (
        <p key={index} class="verbatim">
          {inline(block.trim())}
        </p>
      ),
  );
}

function inline(text: string) {
  return text.split(/(\*\*[^*]+\*\*|`[^`]+`)/).map((part, index) => {
    if (index % 2 === 0) return part;
    return part.startsWith("`") ? <code key={index}>{part.slice(1, -1)}</code> : <b key={index}>{part.slice(2, -2)}</b>;
  });
}
