"""Benchmark drivers. The entry point is `tools/benches/run`."""

import sys
from pathlib import Path

# The `data` suite runs on the machines of the chaos test.
sys.path.append(str(Path(__file__).resolve().parents[3] / "chaos-tests"))
