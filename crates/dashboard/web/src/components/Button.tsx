import type { LucideIcon } from "lucide-preact";
import type { ComponentProps } from "preact";
import { Spinner } from "./Badge";
import "./Button.css";

interface Appearance {
  variant?: "primary" | "danger" | "ghost";
  small?: boolean;
  icon?: LucideIcon;
  class?: string;
}

type ButtonProps = Omit<ComponentProps<"button">, keyof Appearance> & Appearance & { busy?: boolean };

export function Button({
  variant,
  small,
  icon: Icon,
  busy,
  class: extra = "",
  disabled,
  children,
  ...rest
}: ButtonProps) {
  return (
    <button
      type="button"
      class={`button ${extra}`}
      data-variant={variant}
      data-small={small}
      disabled={busy || disabled}
      {...rest}
    >
      {busy ? <Spinner /> : Icon && <Icon size={14} />}
      {children}
    </button>
  );
}

export function IconButton({
  label,
  pressed,
  class: extra = "",
  ...rest
}: ButtonProps & { icon: LucideIcon; label: string; pressed?: boolean }) {
  return (
    <Button
      variant="ghost"
      class={`icon-button ${extra}`}
      aria-label={label}
      title={label}
      aria-pressed={pressed}
      {...rest}
    />
  );
}

export function LinkButton({
  variant,
  small,
  icon: Icon,
  class: extra = "",
  children,
  ...rest
}: ComponentProps<"a"> & Appearance) {
  return (
    <a class={`button ${extra}`} data-variant={variant} data-small={small} {...rest}>
      {Icon && <Icon size={14} />}
      {children}
    </a>
  );
}
