import { useState } from "preact/hooks";
import { Button, type Column, Name, paths, Time } from "../../components";

const COLLAPSED_NAMES = 4;

interface Item {
  value: string;
  href?: string;
  swatch?: string;
}

/** The objects that use a resource. A long list starts collapsed. */
export function Users({ items, none = "Unused" }: { items: Item[]; none?: string }) {
  const [expanded, setExpanded] = useState(false);
  if (items.length === 0) return <span class="muted">{none}</span>;
  return (
    <span class="row" style={{ gap: "var(--space-1) var(--space-4)" }}>
      {items.slice(0, expanded ? undefined : COLLAPSED_NAMES).map((item) => (
        <Name key={`${item.href} ${item.value}`} {...item} />
      ))}
      {items.length > COLLAPSED_NAMES && (
        <Button small variant="ghost" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
          {expanded ? "Show fewer" : `${items.length - COLLAPSED_NAMES} more`}
        </Button>
      )}
    </span>
  );
}

export const serviceItem = (name: string): Item => ({ value: name, href: paths.service(name), swatch: name });

export const NAME: Column<{ name: string }> = {
  id: "name",
  header: "Name",
  cell: ({ name }) => (
    <strong>
      <Name value={name} />
    </strong>
  ),
  sort: ({ name }) => name,
};

export const STACK: Column<{ stack: string | null }> = {
  id: "stack",
  header: "Stack",
  cell: ({ stack }) => stack && <Name value={stack} href={paths.stack(stack)} />,
  sort: ({ stack }) => stack,
};

export const CONTAINERS: Column<{ containers: number }> = {
  id: "containers",
  header: "Containers",
  cell: ({ containers }) => containers || <span class="muted">Unused</span>,
  sort: ({ containers }) => containers,
  align: "right",
};

export const CREATED: Column<{ createdAt: number | null }> = {
  id: "created",
  header: "Created",
  cell: ({ createdAt }) => <Time value={createdAt} />,
  sort: ({ createdAt }) => createdAt,
  secondary: true,
};
