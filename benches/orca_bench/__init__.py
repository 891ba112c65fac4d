"""Benchmark drivers. The entry point is `benches/run`."""
