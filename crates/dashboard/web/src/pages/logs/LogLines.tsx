import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { safeText, serviceColor } from "../../components";
import type { Line } from "./buffer";
import { LineText } from "./LineText";
import { localTime } from "./time";

/** The height of a row in pixels, as in logs.css. */
const ROW = 20;
/** The number of rows that are rendered beyond each edge. */
const OVERSCAN = 15;
/** The number of characters in a row. The dialog shows the rest. */
const ROW_CHARACTERS = 1000;

interface Props {
  lines: Line[];
  following: boolean;
  /** The index of the line to scroll to, whenever it changes. */
  centre?: number;
  /** The search result whose surroundings are shown. */
  marked?: Line;
  showTimes: boolean;
  /** The width of the column of task names in characters. 0 hides it. */
  nameWidth: number;
  onPause: () => void;
  onOpen: (line: Line) => void;
}

/** A scrolling list that renders only the visible lines. */
export function LogLines({ lines, following, centre, marked, showTimes, nameWidth, onPause, onOpen }: Props) {
  const viewport = useRef<HTMLDivElement>(null);
  const followedTop = useRef(0);
  // A stored position would go stale while following, and a jump back to it would render nothing.
  const [, setScrolls] = useState(0);
  const [height, setHeight] = useState(0);
  const [selected, setSelected] = useState<Line>();

  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => setHeight(viewport.current?.clientHeight ?? 0));
    if (viewport.current) observer.observe(viewport.current);
    return () => observer.disconnect();
  }, []);

  // The browser also lowers `scrollTop` when the list shrinks, but then the end stays in view.
  const isScrolledUp = ({ scrollTop, scrollHeight, clientHeight }: HTMLElement) =>
    scrollTop < followedTop.current && scrollHeight - scrollTop - clientHeight > 2;

  useLayoutEffect(() => {
    const element = viewport.current;
    if (!element || !following) return;
    element.scrollTop = element.scrollHeight;
    followedTop.current = element.scrollTop;
  });

  useLayoutEffect(() => {
    const element = viewport.current;
    if (element && centre !== undefined) element.scrollTop = centre * ROW - (element.clientHeight - ROW) / 2;
  }, [centre]);

  const onScroll = (element: HTMLElement) => {
    if (following && isScrolledUp(element)) onPause();
    else if (following) return;
    setScrolls((count) => count + 1);
  };

  const visible = Math.ceil(height / ROW);
  const firstVisible = following ? lines.length - visible : Math.floor((viewport.current?.scrollTop ?? 0) / ROW);
  const first = Math.max(0, firstVisible - OVERSCAN);
  const rows = lines.slice(first, first + visible + 2 * OVERSCAN);

  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowUp: -1, ArrowDown: 1, Enter: 0 }[event.key];
    if (step === undefined || !viewport.current) return;
    event.preventDefault();
    const wanted =
      selected && rows.includes(selected) ? first + rows.indexOf(selected) + step : firstVisible + visible - 1;
    const index = Math.max(0, Math.min(wanted, lines.length - 1));
    const line = lines[index];
    setSelected(line);
    onPause();
    viewport.current.scrollTop = Math.min(
      index * ROW,
      Math.max(viewport.current.scrollTop, (index + 1) * ROW - height),
    );
    if (step === 0 && line) onOpen(line);
  };

  const onClick = (event: MouseEvent) => {
    // Selecting text pauses, so that the text stays in place.
    if (getSelection()?.isCollapsed === false) return onPause();
    const id = (event.target as Element).closest<HTMLElement>(".log-line")?.dataset.id;
    const line = rows.find((row) => String(row.id) === id);
    setSelected(line);
    if (line) onOpen(line);
  };

  return (
    <div
      ref={viewport}
      class="log-lines"
      role="log"
      aria-live="off"
      aria-label="Log lines. Use the arrow keys and Enter to open a line."
      // biome-ignore lint/a11y/noNoninteractiveTabindex: a scrolling region must be reachable by keyboard.
      tabIndex={0}
      onScroll={(event) => onScroll(event.currentTarget)}
      // In a fast log, the next render could undo the scrolling before its event arrives.
      onWheel={(event) => event.deltaY < -Math.abs(event.deltaX) && lines.length > visible && onPause()}
      onKeyDown={onKeyDown}
      onClick={onClick}
    >
      <div class="log-rows" style={{ height: `${lines.length * ROW}px`, paddingTop: `${first * ROW}px` }}>
        {rows.map((line) => (
          <div
            key={line.id}
            class="log-line"
            data-id={line.id}
            data-kind={line.container ? (line.stderr ? "stderr" : "stdout") : "notice"}
            data-marked={line === marked}
            aria-current={line === (selected ?? marked)}
          >
            {showTimes && <LineTime time={line.time} />}
            {nameWidth > 0 && line.container && (
              <span
                class="log-name"
                title={safeText(`${line.container.name} on ${line.container.node}`)}
                style={{ width: `${nameWidth}ch`, color: serviceColor(line.container.name) }}
              >
                <bdi dir="ltr">{safeText(line.container.name)}</bdi>
              </span>
            )}
            <LineText line={line} limit={ROW_CHARACTERS} />
          </div>
        ))}
      </div>
    </div>
  );
}

function LineTime({ time }: { time: string }) {
  const local = localTime(time);
  return (
    <time dateTime={time}>
      <span>{local.slice(5, 10)} </span>
      {local.slice(11, 19)}
      <span>{local.slice(19)}</span>
    </time>
  );
}
