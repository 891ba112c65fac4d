import { KeyRound, Unplug } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { LocationProvider } from "preact-iso";
import { useAuth } from "../api";
import { capitalize, EmptyState, Prose, Spinner, useTitle } from "../components";
import { Layout } from "./Layout";
import { Brand } from "./Sidebar";
import "./App.css";

export function App() {
  const auth = useAuth();
  switch (auth.state) {
    case "signedIn":
      return (
        <LocationProvider>
          <Layout />
        </LocationProvider>
      );
    case "signedOut":
      return (
        <Splash title="Sign in">
          <EmptyState icon={KeyRound} tone="info" title="Sign in">
            {auth.reason && (
              <p>
                <Prose text={capitalize(auth.reason)} />
              </p>
            )}
            <p>
              Press <kbd>Enter</kbd> in the terminal that runs <code class="nowrap">orca dashboard</code> to get a new
              link.
            </p>
          </EmptyState>
        </Splash>
      );
    case "unreachable":
      return (
        <Splash title="Disconnected">
          <EmptyState icon={Unplug} tone="warn" title="Cannot reach the dashboard">
            Check that `orca dashboard` is still running.
          </EmptyState>
        </Splash>
      );
    case "loading":
      return (
        <main class="splash muted" aria-busy="true" aria-label="Loading">
          <Spinner size={20} />
        </main>
      );
  }
}

function Splash({ title, children }: { title: string; children: ComponentChildren }) {
  useTitle(title);
  return (
    <main class="splash">
      <h1>
        <Brand />
      </h1>
      <div class="card">{children}</div>
    </main>
  );
}
