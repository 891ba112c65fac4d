import { useView } from "../api";
import type { Failure } from "../api/generated";
import { Command } from "./Code";
import { plural, safeText } from "./format";
import { Name } from "./Text";
import { paths } from "./url";
import { View } from "./View";
import "./FailureReport.css";

/** Why a service has caused a release to fail, as the deployment has printed it. */
export function FailureReport({ service }: { service: string }) {
  const result = useView({ view: "failure", service });
  return (
    <View result={result} what="report" rows={2}>
      {(failure) => failure && <Report failure={failure} />}
    </View>
  );
}

function Report({ failure }: { failure: Failure }) {
  const { cause, task, healthCheck, log, notes } = failure;
  return (
    <div class="failure">
      <p>
        <strong>Cause:</strong> {safeText(cause)}
      </p>
      {healthCheck !== null && <Output title="Output of the health check" lines={[healthCheck]} />}
      {log.length > 0 && <Output title="End of the log" lines={log} />}
      {task && log.length > 0 && (
        <p>
          <a href={paths.task(task, "logs")}>Output of the failed task</a>
        </p>
      )}
      <RunningNow failure={failure} />
      {notes.map((note) => (
        <p key={note}>{safeText(note)}</p>
      ))}
      <p class="muted">To {failure.nextStep}, run:</p>
      <Command text={failure.nextCommand} />
    </div>
  );
}

function Output({ title, lines }: { title: string; lines: string[] }) {
  return (
    <figure>
      <figcaption class="muted">{title}</figcaption>
      <div class="code-block">
        <code>{lines.map(safeText).join("\n")}</code>
      </div>
    </figure>
  );
}

function RunningNow({ failure: { services, omittedServices } }: { failure: Failure }) {
  return (
    <table>
      <caption class="muted">Running now</caption>
      <tbody>
        {services.map(({ name, state, release, image }, index) => (
          <tr key={index}>
            <th scope="row">
              <Name value={name} />
            </th>
            <td>{state}</td>
            <td>{release !== null && `release ${release}`}</td>
            <td>{safeText(image)}</td>
          </tr>
        ))}
        {omittedServices > 0 && (
          <tr>
            <td colSpan={4}>and {plural(omittedServices, "more service")}</td>
          </tr>
        )}
      </tbody>
    </table>
  );
}
