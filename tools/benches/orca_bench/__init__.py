"""Benchmark drivers. The entry point is `tools/benches/run`."""
