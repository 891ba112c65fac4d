import { useState } from "preact/hooks";
import { useView } from "../../api";
import type { Setting } from "../../api/generated";
import { Card, Diff, safeText, View } from "../../components";
import { Reveal } from "./Reveal";
import "./services.css";

/** A setting belongs to the last section that matches its key. The first group of the match is left out of the key. */
const SECTIONS = [
  { title: "Container", keys: /^/ },
  { title: "Environment", keys: /^(environment\.)/ },
  { title: "Deployment", keys: /^(deploy\.)|^(?:depends_on|force_update|x-orca-singleton)/ },
  { title: "Networking", keys: /^(?:network|ports|expose|dns|extra_hosts|x-orca-routes)/ },
  { title: "Volumes, secrets and configs", keys: /^(?:volumes|secrets|configs)/ },
  { title: "Service labels", keys: /^(deploy\.labels\.)/ },
  { title: "Container labels", keys: /^(labels\.)/ },
];

function group(settings: Setting[]) {
  const sections = SECTIONS.map((section) => ({ ...section, settings: [] as Setting[] }));
  for (const setting of settings) {
    const section = sections.filter(({ keys }) => keys.test(setting.key)).pop();
    section?.settings.push({ ...setting, key: setting.key.slice(section.keys.exec(setting.key)?.[1]?.length) });
  }
  return sections.filter((section) => section.settings.length > 0);
}

export function SpecTab({ name, stack }: { name: string; stack: string | null }) {
  const [reveal, setReveal] = useState(false);
  const result = useView({ view: "serviceSpec", name, reveal });
  return (
    <>
      <div class="toolbar">
        <span class="muted">Settings with default values are not listed.</span>
        <span class="spacer" />
        <Reveal stack={stack} revealed={reveal} onChange={setReveal} />
      </div>
      <View result={result} what="spec">
        {({ settings, changes }) => (
          <>
            {changes && changes.length > 0 && (
              <Card title="Changes from the previous spec">
                <Diff changes={changes} />
              </Card>
            )}
            {group(settings).map((section) => (
              <Section key={section.title} {...section} />
            ))}
          </>
        )}
      </View>
    </>
  );
}

function Section({ title, settings }: { title: string; settings: Setting[] }) {
  return (
    <Card title={title} flush>
      <dl class="spec-settings mono">
        {settings.map(({ key, value, hidden }) => (
          <div key={key}>
            <dt>{safeText(key)}</dt>
            <dd>
              {hidden ? (
                <span class="muted" role="img" aria-label="Hidden value">
                  {value}
                </span>
              ) : (
                safeText(value)
              )}
            </dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
