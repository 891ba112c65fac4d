import { Check, Copy } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { IconButton } from "./Button";
import { safeText } from "./format";
import { toast } from "./Toast";
import "./Code.css";

/** Copies the text as it is displayed, so that no control characters are pasted into a terminal. */
export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [copied, setCopied] = useState(false);
  useEffect(() => {
    if (!copied) return;
    const timer = setTimeout(() => setCopied(false), 2000);
    return () => clearTimeout(timer);
  }, [copied]);

  async function copy() {
    try {
      await navigator.clipboard.writeText(safeText(text));
      setCopied(true);
    } catch {
      toast("The browser denied access to the clipboard. Select the text and copy it.", "warn");
    }
  }
  return <IconButton small icon={copied ? Check : Copy} label={copied ? "Copied" : label} onClick={copy} />;
}

export function Command({ text }: { text: string }) {
  return (
    <div class="code-block command">
      <code>{safeText(text)}</code>
      <CopyButton text={text} label="Copy command" />
    </div>
  );
}
