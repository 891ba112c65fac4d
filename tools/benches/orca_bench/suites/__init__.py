"""The suites. Each module has a `Suite` class and `MEASUREMENTS`, a list of functions that take a `Suite`.

A measurement returns the fields of one JSON line, or yields (name, fields) for several lines.
"""
