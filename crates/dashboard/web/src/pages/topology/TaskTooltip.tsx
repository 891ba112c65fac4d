import { useLayoutEffect, useState } from "preact/hooks";
import { HealthBadge, Name } from "../../components";
import type { Task } from "./tasks";

/** Names the task under the pointer or the focus. One tooltip serves all tasks, because there may be thousands. */
export function TaskTooltip({ tasks }: { tasks: Task[] }) {
  const [anchor, setAnchor] = useState<HTMLElement | null>(null);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const options = { signal: controller.signal };
    const follow = ({ target }: Event) =>
      setAnchor(target instanceof HTMLElement && target.dataset.task ? target : null);
    addEventListener("pointerover", follow, options);
    addEventListener("focusin", follow, options);
    addEventListener("keydown", ({ key }) => key === "Escape" && setAnchor(null), options);
    return () => controller.abort();
  }, []);

  const task = anchor?.isConnected && tasks.find(({ id }) => id === anchor.dataset.task);
  if (!anchor || !task) return null;
  const { left, top } = anchor.getBoundingClientRect();
  // The further right the task is, the further the tooltip extends to the left, so that it stays in the window.
  const translate = `${(-100 * left) / innerWidth}% -100%`;
  return (
    <div
      class="row topology-tooltip"
      role="tooltip"
      style={{ left: `${left}px`, top: `${top + scrollY}px`, translate }}
    >
      <Name value={task.name} swatch={task.service} />
      <HealthBadge health={task.health} label={task.state} />
    </div>
  );
}
