// Runs before the first paint, so that the page never appears in the wrong theme. It is a file of its own because
// the content security policy forbids inline scripts.

import { applyTheme, savedTheme } from "./styles/preference";

applyTheme(savedTheme());
