import { ScrollText } from "lucide-preact";
import { useView } from "../../api";
import type { LogSource } from "../../api/generated";
import { EmptyState, Page, safeText, useQueryParam, useSetQuery, View } from "../../components";
import { LogView } from "./LogView";

/** Parses `KIND:ID` or `container:ID:NODE`. */
function parseSource(text: string): LogSource | undefined {
  const [name, id, node] = text.split(":");
  const kind = (["stack", "service", "task", "container"] as const).find((kind) => kind === name);
  return kind && id ? { kind, id, node } : undefined;
}

export function LogsPage() {
  const [selected] = useQueryParam("source");
  const setQuery = useSetQuery();
  const sources = useView({ view: "logSources" });
  const containers = useView({ view: "containers" }).data?.containers ?? [];
  const named = (kind: string, names: string[] = []) =>
    names.map((name) => ({ value: `${kind}:${name}`, label: name }));
  const groups = Object.entries({
    "Stacks and projects": named("stack", sources.data?.stacks),
    Services: named("service", sources.data?.services),
    Containers: containers
      .filter(({ service }) => !service)
      .map(({ id, name, node }) => ({ value: `container:${id}:${node.id}`, label: `${name} on ${node.name}` })),
  }).filter(([, options]) => options.length > 0);
  const source = parseSource(selected);
  const isListed = groups.some(([, options]) => options.some(({ value }) => value === selected));

  const picker = (
    <select
      class="select log-picker"
      aria-label="Source"
      value={selected}
      onChange={(event) => setQuery({ source: event.currentTarget.value, task: null })}
    >
      {!isListed && <option value={selected}>{source ? safeText(source.id) : "Choose a source…"}</option>}
      {groups.map(([title, options]) => (
        <optgroup key={title} label={title}>
          {options.map(({ value, label }) => (
            <option key={value} value={value}>
              {safeText(label)}
            </option>
          ))}
        </optgroup>
      ))}
    </select>
  );
  if (source)
    return (
      <Page title="Logs" actions={picker} fill>
        <LogView source={source} />
      </Page>
    );
  return (
    <Page title="Logs" description="Follow and search the output of any stack, service or container." actions={picker}>
      <View result={sources} what="log sources">
        {() =>
          groups.length === 0 ? (
            <EmptyState icon={ScrollText} title="Nothing is running yet" command="orca up">
              Start an application to see its logs here.
            </EmptyState>
          ) : (
            groups.map(([title, options]) => (
              <section key={title} class="log-sources">
                <h2>{title}</h2>
                {options.map(({ value, label }) => (
                  <a key={value} href={`/logs?${new URLSearchParams({ source: value })}`}>
                    <ScrollText size={16} />
                    <span>{safeText(label)}</span>
                  </a>
                ))}
              </section>
            ))
          )
        }
      </View>
    </Page>
  );
}
