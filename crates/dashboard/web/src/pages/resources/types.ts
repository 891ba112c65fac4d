// Mirrors `volumes.rs`, `networks.rs`, `images.rs` and `secrets.rs` in `views`.

export interface VolumeCopy {
  name: string;
  nodeId: string;
  node: string;
  status: "available" | "conflict" | "missing" | "disk failed" | "node down" | "node removed";
  moving: boolean;
  /** The slots whose data this is. `service` is null if the service was removed. */
  users: { name: string; service: string | null }[];
}

export interface VolumeMove {
  id: string;
  volumes: string;
  source: string;
  target: string;
  state: "moving" | "complete" | "failed";
  /** From 1 to `MOVE_STEPS`. */
  step: number;
  message: string;
}

export const MOVE_STEPS = 5;

export interface Volumes {
  copies: VolumeCopy[];
  moves: VolumeMove[];
}

/** Bytes, by node ID and volume name. */
export type VolumeSizes = Record<string, Record<string, number>>;

export interface LocalVolume {
  name: string;
  kind: "named" | "anonymous" | "mounted";
  containers: number;
  createdAt: number | null;
}

export interface NetworkRow {
  id: string;
  name: string;
  driver: string;
  stack: string | null;
  subnets: string[];
  internal: boolean;
  attachable: boolean;
  services: string[];
  containers: { name: string; node: string }[];
  createdAt: number | null;
}

export interface ImageRow {
  id: string;
  tags: string[];
  digests: string[];
  platform: string;
  size: number;
  containers: number;
  createdAt: number | null;
}

export interface SecretRow {
  kind: "secret" | "config";
  name: string;
  stack: string | null;
  services: string[];
  createdAt: number | null;
}
