import { LogOut, Monitor, Moon, Search, Sun } from "lucide-preact";
import { useLocation } from "preact-iso";
import { signOut, useSession } from "../api";
import { Badge, IconButton, Name, Segmented, useThemePreference } from "../components";
import { LiveIndicator } from "./Connection";
import logo from "./logo.svg";
import { NAVIGATION, sectionOf } from "./navigation";
import "./Sidebar.css";

const THEMES = [
  { value: "system", label: "System theme", icon: Monitor },
  { value: "light", label: "Light theme", icon: Sun },
  { value: "dark", label: "Dark theme", icon: Moon },
] as const;

export function Brand() {
  return (
    <span class="brand">
      <img src={logo} alt="" width={26} height={26} />
      Orca
    </span>
  );
}

export function Sidebar({ onJump, onNavigate }: { onJump: () => void; onNavigate?: () => void }) {
  const section = sectionOf(useLocation().path);
  return (
    <div class="sidebar">
      <div class="sidebar-line">
        <Brand />
        <LiveIndicator />
      </div>
      <button type="button" class="sidebar-jump" aria-keyshortcuts="/ Control+K Meta+K" onClick={onJump}>
        <Search size={14} />
        <span class="spacer">Jump to…</span>
        <kbd>/</kbd>
      </button>
      <nav aria-label="Main">
        {NAVIGATION.map(({ title, pages }) => (
          <div key={title}>
            {title && <div class="sidebar-group">{title}</div>}
            {pages.map(({ label, href, icon: Icon }) => (
              <a key={href} href={href} aria-current={href === section ? "page" : undefined} onClick={onNavigate}>
                <Icon size={16} strokeWidth={1.75} />
                {label}
              </a>
            ))}
          </div>
        ))}
      </nav>
      <Account />
    </div>
  );
}

function Account() {
  const session = useSession();
  const [theme, setTheme] = useThemePreference();
  return (
    <div class="sidebar-account">
      <div title={`Connected to ${session.address} as ${session.user}. Orca ${session.version}.`}>
        <div class="sidebar-line">
          <Name value={session.context} />
          <Badge>{session.role}</Badge>
        </div>
        <div class="sidebar-line muted small">
          <Name value={session.address} />
        </div>
      </div>
      <div class="sidebar-line">
        <Segmented label="Theme" value={theme} options={THEMES} onChange={setTheme} />
        <IconButton icon={LogOut} label="Sign out" onClick={signOut} />
      </div>
    </div>
  );
}
