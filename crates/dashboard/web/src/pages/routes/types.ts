// Mirrors `views/routes.rs`.

export interface Routes {
  routes: Route[];
  /** Failed certificates and proxies, as sentences. */
  problems: string[];
}

export interface Route {
  url: string;
  service: string;
  target: number;
  redirect: string | null;
  ready: number;
  backends: number;
  /** Null if the route does not use TLS. */
  certificate: Certificate | null;
}

export interface Certificate {
  state: "valid" | "pending" | "failed" | "expired" | "needs attention";
  source: "acme" | "local" | "secrets";
  issuer: string;
  expiresAt: number | null;
  nextAttempt: number | null;
}
