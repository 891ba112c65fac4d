import { ScrollText } from "lucide-preact";
import { useState } from "preact/hooks";
import type { Problem } from "../../api/generated";
import {
  Badge,
  Button,
  Callout,
  Card,
  formatCount,
  LinkButton,
  paths,
  plural,
  safeText,
  type Tone,
  ToneIcon,
  WhyText,
} from "../../components";
import { EndMaintenance } from "../actions";

const COLLAPSED_COUNT = 8;

const TONES: Record<Problem["severity"], Tone> = { critical: "danger", warning: "warn", info: "info" };

const LINKS: Record<Problem["kind"], (target: string) => string> = {
  service: paths.service,
  maintenance: paths.service,
  node: paths.node,
  backup: () => "/backups",
  standby: () => "/volumes",
  quorum: () => "/nodes",
  certificate: (host) => (host ? `/routes?q=${encodeURIComponent(host)}` : "/nodes"),
};

export function Problems({ problems, omitted }: { problems: Problem[]; omitted: number }) {
  const [expanded, setExpanded] = useState(false);
  const worst = problems[0];
  if (!worst)
    return (
      <Callout tone="ok" title="Nothing needs attention">
        No problems were found with services, nodes, backups or certificates.
      </Callout>
    );

  return (
    <Card
      title="Needs attention"
      actions={<Badge tone={TONES[worst.severity]}>{formatCount(problems.length + omitted)}</Badge>}
      flush
    >
      <ul>
        {(expanded ? problems : problems.slice(0, COLLAPSED_COUNT)).map((problem) => (
          <ProblemItem key={problem.key} problem={problem} />
        ))}
      </ul>
      {problems.length > COLLAPSED_COUNT && (
        <div class="row overview-more">
          <Button small aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
            {expanded ? "Show fewer" : `Show ${problems.length - COLLAPSED_COUNT} more`}
          </Button>
          {expanded && omitted > 0 && (
            <p class="muted">
              See <a href="/services">services</a> and <a href="/nodes">nodes</a> for {plural(omitted, "more problem")}.
            </p>
          )}
        </div>
      )}
    </Card>
  );
}

function ProblemItem({ problem: { severity, kind, target, title, why } }: { problem: Problem }) {
  const logs = why.failed?.task ? paths.task(why.failed.task, "logs") : paths.service(target, "logs");
  return (
    <li class="overview-problem">
      <span class="overview-severity" data-tone={TONES[severity]} role="img" aria-label={severity}>
        <ToneIcon tone={TONES[severity]} />
      </span>
      <h3>
        <a href={LINKS[kind](target)}>{safeText(title)}</a>
      </h3>
      {kind === "service" && (
        <LinkButton small icon={ScrollText} href={logs} aria-label={`Logs of ${target}`}>
          Logs
        </LinkButton>
      )}
      {kind === "maintenance" && <EndMaintenance service={target} />}
      <WhyText why={why} />
    </li>
  );
}
