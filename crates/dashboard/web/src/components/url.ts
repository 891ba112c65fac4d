import { useLocation } from "preact-iso";

function path(...segments: (string | undefined)[]): string {
  return segments.map((segment) => (segment ? `/${encodeURIComponent(segment)}` : "")).join("");
}

/** The URLs of the detail pages. */
export const paths = {
  stack: (name: string, tab?: string) => path("stacks", name, tab),
  service: (name: string, tab?: string) => path("services", name, tab),
  task: (id: string, tab?: string) => path("tasks", id, tab),
  container: (node: string, id: string, tab?: string) => path("containers", node, id, tab),
  node: (id: string) => path("nodes", id),
};

/** Returns a function that changes query parameters without adding a history entry. An empty value removes one. */
export function useSetQuery() {
  const { route } = useLocation();
  return (changes: Record<string, string | null>) => {
    const url = new URL(location.href);
    for (const [name, value] of Object.entries(changes)) {
      if (value) url.searchParams.set(name, value);
      else url.searchParams.delete(name);
    }
    route(url.pathname + url.search, true);
  };
}

/** Works like `useState`, but keeps the value in the query string. */
export function useQueryParam(name: string, fallback = ""): [string, (value: string) => void] {
  const { query } = useLocation();
  const setQuery = useSetQuery();
  return [query[name] ?? fallback, (value) => setQuery({ [name]: value === fallback ? null : value })];
}
