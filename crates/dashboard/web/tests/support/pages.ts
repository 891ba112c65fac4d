import type { Page } from "@playwright/test";
import { waitForContent } from "./checks";
import type { Cluster } from "./cluster";

export const DESKTOP = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844 };

/** Every page of the dashboard, by area and name. `visit` replaces `:task`, `:node` and `:container`. */
export const PAGES = {
  cluster: {
    overview: "/",
    topology: "/topology",
    alerts: "/alerts",
    backups: "/backups",
    "not-found": "/no/such/page",
  },
  stacks: {
    stacks: "/stacks",
    stack: "/stacks/shop",
    "stack-logs": "/stacks/blog/logs",
    "stack-releases": "/stacks/shop/releases",
    routes: "/routes",
  },
  services: {
    services: "/services",
    service: "/services/shop_web",
    "service-tasks": "/services/shop_web/tasks",
    "service-spec": "/services/hostile/spec",
    "service-logs": "/services/hostile/logs",
    "service-failing": "/services/mailer",
    "service-scheduled": "/services/shop_backup",
  },
  tasks: { task: "/tasks/:task", "task-logs": "/tasks/:task/logs", "task-shell": "/tasks/:task/shell" },
  containers: {
    containers: "/containers",
    container: "/containers/:node/:container",
    "container-logs": "/containers/:node/:container/logs",
    "container-shell": "/containers/:node/:container/shell",
    logs: "/logs",
  },
  resources: {
    nodes: "/nodes",
    node: "/nodes/host3",
    volumes: "/volumes",
    networks: "/networks",
    images: "/images",
    secrets: "/secrets",
    audit: "/audit",
  },
};

const PLACEHOLDERS = {
  ":task": ["service", "ps", "--quiet", "--no-trunc", "--filter=desired-state=running", "shop_db"],
  ":node": ["node", "inspect", "--format={{.ID}}", "host1"],
  ":container": ["container", "inspect", "--format={{.Id}}", "toolbox"],
};

/** Opens a page, and waits until it has loaded its data. */
export async function visit(page: Page, cluster: Cluster, pattern: string): Promise<void> {
  let path = pattern;
  for (const [placeholder, command] of Object.entries(PLACEHOLDERS)) {
    if (path.includes(placeholder)) path = path.replace(placeholder, (await cluster.orca(...command)).trim());
  }
  await page.goto(path);
  await waitForContent(page);
}
