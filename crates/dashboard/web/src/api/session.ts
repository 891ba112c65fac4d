import type { Session } from "./generated";
import { isUnauthorized, post, rejections, request, saveKey, sessionKey } from "./http";
import { Store, useStore } from "./store";

export type Auth =
  | { state: "loading" }
  | { state: "unreachable" }
  | { state: "signedOut"; reason: string }
  | { state: "signedIn"; session: Session };

const RETRY_MS = 2000;

export const auth = new Store<Auth>({ state: "loading" });

/** The token of a sign-in link that the server has not answered yet. */
let token: string | null = null;
let checks = Promise.resolve();
let retry: number | undefined;
let lastSession: Session | undefined;

/** Removes the token from the address bar, and returns whether there was one. */
function takeToken(): boolean {
  const found = new URLSearchParams(location.hash.slice(1)).get("token");
  if (found === null) return false;
  token = found;
  history.replaceState(history.state, "", location.pathname + location.search);
  return true;
}

function ignoreUnauthorized(error: unknown): null {
  if (isUnauthorized(error)) return null;
  throw error;
}

async function authenticate(): Promise<Auth> {
  let reason = sessionKey.value || lastSession ? "Your session has ended." : "This browser is not signed in.";
  if (token !== null) {
    const signedIn = await request<{ key: string }>("/api/sign-in", { token }).catch(ignoreUnauthorized);
    token = null;
    if (signedIn) saveKey(signedIn.key);
    reason = signedIn
      ? "The browser rejected the session cookie. Allow cookies for this address."
      : "This link has expired, was already used, or belongs to another user.";
  } else if (auth.value.state === "signedOut") {
    reason = auth.value.reason;
  }
  const session = sessionKey.value && (await request<Session>("/api/session").catch(ignoreUnauthorized));
  if (!session) return { state: "signedOut", reason };
  lastSession = session;
  return { state: "signedIn", session };
}

/** Updates `auth` from the server. Checks run one at a time, so that an old result cannot replace a newer one. */
export function checkSession(): Promise<void> {
  checks = checks.then(async () => {
    clearTimeout(retry);
    try {
      auth.set(await authenticate());
    } catch {
      // A signed-in page keeps its content, and reports the outage as a lost connection.
      if (auth.value.state === "signedIn") return;
      auth.set({ state: "unreachable" });
      retry = window.setTimeout(checkSession, RETRY_MS);
    }
  });
  return checks;
}

// Opening a new link in the same tab does not reload the page.
window.addEventListener("hashchange", () => takeToken() && checkSession());
sessionKey.listen(checkSession);
rejections.listen(checkSession);
takeToken();
void checkSession();

export function useAuth(): Auth {
  return useStore(auth);
}

/** Returns the session. Only for components that are rendered after signing in. */
export function useSession(): Session {
  useAuth();
  if (!lastSession) throw new Error("useSession was called before signing in");
  return lastSession;
}

/** Ends the session in all tabs. */
export async function signOut(): Promise<void> {
  // If the server is unreachable, deleting the key still makes the session unusable.
  await post("/api/sign-out").catch(() => undefined);
  saveKey(null);
}

export function isAdmin(session: Session): boolean {
  return session.role === "admin";
}

/** Returns whether the role may change the services of `stack`. `null` means services outside any stack. */
export function mayChange(session: Session, stack: string | null): boolean {
  const covers = (own: string) => stack === own || stack?.startsWith(`${own}--preview-`);
  return isAdmin(session) || (session.role === "deployer" && session.stacks.some(covers));
}
