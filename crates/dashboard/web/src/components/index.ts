// The design system. Pages import from this file only.

export * from "./Badge";
export * from "./Button";
export * from "./Card";
export * from "./Code";
export * from "./Dialog";
export * from "./Diff";
export * from "./Explanation";
export * from "./Form";
export * from "./format";
export * from "./Page";
export * from "./States";
export * from "./Table";
export * from "./Text";
export * from "./Time";
export * from "./Toast";
export * from "./theme";
export * from "./url";
export * from "./View";
