"""Tests the statistics and the report. tools/scripts/test runs this file."""

import json
import os
import unittest
from unittest import mock

from orca_bench import cli, guest, measure, report
from orca_bench.report import rows, store, tables

MACHINE = {"cpu": "CPU", "cores": 2, "memory_gib": 4, "kernel": "6", "cgroup": 2, "versions": {}, "busy_percent": 0}


def run(date, *records):
    lines = [{"bench": "environment", "date": date, **MACHINE}, *records]
    return "\n".join(json.dumps(line | {"suite": "engine"}) for line in lines)


def line(name, ours=(1, 2, 3), theirs=(7, 8, 9), path="wall_ms"):
    return {"bench": name, path: {"orca": measure.spread(ours), "docker": measure.spread(theirs)}, "target": 0.25}


def merged(*texts):
    results = {}
    for text in texts:
        store.merge(results, text)
    return results


def dates(*texts):
    """Returns the date of each result after the runs have been merged, stored and loaded."""
    return {name: result.run["date"] for name, result in merged(store.dump(merged(*texts))).items()}


def compared(record):
    return rows.comparisons(merged(run("1", record)))


class Tests(unittest.TestCase):
    def test_committed_tables_and_chart_match_committed_results(self):
        for path, text in report.generate(merged(report.STORED.read_text())).items():
            self.assertTrue(path.read_text() == text, f"{path} is out of date; run: tools/benches/report")

    def test_partial_run_keeps_other_results(self):
        self.assertEqual(dates(run("1", line("ps"), line("run_rm")), run("2", line("ps"))), {"run_rm": "1", "ps": "2"})

    def test_older_failed_and_short_runs_replace_nothing(self):
        for text in [run("1", line("ps")), run("3", {"bench": "ps", "failed": True}), run("3", line("ps", [1, 2]))]:
            self.assertEqual(dates(run("2", line("ps")), text), {"ps": "2"})

    def test_phases_of_different_runs_are_not_mixed(self):
        small, join, idle = ({"bench": f"cluster {name}"} for name in ("5 plain join", "9 plain join", "9 plain idle"))
        self.assertEqual(dates(run("1", small, join, idle), run("2", join)), {small["bench"]: "1", join["bench"]: "2"})

    def test_report_states_where_orca_is_not_ahead(self):
        for record, expected in [
            (line("ps"), "ahead in every comparison"),
            (line("ps", [15, 16, 17]), "behind Docker (200%)"),
            (line("ps", [1, 2, 7]), "within the noise of Docker"),
            (line("ps", [98] * 3, [100] * 3), "within the noise of Docker"),
            (line("names", path="one_at_a_time"), "behind Docker (400%)"),
        ]:
            self.assertIn(expected, tables.not_ahead(compared(record)))

    def test_matrix_shows_losses_beside_wins_and_needs_three_rounds(self):
        def record(rounds):
            def side(ms):
                return {"wall_ms": ms, "cpu_ms": 2 * ms, "daemon_ms": ms, "daemon_mib": 50, "rounds": rounds}

            sizes = [{"orca": side(ours), "docker": side(theirs)} for ours, theirs in [(1, 10), (13, 20)]]
            return {"bench": "matrix_images", "sizes": [1, 10], "unit": "images", "cells": {"ls": sizes}}

        row = "| ls | 10 ms, 20 ms | 10%, **65%** | 10%, **65%** |  |  |  | **13** | 50, 50 |"
        self.assertIn(row, tables.summary(merged(run("1", record(3)))))
        self.assertEqual(merged(run("1", record(2))), {})

    def test_missed_targets_are_marked(self):
        self.assertIn("| yes |", tables.targets(compared(line("ps"))))
        self.assertIn("| **no** |", tables.targets(compared(line("ps", [2, 3, 4]))))

    def test_shared_memory_counts_once_and_the_page_cache_does_not(self):
        v1 = "rss 1\nshmem 2\ntotal_cache 900000\ntotal_rss 100\ntotal_shmem 50000\ntotal_mapped_file 3079"
        v2 = "anon 100\nfile 900000\nshmem 50000\nfile_mapped 3079"
        mappings = "Pss:  9 kB\nPss_Shmem:  1 kB\nPss:  9 kB\nPss_Shmem:  2 kB\n"
        for stat in (v1, v2):
            self.assertEqual(guest.memory_bytes(stat, mappings), 50107)

    @mock.patch.dict(os.environ, ROUNDS="3")
    def test_rounds_are_interleaved_and_exclude_the_warm_up(self):
        order = []

        def sample(side):
            order.append(side[0])
            return {"ms": len(order)}

        result = measure.compare(["orca", "docker"], sample, 9, warm_up=True)["ms"]["orca"]
        self.assertEqual("".join(order), "ododdood")
        self.assertEqual(result, {"median": 6, "q1": 3, "q3": 7, "min": 3, "max": 7, "rounds": 3})

    @mock.patch.object(cli, "Sandbox", mock.MagicMock)
    @mock.patch.dict(cli.SUITES, engine=mock.Mock(Suite=lambda _, sandbox: sandbox))
    def test_measurements_share_a_sandbox_until_one_fails(self):
        with mock.patch.object(cli, "run_measurement", side_effect=[True, False, True]) as run_measurement:
            self.assertFalse(cli.run_suite("engine", None, ["ps", "health_cpu", "up_down"]))
        first, failed, last = (call.args[2] for call in run_measurement.call_args_list)
        self.assertIs(first, failed)
        self.assertIsNot(failed, last)


if __name__ == "__main__":
    unittest.main()
