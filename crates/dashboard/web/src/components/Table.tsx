import { ArrowDown, ArrowUp, ChevronLeft, ChevronRight, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useRef } from "preact/hooks";
import { Button, IconButton } from "./Button";
import { SearchInput, Select } from "./Form";
import { compareText, formatCount } from "./format";
import { EmptyState } from "./States";
import { displayValue } from "./Text";
import { type Column, type Filter, type TableOptions, type TableState, useTable } from "./useTable";
import "./Table.css";

export type { Column, Filter };

interface TableProps<T> extends TableOptions<T> {
  /** What the rows are, such as `Services`. */
  label: string;
  rowKey: (row: T) => string;
  toolbar?: ComponentChildren;
  /** Shown if there are no rows at all. */
  empty?: ComponentChildren;
}

/** A table that keeps its filters, order and page in the URL. Only the rows of one page are rendered. */
export function Table<T>(props: TableProps<T>) {
  const { label, rows, rowKey, columns, search, filters, toolbar, empty } = props;
  const table = useTable(props);
  const frame = useRef<HTMLDivElement>(null);
  const noun = label.toLowerCase();

  function showPage(page: number) {
    table.set("page", page > 1 ? String(page) : "");
    frame.current?.scrollIntoView();
  }
  return (
    <div class="card table" ref={frame}>
      {(toolbar || (rows.length > 0 && (search || filters))) && (
        <div class="toolbar table-toolbar">
          {search && (
            <SearchInput label={`Filter ${noun}`} value={table.get("q")} onChange={(text) => table.set("q", text)} />
          )}
          {filters?.map((filter) => (
            <FilterSelect key={filter.id} filter={filter} rows={rows} table={table} />
          ))}
          <span class="spacer" />
          {toolbar}
        </div>
      )}
      {rows.length === 0 && (empty ?? <EmptyState title={`No ${noun}`} />)}
      {rows.length > 0 && table.total === 0 && (
        <EmptyState
          icon={SearchX}
          title={`No matching ${noun}`}
          action={<Button onClick={table.clear}>Clear filters</Button>}
        />
      )}
      {table.total > 0 && (
        <div class="table-scroll" tabIndex={columns.some((column) => column.sort) ? undefined : 0}>
          <table aria-label={label}>
            <thead>
              <tr>
                {columns.map((column) => (
                  <Header key={column.id} column={column} table={table} />
                ))}
              </tr>
            </thead>
            <tbody>
              {table.visible.map((row) => (
                <tr key={rowKey(row)}>
                  {columns.map((column) => (
                    <Cell key={column.id} column={column} row={row} />
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {table.pages > 1 && <Pager table={table} onPage={showPage} />}
    </div>
  );
}

function FilterSelect<T>({ filter, rows, table }: { filter: Filter<T>; rows: readonly T[]; table: TableState }) {
  const selected = table.get(filter.id);
  const values = [...new Set(["", selected, ...rows.map((row) => filter.value(row) ?? "")])].sort(compareText);
  const options = values.map((value) => ({ value, label: value || `${filter.label}: all` }));
  return (
    <Select label={filter.label} value={selected} options={options} onChange={(value) => table.set(filter.id, value)} />
  );
}

function Header<T>({ column, table }: { column: Column<T>; table: TableState }) {
  const ascending = table.sort === column.id;
  const descending = table.sort === `-${column.id}`;
  const Arrow = descending ? ArrowDown : ArrowUp;
  return (
    <th
      scope="col"
      data-align={column.align}
      data-secondary={column.secondary}
      aria-sort={ascending ? "ascending" : descending ? "descending" : undefined}
    >
      {column.sort ? (
        <button type="button" onClick={() => table.set("sort", ascending ? `-${column.id}` : column.id)}>
          {column.header}
          <Arrow size={12} />
        </button>
      ) : (
        <span class={column.hideHeader ? "sr-only" : undefined}>{column.header}</span>
      )}
    </th>
  );
}

function Cell<T>({ column, row }: { column: Column<T>; row: T }) {
  const content = column.cell(row);
  return (
    <td
      data-label={column.hideHeader ? undefined : column.header}
      data-align={column.align}
      data-secondary={column.secondary || (!content && content !== 0)}
      data-wrap={column.wrap}
    >
      <div>{column.hideHeader ? content : displayValue(content)}</div>
    </td>
  );
}

function Pager({ table, onPage }: { table: TableState; onPage: (page: number) => void }) {
  const { offset, visible, total, page, pages } = table;
  return (
    <div class="row table-pager">
      <span class="muted spacer">{`${formatCount(offset + 1)}–${formatCount(offset + visible.length)} of ${formatCount(total)}`}</span>
      <IconButton icon={ChevronLeft} label="Previous page" disabled={page === 1} onClick={() => onPage(page - 1)} />
      <span class="muted" aria-live="polite">{`Page ${page} of ${pages}`}</span>
      <IconButton icon={ChevronRight} label="Next page" disabled={page === pages} onClick={() => onPage(page + 1)} />
    </div>
  );
}
