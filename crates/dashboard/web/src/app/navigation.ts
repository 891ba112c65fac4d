import {
  Archive,
  Bell,
  Boxes,
  Container,
  Disc3,
  HardDrive,
  History,
  KeyRound,
  Layers,
  LayoutDashboard,
  type LucideIcon,
  Network,
  Route,
  ScrollText,
  Server,
  Waypoints,
} from "lucide-preact";

export interface Destination {
  label: string;
  href: string;
  icon: LucideIcon;
}

/** The pages in the sidebar and in the jump palette. */
export const NAVIGATION: { title: string; pages: Destination[] }[] = [
  {
    title: "",
    pages: [
      { label: "Overview", href: "/", icon: LayoutDashboard },
      { label: "Topology", href: "/topology", icon: Waypoints },
      { label: "Logs", href: "/logs", icon: ScrollText },
      { label: "Alerts", href: "/alerts", icon: Bell },
    ],
  },
  {
    title: "Workloads",
    pages: [
      { label: "Stacks", href: "/stacks", icon: Layers },
      { label: "Services", href: "/services", icon: Boxes },
      { label: "Containers", href: "/containers", icon: Container },
      { label: "Routes", href: "/routes", icon: Route },
    ],
  },
  {
    title: "Infrastructure",
    pages: [
      { label: "Nodes", href: "/nodes", icon: Server },
      { label: "Volumes", href: "/volumes", icon: HardDrive },
      { label: "Backups", href: "/backups", icon: Archive },
      { label: "Networks", href: "/networks", icon: Network },
      { label: "Images", href: "/images", icon: Disc3 },
    ],
  },
  {
    title: "Security",
    pages: [
      { label: "Secrets", href: "/secrets", icon: KeyRound },
      { label: "Audit log", href: "/audit", icon: History },
    ],
  },
];

/** Returns the link in the sidebar that a path belongs to. */
export function sectionOf(path: string): string {
  const section = path.split("/")[1];
  return section === "tasks" ? "/services" : `/${section}`;
}
