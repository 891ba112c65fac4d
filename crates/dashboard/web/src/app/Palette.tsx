import { Box, Boxes, Layers, Route, Search, Server } from "lucide-preact";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import { useView } from "../api";
import type { Routes, TaskRow, Topology } from "../api/generated";
import { Modal, matcher, Name, paths } from "../components";
import { expandTasks } from "../pages/topology/tasks";
import { type Destination, NAVIGATION } from "./navigation";
import "./Palette.css";

const MAX_RESULTS = 30;
/** Text that may be the start of a task's ID. */
const TASK_ID = /^[0-9a-z]{6,25}$/;

type Entry = Destination & { kind: string };

const PAGES: Entry[] = NAVIGATION.flatMap(({ pages }) => pages).map((page) => ({ ...page, kind: "Page" }));

const keyOf = ({ label, href }: Entry) => `${label} ${href}`;

const taskEntry = ({ id, name }: Pick<TaskRow, "id" | "name">): Entry => ({
  kind: "Task",
  label: name,
  href: paths.task(id),
  icon: Box,
});

function routesOf({ routes }: Routes): Entry[] {
  const entries = routes.map(({ url, service }) => ({
    kind: "Route",
    label: url,
    href: paths.service(service),
    icon: Route,
  }));
  return [...new Map(entries.map((entry) => [keyOf(entry), entry])).values()];
}

function objectsOf({ services, nodes, unassigned }: Topology): Entry[] {
  const stacks = [...new Set(services.flatMap(({ stack }) => stack ?? []))];
  const tasks = expandTasks([...nodes.flatMap(({ tasks }) => tasks), ...unassigned], services);
  return [
    ...stacks.map((name) => ({ kind: "Stack", label: name, href: paths.stack(name), icon: Layers })),
    ...services.map(({ name }) => ({ kind: "Service", label: name, href: paths.service(name), icon: Boxes })),
    ...nodes.map(({ node }) => ({ kind: "Node", label: node.name, href: paths.node(node.id), icon: Server })),
    ...tasks.map(taskEntry),
  ];
}

function find(entries: Entry[], query: string): Entry[] {
  const matches = matcher(query);
  const isExact = ({ label }: Entry) => Number(label.toLowerCase() === query.trim().toLowerCase());
  return entries
    .filter(({ kind, label }) => matches(`${kind} ${label}`))
    .sort((a, b) => isExact(b) - isExact(a))
    .slice(0, MAX_RESULTS);
}

/** Returns the entries that match `query`, the best first. */
function useResults(query: string): { results: Entry[]; loading: boolean } {
  const id = query.trim();
  const topology = useView({ view: "topology" });
  const routes = useView({ view: "routes", service: null, stack: null }).data;
  // Unlike the topology, this also has the tasks that have ended.
  const task = useView(TASK_ID.test(id) ? { view: "task", id } : null);

  const entries = useMemo(
    () => [...PAGES, ...(topology.data ? objectsOf(topology.data) : []), ...(routes ? routesOf(routes) : [])],
    [topology.data, routes],
  );
  const byName = useMemo(() => find(entries, query), [entries, query]);
  const byId = task.data?.id.startsWith(id) ? [taskEntry(task.data)] : [];
  return { results: [...byName, ...byId], loading: topology.loading || task.loading };
}

/** Calls `open` on Ctrl+K, and on `/` outside a form field. A terminal handles both keys itself. */
export function usePaletteShortcut(open: () => void) {
  useLayoutEffect(() => {
    function onKeyDown(event: KeyboardEvent) {
      if (event.defaultPrevented || document.querySelector("dialog[open]")) return;
      const typing = document.activeElement?.matches("input, textarea, select");
      if (event.ctrlKey || event.metaKey ? event.key === "k" : event.key === "/" && !typing) {
        event.preventDefault();
        open();
      }
    }
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [open]);
}

const reveal = (option: HTMLElement | null) => option?.scrollIntoView({ block: "nearest" });

export function Palette({ onClose }: { onClose: () => void }) {
  const { route } = useLocation();
  const [query, setQuery] = useState("");
  // By key rather than position, because live updates reorder the results.
  const [selected, select] = useState<string>();
  const { results, loading } = useResults(query);
  const keys = results.map(keyOf);
  const active = Math.max(keys.indexOf(selected ?? ""), 0);

  function onKeyDown(event: KeyboardEvent) {
    const entry = results[active];
    if (!entry || event.isComposing) return;
    if (event.key === "ArrowDown") select(keys[active + 1]);
    else if (event.key === "ArrowUp") select(keys.at(active - 1));
    else if (event.key === "Enter") {
      onClose();
      // After the dialog has closed, because the page cannot take the focus before that.
      queueMicrotask(() => route(entry.href));
    } else return;
    event.preventDefault();
  }

  return (
    <Modal label="Jump to" class="palette" onClose={onClose}>
      <div class="palette-input">
        <Search size={16} />
        <input
          role="combobox"
          aria-label="Jump to"
          aria-controls="palette-results"
          aria-expanded={results.length > 0}
          aria-activedescendant={results.length > 0 ? `palette-${active}` : undefined}
          placeholder="Page, stack, service, route, node or task"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          value={query}
          onInput={(event) => {
            setQuery(event.currentTarget.value);
            select(undefined);
          }}
          onKeyDown={onKeyDown}
        />
        <kbd>Esc</kbd>
      </div>
      <div
        id="palette-results"
        class="palette-results"
        role="listbox"
        aria-label="Results"
        hidden={results.length === 0}
      >
        {results.map(({ kind, label, href, icon: Icon }, index) => (
          <a
            key={keys[index]}
            id={`palette-${index}`}
            href={href}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            ref={index === active ? reveal : undefined}
            onClick={onClose}
            onMouseMove={() => select(keys[index])}
          >
            <Icon size={16} class="muted" />
            <Name value={label} />
            <span class="muted small">{kind}</span>
          </a>
        ))}
      </div>
      {results.length === 0 && (
        <p class="palette-empty muted" role="status">
          {loading ? "Loading…" : "No results"}
        </p>
      )}
    </Modal>
  );
}
