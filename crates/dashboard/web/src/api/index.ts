// The client of the server behind `orca dashboard`.

export { ApiError, get, openSocket, post } from "./http";
export { type Connection, reconnect, useConnection, useView, type ViewState } from "./live";
export { type Auth, isAdmin, mayChange, signOut, useAuth, useSession } from "./session";
export { useInSwarm } from "./swarm";
export { useVisible } from "./visibility";
