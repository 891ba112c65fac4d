import type { ComponentChildren } from "preact";
import { useLocation } from "preact-iso";
import { compareText, matcher } from "./format";
import { useSetQuery } from "./url";

type SortKey = string | number | null | undefined;

export interface Column<T> {
  id: string;
  header: string;
  cell: (row: T) => ComponentChildren;
  /** Makes the column sortable. Rows without a value come last. */
  sort?: (row: T) => SortKey;
  align?: "right";
  /** Hides the column on a phone. */
  secondary?: boolean;
  /** Lets the text take several lines. */
  wrap?: boolean;
  /** Shows the header to screen readers only. */
  hideHeader?: boolean;
}

/** A drop-down list of the values that occur in the rows. */
export interface Filter<T> {
  id: string;
  label: string;
  value: (row: T) => string | null;
}

export interface TableOptions<T> {
  rows: readonly T[];
  columns: readonly Column<T>[];
  /** Returns the text that the search field matches. */
  search?: (row: T) => string;
  filters?: readonly Filter<T>[];
  /** The ID of a column, after a `-` for descending order. */
  defaultSort?: string;
  /** A prefix for the query parameters, if a page has several tables. */
  id?: string;
  pageSize?: number;
}

function sortRows<T>(rows: T[], key: (row: T) => SortKey, direction: number): T[] {
  const keyed = rows.map((row) => ({ row, value: key(row) ?? null }));
  keyed.sort(({ value: a }, { value: b }) => {
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    return direction * (typeof a === "number" && typeof b === "number" ? a - b : compareText(`${a}`, `${b}`));
  });
  return keyed.map(({ row }) => row);
}

/** Filters, sorts and pages rows according to the query string. */
export function useTable<T>({
  rows,
  columns,
  search,
  filters = [],
  defaultSort = "",
  id,
  pageSize = 50,
}: TableOptions<T>) {
  const { query } = useLocation();
  const setQuery = useSetQuery();
  const parameter = (name: string) => (id ? `${id}.${name}` : name);
  const get = (name: string) => query[parameter(name)] ?? "";

  const matches = matcher(get("q"));
  const active = filters.filter((filter) => get(filter.id));
  const found = rows.filter(
    (row) => active.every((filter) => filter.value(row) === get(filter.id)) && (!search || matches(search(row))),
  );

  const sort = get("sort") || defaultSort;
  const key = columns.find((column) => column.id === sort.replace(/^-/, ""))?.sort;
  const sorted = key ? sortRows(found, key, sort.startsWith("-") ? -1 : 1) : found;

  const pages = Math.max(Math.ceil(found.length / pageSize), 1);
  const page = Math.min(Math.max(Number.parseInt(get("page"), 10) || 1, 1), pages);
  const offset = (page - 1) * pageSize;
  return {
    visible: sorted.slice(offset, offset + pageSize),
    total: found.length,
    offset,
    page,
    pages,
    sort,
    get,
    /** Changes a parameter. Any other parameter than `page` also returns to the first page. */
    set: (name: string, value: string) => setQuery({ [parameter("page")]: null, [parameter(name)]: value }),
    clear: () =>
      setQuery(
        Object.fromEntries(["q", "page", ...filters.map(({ id }) => id)].map((name) => [parameter(name), null])),
      ),
  };
}

export type TableState = ReturnType<typeof useTable>;
