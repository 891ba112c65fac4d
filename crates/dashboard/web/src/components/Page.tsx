import { ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { useLocation } from "preact-iso";
import { formatCount, safeText } from "./format";
import { displayValue, Name } from "./Text";
import "./Page.css";

export interface Crumb {
  label: string;
  href: string;
}

export interface PageProps {
  title: string;
  /** The pages above this one. */
  crumbs?: readonly Crumb[];
  status?: ComponentChildren;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  tabs?: ComponentChildren;
  /** Makes the page as high as the window, for content that scrolls by itself. */
  fill?: boolean;
  children?: ComponentChildren;
}

export function useTitle(title: string) {
  useLayoutEffect(() => {
    document.title = `${safeText(title)} · Orca`;
  }, [title]);
}

export function Page({ title, crumbs, status, description, actions, tabs, fill, children }: PageProps) {
  useTitle(title);
  return (
    <div class={fill ? "page page-fill" : "page"}>
      <header class="page-header">
        <div class="page-heading">
          {crumbs && (
            <nav aria-label="Breadcrumb">
              <ol class="crumbs">
                {crumbs.map(({ label, href }) => (
                  <li key={href}>
                    <Name value={label} href={href} />
                    <ChevronRight size={12} />
                  </li>
                ))}
              </ol>
            </nav>
          )}
          <div class="row">
            <h1>{safeText(title)}</h1>
            {status}
          </div>
          {description && <div class="muted">{displayValue(description)}</div>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {tabs}
      {children}
    </div>
  );
}

export interface Tab {
  /** The last segment of the tab's URL. Empty for the default tab. */
  id: string;
  label: string;
  count?: number;
}

/** On a phone, the current tab may be outside the visible part of the bar. */
function reveal(tab: HTMLElement | null) {
  tab?.parentElement?.scrollTo({ left: tab.offsetLeft - tab.parentElement.clientWidth / 2 });
}

export function Tabs({ base, tabs }: { base: string; tabs: readonly Tab[] }) {
  // By position, because the URL may name the object by ID while `base` uses its name.
  const current = useLocation().path.split("/")[base.split("/").length] ?? "";
  return (
    <nav class="tabs" aria-label="Sections">
      {tabs.map(({ id, label, count }) => (
        <a
          key={id}
          href={id ? `${base}/${id}` : base}
          aria-current={id === current ? "page" : undefined}
          ref={id === current ? reveal : undefined}
        >
          {label}
          {count !== undefined && <span class="tab-count">{formatCount(count)}</span>}
        </a>
      ))}
    </nav>
  );
}
