import { useView } from "../../api";
import { compareText, Select, safeText, useQueryParam } from "../../components";

/** Returns the nodes that can be asked for their own objects, as the options of a `Select`. */
export function useNodeOptions() {
  const nodes = useView({ view: "nodeTargets" }).data ?? [];
  return nodes
    .map(({ id, name, local, down }) => ({ value: id, label: safeText(down ? `${name} (down)` : name), local }))
    .sort((a, b) => compareText(a.label, b.label));
}

/** Sets the query parameter `node`. Without it, a page shows the node that the dashboard is connected to. */
export function NodeSelect() {
  const options = useNodeOptions();
  const [node, setNode] = useQueryParam("node");
  if (options.length < 2 && !node) return null;
  const value = node || (options.find((option) => option.local)?.value ?? "");
  return <Select label="Node" value={value} options={options} onChange={setNode} />;
}
