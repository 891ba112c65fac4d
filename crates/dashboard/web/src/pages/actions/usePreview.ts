import { useEffect, useState } from "preact/hooks";
import { post } from "../../api";
import type { Action, Preview } from "../../api/generated";

/** How long the input must rest before the managers simulate it. */
const DEBOUNCE_MS = 200;

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

interface Answer {
  key: string;
  preview?: Preview;
  error?: string;
}

/** Fetches the preview of `request`. Never returns that of an earlier request. `key` identifies the attempt. */
export function usePreview(request: Action | null, reveal: boolean): Answer & { refresh: () => void } {
  const [attempt, setAttempt] = useState(0);
  const [answer, setAnswer] = useState<Answer>();
  const key = JSON.stringify([request && { ...request, reveal }, attempt]);

  useEffect(() => {
    const [body] = JSON.parse(key) as [object | null];
    if (!body) return;
    let current = true;
    const timer = setTimeout(() => {
      post<Preview>("/api/actions/preview", body).then(
        (preview) => current && setAnswer({ key, preview }),
        (error) => current && setAnswer({ key, error: messageOf(error) }),
      );
    }, DEBOUNCE_MS);
    return () => {
      current = false;
      clearTimeout(timer);
      setAnswer(undefined);
    };
  }, [key]);

  return { ...(answer?.key === key ? answer : { key }), refresh: () => setAttempt(attempt + 1) };
}
