// Mirrors `views/audit.rs`.

import type { EventRow } from "../../api/cluster";

export interface NodeAudit {
  logs: { id: string; name: string; events: EventRow[]; truncated: boolean }[];
  missing: { node: string; reason: string }[];
}
