import { Regex } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { Label } from "../../api/generated";
import { Button, Dialog, Field, IconButton, SearchInput, Select, useQueryParam, useSetQuery } from "../../components";
import { absoluteTime, endOfSecond, localTime, RANGES, startOfSecond } from "./time";

/** Each search reads the logs again, so it waits for a pause in typing. */
const TYPING_MS = 300;
const MAX_SEARCH_LENGTH = 500;

const STREAMS = [
  { value: "", label: "All output" },
  { value: "stdout", label: "stdout" },
  { value: "stderr", label: "stderr" },
];

/** The controls for the filters, which are kept in the query string. */
export function LogFilters({ containers }: { containers: Label[] }) {
  const [stream, setStream] = useQueryParam("stream");
  const [task, setTask] = useQueryParam("task");
  const tasks = containers
    .toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }))
    .map(({ key, name, node, running }) => ({
      value: key,
      label: `${name} on ${node}${running ? "" : ` (ended, ${key.slice(0, 6)})`}`,
    }));
  if (task && !tasks.some(({ value }) => value === task)) tasks.push({ value: task, label: task });
  return (
    <div class="log-filters">
      <Search />
      <TimeRange />
      <Select label="Stream" value={stream} options={STREAMS} onChange={setStream} />
      {(tasks.length > 1 || task) && (
        <Select label="Task" value={task} options={[{ value: "", label: "All tasks" }, ...tasks]} onChange={setTask} />
      )}
    </div>
  );
}

function Search() {
  const [search, setSearch] = useQueryParam("q");
  const [regex, setRegex] = useQueryParam("regex");
  const [draft, setDraft] = useState<string>();
  const timer = useRef(0);
  useEffect(() => () => clearTimeout(timer.current), []);
  const onChange = (text: string) => {
    setDraft(text);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => {
      setSearch(text.slice(0, MAX_SEARCH_LENGTH));
      setDraft(undefined);
    }, TYPING_MS);
  };
  return (
    <div class="log-search">
      <SearchInput label="Search logs" value={draft ?? search} onChange={onChange} />
      <IconButton
        icon={Regex}
        label="Regular expression"
        pressed={!!regex}
        onClick={() => setRegex(regex ? "" : "1")}
      />
    </div>
  );
}

function TimeRange() {
  const { since = "", until = "" } = useLocation().query;
  const setQuery = useSetQuery();
  const [draft, setDraft] = useState<{ since: string; until: string }>();
  const options = [{ value: "", label: "All time" }, ...RANGES, { value: "edit", label: "Choose a range…" }];
  const isCustom = until !== "" || !options.some(({ value }) => value === since);
  if (isCustom) options.push({ value: "custom", label: "Custom range" });

  const toInput = (time: string) => localTime(absoluteTime(time) ?? "").slice(0, 19);
  const onChange = (value: string) => {
    if (value === "edit") setDraft({ since: toInput(since), until: toInput(until) });
    else if (value !== "custom") setQuery({ since: value, until: null, around: null });
  };
  const apply = () => {
    if (draft) setQuery({ since: startOfSecond(draft.since), until: endOfSecond(draft.until), around: null });
    setDraft(undefined);
  };
  return (
    <>
      <Select label="Time range" value={isCustom ? "custom" : since} options={options} onChange={onChange} />
      {draft && (
        <Dialog
          title="Choose a time range"
          onClose={() => setDraft(undefined)}
          onSubmit={apply}
          footer={
            <Button type="submit" variant="primary">
              Apply
            </Button>
          }
        >
          <Field label="From" hint="In your time zone. Leave empty to start at the first line.">
            <input
              type="datetime-local"
              step={1}
              value={draft.since}
              onInput={(event) => setDraft({ ...draft, since: event.currentTarget.value })}
            />
          </Field>
          <Field label="Until" hint="Leave empty to follow new lines.">
            <input
              type="datetime-local"
              step={1}
              min={draft.since}
              value={draft.until}
              onInput={(event) => setDraft({ ...draft, until: event.currentTarget.value })}
            />
          </Field>
        </Dialog>
      )}
    </>
  );
}
