import { Lock, SearchX, Server, Unplug } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useConnection, useView, type ViewState } from "../api";
import { LinkButton } from "./Button";
import { capitalize } from "./format";
import { type Crumb, Page, type PageProps } from "./Page";
import { Callout, EmptyState, ErrorState, Loading } from "./States";

interface ViewProps<T> {
  result: ViewState<T>;
  /** A noun for messages, such as `service` or `audit log`. */
  what: string;
  /** The page to show while there is no data, if `children` renders the page. */
  page?: PageProps;
  /** The number of placeholder rows while loading. */
  rows?: number;
  children: (data: T) => ComponentChildren;
}

/** Renders the data of a live view, or the reason why there is none. */
export function View<T>({ result: { data, error }, what, page, rows, children }: ViewProps<T>) {
  const status = useView(error ? { view: "status" } : null).data;
  // Unlike an outage, this does not pass, so the last known state would mislead.
  if (status?.state === "worker" && error?.message === status.message)
    return inPage(page, <NeedsManager what={what} />);
  if (data !== undefined)
    return (
      <>
        {error && <RefreshFailure what={what} message={error.message} />}
        {children(data)}
      </>
    );
  const state = error ? (
    <Failure what={what} status={error.status} message={error.message} parent={page?.crumbs?.at(-1)} />
  ) : (
    <Waiting what={what} rows={rows} />
  );
  return inPage(page, state);
}

function inPage(page: PageProps | undefined, state: VNode) {
  return page ? <Page {...page}>{state}</Page> : state;
}

function NeedsManager({ what }: { what: string }) {
  return (
    <EmptyState
      icon={Server}
      title={`Only a manager can show the ${what}`}
      action={<LinkButton href="/containers">View containers</LinkButton>}
    >
      A worker shows its own containers, logs, volumes, networks and images.
    </EmptyState>
  );
}

function Waiting({ what, rows }: { what: string; rows?: number }) {
  if (useConnection() !== "disconnected") return <Loading label={`Loading ${what}`} rows={rows} />;
  return (
    <EmptyState
      icon={Unplug}
      title="Waiting for the connection"
    >{`The ${what} will load when the connection is restored.`}</EmptyState>
  );
}

function RefreshFailure({ what, message }: { what: string; message: string }) {
  const status = useView({ view: "status" }).data;
  // During an outage, the connection banner already says that the data is old.
  if (status?.state !== "connected") return null;
  return (
    <Callout tone="warn" title={`Cannot refresh the ${what}`}>
      {capitalize(message)}
    </Callout>
  );
}

function Failure({ what, status, message, parent }: { what: string; status: number; message: string; parent?: Crumb }) {
  const back = parent && <LinkButton href={parent.href}>Back to {parent.label}</LinkButton>;
  switch (status) {
    case 403:
      return (
        <EmptyState icon={Lock} title={`Your role cannot view the ${what}`}>
          {capitalize(message)}
        </EmptyState>
      );
    case 404:
      return (
        <EmptyState icon={SearchX} title={`${capitalize(what)} not found`} action={back}>
          {capitalize(message)}
        </EmptyState>
      );
    default:
      return <ErrorState title={`Cannot load the ${what}`} message={message} />;
  }
}
