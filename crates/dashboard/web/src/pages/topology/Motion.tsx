import { Component, type ComponentChildren, createRef } from "preact";

const TIMING = { duration: 500, easing: "cubic-bezier(0.2, 0.8, 0.2, 1)" };
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

interface Position {
  element: HTMLElement;
  x: number;
  y: number;
}

interface MotionProps {
  class: string;
  enabled: boolean;
  children: ComponentChildren;
}

/** Animates the tasks inside it. A task slides from its previous position, or from that of the task it replaces. */
export class Motion extends Component<MotionProps> {
  private readonly root = createRef<HTMLDivElement>();

  private measure(): Position[] {
    if (!this.root.current || !this.props.enabled || reducedMotion.matches) return [];
    const elements = [...this.root.current.querySelectorAll<HTMLElement>("[data-task]")];
    // Offsets, unlike bounding boxes, ignore scrolling and animations in progress.
    return elements.map((element) => ({ element, x: element.offsetLeft, y: element.offsetTop }));
  }

  getSnapshotBeforeUpdate() {
    return this.measure();
  }

  componentDidUpdate(_props: MotionProps, _state: unknown, before: Position[]) {
    const byId = new Map(before.map((position) => [position.element.dataset.task, position]));
    const byName = new Map(before.map((position) => [position.element.dataset.name, position]));
    for (const { element, x, y } of this.measure()) {
      const from = byId.get(element.dataset.task) ?? byName.get(element.dataset.name);
      if (from && (from.x !== x || from.y !== y)) {
        element.animate({ translate: [`${from.x - x}px ${from.y - y}px`, "0 0"] }, { ...TIMING, composite: "add" });
      } else if (from?.element !== element) {
        element.animate({ scale: [0.7, 1] }, TIMING);
      }
    }
  }

  render() {
    return (
      <div class={this.props.class} data-animated={this.props.enabled} ref={this.root}>
        {this.props.children}
      </div>
    );
  }
}
