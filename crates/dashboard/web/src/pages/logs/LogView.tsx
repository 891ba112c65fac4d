import { ArrowDownToLine, Clock, Download, Pause, ScrollText } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { LogSource } from "../../api/generated";
import { Button, EmptyState, IconButton, Loading, plural, Status, safeText, useSetQuery } from "../../components";
import type { Line } from "./buffer";
import { LineDialog } from "./LineDialog";
import { LogFilters } from "./LogFilters";
import { LogLines } from "./LogLines";
import { LogNotices } from "./LogNotices";
import { findMarked, markOf } from "./mark";
import { type LogStream, useLogStream } from "./stream";
import { absoluteTime } from "./time";
import "./logs.css";

const NO_FILTERS = { q: null, regex: null, since: null, until: null, around: null, stream: null, task: null };

/** What a paused view shows, while the stream continues to receive lines. */
interface Frozen {
  stream: LogStream;
  lines: Line[];
  older: string;
  received: number;
}

/** The live, searchable logs of a stack, service, task or container. It fills the height of a `<Page fill>`. */
export function LogView({ source }: { source: LogSource }) {
  const { path, query, route } = useLocation();
  const setQuery = useSetQuery();
  const since = useMemo(() => absoluteTime(query.since), [query.since]);
  const stream = useLogStream({
    source,
    search: query.q || undefined,
    regex: !!query.regex,
    since: since || undefined,
    until: query.until || undefined,
    around: query.around || undefined,
    stream: query.stream,
    only: query.task || undefined,
  });
  const [frozen, setFrozen] = useState<Frozen>();
  const [opened, setOpened] = useState<Line>();

  const { buffer } = stream;
  const { around } = query;
  const isPast = !!(around || query.until);
  // No lines arrive later around a time, so there is nothing to pause.
  const paused = frozen?.stream === stream && !around ? frozen : undefined;
  const { lines, older, received } = paused ?? buffer;
  const marked = around ? findMarked(lines, query.mark) : undefined;
  const containers = containersOf(stream);
  const isMerged = source.kind === "stack" || source.kind === "service";
  // A phone has no room for both times and task names.
  const showTimes = query.times ? query.times === "on" : !(isMerged && matchMedia("(max-width: 720px)").matches);

  const pause = () =>
    setFrozen(paused ?? { stream, lines: buffer.lines.slice(), older: buffer.older, received: buffer.received });
  const follow = () => {
    setFrozen(undefined);
    if (isPast) setQuery({ until: null, around: null, mark: null });
  };
  // This adds a history entry, so that the Back button returns to the previous lines.
  const moveTo = (changes: Record<string, string>) => route(`${path}?${new URLSearchParams({ ...query, ...changes })}`);
  const showContext = (line: Line) => {
    setOpened(undefined);
    moveTo({ q: "", around: line.time, mark: markOf(line) });
  };

  return (
    <div class="log-view">
      <LogFilters containers={containers} />
      <LogNotices stream={stream} />
      <div class="log-frame">
        <div class="log-bar">
          <StreamStatus stream={stream} paused={!!paused} isPast={isPast} />
          <span class="log-count">
            {plural(lines.length, "line")}
            {buffer.received > received && `, ${(buffer.received - received).toLocaleString("en")} new`}
          </span>
          {older && (
            <Button small variant="ghost" onClick={() => moveTo({ around: older })}>
              Show older
            </Button>
          )}
          {buffer.newer && (
            <Button small variant="ghost" onClick={() => moveTo({ around: buffer.newer })}>
              Show newer
            </Button>
          )}
          <div class="log-actions">
            <IconButton
              icon={Clock}
              label="Timestamps"
              pressed={showTimes}
              onClick={() => setQuery({ times: showTimes ? "off" : "on" })}
            />
            <IconButton
              icon={Download}
              label="Download these lines"
              disabled={lines.length === 0}
              onClick={() => download(lines, isMerged ? source.id : (containers[0]?.name ?? source.id))}
            />
            {paused || isPast ? (
              <Button small variant="primary" icon={ArrowDownToLine} onClick={follow}>
                Follow
              </Button>
            ) : (
              <Button small icon={Pause} onClick={pause}>
                Pause
              </Button>
            )}
          </div>
        </div>
        {lines.length > 0 ? (
          <LogLines
            lines={lines}
            following={!paused && !around}
            centre={around ? centreOf(lines, around, marked) : undefined}
            marked={marked}
            showTimes={showTimes}
            nameWidth={isMerged ? Math.max(8, buffer.longestTask, ...containers.map(({ name }) => name.length)) : 0}
            onPause={pause}
            onOpen={setOpened}
          />
        ) : (
          <div class="log-empty">
            <NoLines stream={stream} />
          </div>
        )}
      </div>
      {opened?.container && (
        <LineDialog
          line={opened}
          onClose={() => setOpened(undefined)}
          onShowContext={query.q ? () => showContext(opened) : undefined}
        />
      )}
    </div>
  );
}

/** Returns the index of the marked line if it has the time `around`, and otherwise of the last line up to that time. */
function centreOf(lines: Line[], around: string, marked: Line | undefined): number {
  return marked?.time === around ? lines.indexOf(marked) : lines.findLastIndex(({ time }) => time <= around);
}

const containersOf = (stream: LogStream) => stream.status?.containers.filter(({ removed }) => !removed) ?? [];

const hasFailed = (stream: LogStream) =>
  !!(stream.rejection || stream.status?.error) || stream.has("unreachable") || stream.has("unreadable");

function StreamStatus({ stream, paused, isPast }: { stream: LogStream; paused: boolean; isPast: boolean }) {
  if (stream.disconnected)
    return (
      <Status tone="warn" busy>
        Reconnecting
      </Status>
    );
  if (stream.loading)
    return (
      <Status tone="info" busy>
        Reading
      </Status>
    );
  if (isPast) return <Status tone="neutral">History</Status>;
  if (paused) return <Status tone="neutral">Paused</Status>;
  if (stream.has("live")) return <Status tone="ok">Live</Status>;
  return hasFailed(stream) ? <Status tone="warn">Unavailable</Status> : <Status tone="neutral">Not running</Status>;
}

function NoLines({ stream }: { stream: LogStream }) {
  const { query } = useLocation();
  const setQuery = useSetQuery();
  if (stream.loading) return <Loading label="Reading logs" />;
  if (Object.keys(NO_FILTERS).some((name) => query[name])) {
    return (
      <EmptyState
        icon={ScrollText}
        title="No matching lines"
        action={<Button onClick={() => setQuery(NO_FILTERS)}>Clear filters</Button>}
      >
        Change the search, the time range or the other filters.
      </EmptyState>
    );
  }
  if (hasFailed(stream)) return <EmptyState icon={ScrollText} title="No lines to show" />;
  return (
    <EmptyState
      icon={ScrollText}
      title={containersOf(stream).length > 0 ? "No output yet" : "No container has started yet"}
    >
      New lines appear here as they are written.
    </EmptyState>
  );
}

function download(lines: Line[], name: string) {
  const text = lines.map(
    ({ time, container, text, truncated }) =>
      `${time} ${container ? safeText(`${container.name}@${container.node}`) : "orca"} | ${text}${truncated ? " [truncated]" : ""}\n`,
  );
  const href = URL.createObjectURL(new Blob([text.join("")], { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: `${name}.log` }).click();
  URL.revokeObjectURL(href);
}
