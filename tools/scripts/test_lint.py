"""Tests of `lint`, each in a new Git repository without commits."""

import subprocess
import tempfile
import unittest
from pathlib import Path
from subprocess import PIPE, STDOUT

LINT = Path(__file__).resolve().with_name("lint")
UNQUOTED = "cat $1\n"
UNTYPED = "def same(value):\n    return value\n"


def lint(files, exempt=""):
    with tempfile.TemporaryDirectory() as root:
        subprocess.run(["git", "init", "--quiet", root], check=True)
        for name, text in {**files, ".config/lint/exempt.txt": exempt}.items():
            path = Path(root, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)

        return subprocess.run([LINT], cwd=root, check=False, text=True, stdout=PIPE, stderr=STDOUT)


class LintTest(unittest.TestCase):
    def test_each_linter_fails_the_run(self):
        for name, text, finding in [
            ("tests/sourced.sh", UNQUOTED, "SC2086"),
            ("script", "#!/bin/sh\n" + UNQUOTED, "SC2086"),
            ("tests/unused.py", "import os\n", "F401"),
            ("tests/format.py", "value  = 1\n", "+value = 1"),
            ("tool", "#!/usr/bin/env python3\n" + UNTYPED, "no-untyped-def"),
        ]:
            with self.subTest(name):
                result = lint({name: text})
                self.assertIn(finding, result.stdout)
                self.assertEqual(result.returncode, 1)

    def test_exempt_files_and_untyped_tests_pass(self):
        result = lint({"old.sh": UNQUOTED, "tests/new.py": UNTYPED}, exempt="old.sh\n")
        self.assertEqual(result.returncode, 0, result.stdout)

    def test_exempt_file_must_exist(self):
        result = lint({}, exempt="gone.sh\n")
        self.assertIn("gone.sh no longer exists", result.stdout)
        self.assertEqual(result.returncode, 1)


if __name__ == "__main__":
    unittest.main()
