import { type LucideIcon, Search } from "lucide-preact";
import { type ComponentChildren, cloneElement, type VNode } from "preact";
import { useId } from "preact/hooks";
import { safeText } from "./format";
import "./Form.css";

interface FieldProps {
  label: string;
  hint?: ComponentChildren;
  error?: string | null | false;
  /** One native form control. */
  children: VNode;
}

export function Field({ label, hint, error, children }: FieldProps) {
  const id = useId();
  const note = error || hint;
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {cloneElement(children, { id, "aria-invalid": !!error, "aria-describedby": note ? `${id}-note` : undefined })}
      {note && (
        <p id={`${id}-note`} class={error ? "field-error small" : "muted small"}>
          {note}
        </p>
      )}
    </div>
  );
}

interface ControlProps<T> {
  label: string;
  value: T;
  onChange: (value: NoInfer<T>) => void;
}

export function SearchInput({
  label,
  value,
  onChange,
  placeholder = `${label}…`,
}: ControlProps<string> & { placeholder?: string }) {
  return (
    <div class="search-input">
      <Search size={14} />
      <input
        type="search"
        aria-label={label}
        placeholder={placeholder}
        value={value}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </div>
  );
}

interface ChoiceProps<T> extends ControlProps<T> {
  options: readonly { value: T; label: string; icon?: LucideIcon }[];
}

export function Select<T extends string>({ label, value, options, onChange }: ChoiceProps<T>) {
  return (
    <select
      class="select"
      aria-label={label}
      value={value}
      onChange={(event) => onChange(event.currentTarget.value as T)}
    >
      {options.map((option) => (
        <option key={option.value} value={option.value}>
          {safeText(option.label)}
        </option>
      ))}
    </select>
  );
}

/** A choice between a few options. An option with an icon shows only the icon. */
export function Segmented<T extends string>({ label, value, options, onChange }: ChoiceProps<T>) {
  return (
    <fieldset class="segmented" aria-label={label}>
      {options.map(({ icon: Icon, ...option }) => (
        <button
          key={option.value}
          type="button"
          title={Icon && option.label}
          aria-label={Icon && option.label}
          aria-pressed={option.value === value}
          onClick={() => onChange(option.value)}
        >
          {Icon ? <Icon size={14} /> : option.label}
        </button>
      ))}
    </fieldset>
  );
}

interface CheckboxProps {
  label: ComponentChildren;
  checked: boolean;
  onChange: (checked: boolean) => void;
}

export function Checkbox({ label, checked, onChange }: CheckboxProps) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}
