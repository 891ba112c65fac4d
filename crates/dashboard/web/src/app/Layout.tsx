import { Menu, Search, X } from "lucide-preact";
import { useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import { ErrorState, IconButton, Modal, Page, Toasts } from "../components";
import { ConnectionBanner } from "./Connection";
import { Palette, usePaletteShortcut } from "./Palette";
import { Routes } from "./routes";
import { Brand, Sidebar } from "./Sidebar";
import "./Layout.css";

export function Layout() {
  const [overlay, setOverlay] = useState<"menu" | "palette" | null>(null);
  const close = () => setOverlay(null);
  const jump = () => setOverlay("palette");
  usePaletteShortcut(jump);
  return (
    <div class="layout">
      <a class="button skip-link" href="#content">
        Skip to content
      </a>
      <aside class="layout-sidebar" aria-label="Sidebar">
        <Sidebar onJump={jump} />
      </aside>
      <div class="layout-column">
        <div class="layout-top">
          <header class="layout-bar">
            <IconButton icon={Menu} label="Open menu" onClick={() => setOverlay("menu")} />
            <Brand />
            <IconButton icon={Search} label="Jump to…" onClick={jump} />
          </header>
          <ConnectionBanner />
        </div>
        <Content />
      </div>
      {overlay === "menu" && (
        <Modal label="Menu" class="layout-drawer" onClose={close}>
          <IconButton icon={X} label="Close menu" onClick={close} />
          <Sidebar onJump={jump} onNavigate={close} />
        </Modal>
      )}
      {overlay === "palette" && <Palette onClose={close} />}
      <Toasts />
    </div>
  );
}

/** The current page. If it throws, the rest of the application keeps working. */
function Content() {
  const { path } = useLocation();
  const [error, clearError] = useErrorBoundary((error) => reportError(error));
  const main = useRef<HTMLElement>(null);
  const previousPath = useRef(path);

  useLayoutEffect(() => {
    if (previousPath.current === path) return;
    previousPath.current = path;
    clearError();
    // Keyboard users continue on the new page. A tab that was just selected keeps the focus.
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
  });

  return (
    <main id="content" class="layout-content" tabIndex={-1} ref={main}>
      {error ? (
        <Page title="Error">
          <ErrorState title="Cannot display this page" message={String(error)} onRetry={() => location.reload()} />
        </Page>
      ) : (
        <Routes />
      )}
    </main>
  );
}
