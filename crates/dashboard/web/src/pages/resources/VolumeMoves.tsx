import type { MoveRow } from "../../api/generated";
import { Card, type Column, capitalize, HealthBadge, Meter, Name, Prose, Table } from "../../components";

const MOVE_STEPS = 5;

function progress({ state, step, message }: MoveRow) {
  return (
    message && (
      <>
        <Prose text={capitalize(message)} />
        {state === "moving" && (
          <Meter
            label="Progress"
            tone="info"
            value={step}
            max={MOVE_STEPS + 1}
            text={`Step ${step} of ${MOVE_STEPS}`}
          />
        )}
      </>
    )
  );
}

const COLUMNS: Column<MoveRow>[] = [
  {
    id: "volumes",
    header: "Volumes",
    cell: (move) => (
      <strong>
        <Name value={move.volumes} />
      </strong>
    ),
  },
  { id: "source", header: "From", cell: (move) => <Name value={move.source} /> },
  { id: "target", header: "To", cell: (move) => <Name value={move.target} /> },
  {
    id: "state",
    header: "State",
    cell: ({ health, state }) => <HealthBadge health={health} label={state} />,
  },
  { id: "details", header: "Details", cell: progress, wrap: true },
];

export function VolumeMoves({ id, title, moves }: { id: string; title: string; moves: MoveRow[] }) {
  if (moves.length === 0) return null;
  return (
    <Card title={title} flush>
      <Table id={id} label={title} rows={moves} rowKey={(move) => move.id} columns={COLUMNS} pageSize={5} />
    </Card>
  );
}
