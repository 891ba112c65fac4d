import { ArrowRight } from "lucide-preact";
import { useState } from "preact/hooks";
import type { ServiceSummary } from "../../api/generated";
import { Button, capitalize, HEALTH_TONES, LinkButton, Name, paths, Spinner, ToneIcon } from "../../components";
import { hasProblem } from "./tasks";

const COLLAPSED_COUNT = 14;

interface ServiceLegendProps {
  services: ServiceSummary[];
  selected?: ServiceSummary;
  onSelect: (name: string) => void;
}

/** The colour of each service, as a button that highlights the service's tasks. */
export function ServiceLegend({ services, selected, onSelect }: ServiceLegendProps) {
  const [expanded, setExpanded] = useState(false);
  const urgent = services.toSorted((a, b) => Number(hasProblem(b)) - Number(hasProblem(a))).slice(0, COLLAPSED_COUNT);
  const shown = services.filter((service) => expanded || service === selected || urgent.includes(service));
  return (
    <fieldset class="row topology-legend" aria-label="Highlight a service">
      {shown.map((service) => (
        <Button
          key={service.id}
          small
          title={capitalize(service.status)}
          aria-pressed={service === selected}
          onClick={() => onSelect(service === selected ? "" : service.name)}
        >
          <Name value={service.name} swatch />
          {service.desired > 0 && <span class="muted">{`${service.running}/${service.desired}`}</span>}
          {(hasProblem(service) || service.health === "maintenance") && (
            <ToneIcon tone={HEALTH_TONES[service.health]} size={12} />
          )}
          {service.health === "starting" && <Spinner size={12} />}
        </Button>
      ))}
      {services.length > COLLAPSED_COUNT && (
        <Button small variant="ghost" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
          {expanded ? "Show fewer" : `Show all ${services.length}`}
        </Button>
      )}
      {selected && (
        <LinkButton small variant="ghost" icon={ArrowRight} href={paths.service(selected.name)}>
          Open service
        </LinkButton>
      )}
    </fieldset>
  );
}

export function HealthKey() {
  return (
    <ul class="row topology-key muted small" aria-label="Key">
      {["healthy", "starting", "degraded", "failing", "stopped"].map((health) => (
        <li key={health} class="row">
          <span class="task-mark" data-health={health} />
          {capitalize(health)}
        </li>
      ))}
      <li class="row">
        <span class="task-mark" data-health="healthy" data-outdated="true" />
        Earlier revision
      </li>
    </ul>
  );
}
