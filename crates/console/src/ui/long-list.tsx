// A list of thousands of rows of any height. Only the blocks of rows near the viewport are in the document.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

/** The number of rows or smaller blocks in a block. Nesting leaves the browser few blocks to watch in each frame. */
const PARTS = 10;
/** The assumed height of a row that was never shown. */
const ROW_PIXELS = 31;

interface Props<T> {
  items: T[];
  row: (item: T, index: number) => ComponentChildren;
}

export function LongList<T>({ items, row }: Props<T>) {
  if (items.length <= PARTS) return <div>{items.map(row)}</div>;
  let size = PARTS;
  while (size * PARTS < items.length) size *= PARTS;
  const starts = Array.from({ length: Math.ceil(items.length / size) }, (_, block) => block * size);
  return (
    <div>
      {starts.map((start) => (
        <Block key={start} items={items.slice(start, start + size)} row={row} isFirst={!start} />
      ))}
    </div>
  );
}

function Block<T>({ items, row, isFirst }: Props<T> & { isFirst: boolean }) {
  const element = useRef<HTMLDivElement>(null);
  // The height of the empty space that stands for the rows, or `null` while they are shown.
  const [height, setHeight] = useState(isFirst ? null : items.length * ROW_PIXELS);
  useLayoutEffect(() => {
    const look = (entries: IntersectionObserverEntry[]) => {
      for (const { isIntersecting, target, boundingClientRect } of entries) {
        const isInUse = target.querySelector("[open], :focus");
        setHeight(isIntersecting || isInUse ? null : boundingClientRect.height);
      }
    };
    const observer = new IntersectionObserver(look, { rootMargin: "800px" });
    if (element.current && !isFirst) observer.observe(element.current);
    return () => observer.disconnect();
  }, [isFirst]);
  return (
    <div ref={element} style={{ height }}>
      {height === null && <LongList items={items} row={row} />}
    </div>
  );
}
