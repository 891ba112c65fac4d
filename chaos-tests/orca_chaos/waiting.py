"""Waits that a signal can interrupt. Signals take effect only here, so they never interrupt cleanup."""

import signal
import time

from orca_bench.measure import Failed

# Timeout for a command or a recovery, in seconds. It is long because the machine may be busy.
TIMEOUT = 180

signals = []


class Interrupted(Exception):
    """The run received a signal."""


class Violation(Exception):
    """Data is lost or wrong, or a daemon has crashed. Unlike Failed, this is never retried."""


def catch_signals():
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: signals.append(received))


def sleep(seconds):
    """Sleeps, and raises Interrupted if the run has received a signal."""
    end = time.monotonic() + seconds
    while not signals:
        if (left := end - time.monotonic()) <= 0:
            return
        time.sleep(min(left, 0.2))
    raise Interrupted


def require(condition, problem):
    if not condition:
        raise Failed(problem)


def eventually(what, attempt, on_error=lambda error: None):
    """Retries `attempt` with backoff until it succeeds, and returns its result."""
    begin = time.monotonic()
    while True:
        try:
            return attempt()
        except (Failed, OSError) as error:
            on_error(error)
            elapsed = time.monotonic() - begin
            require(elapsed < TIMEOUT, f"timed out after {elapsed:.0f} s waiting for {what}: {error}")
        sleep(0.3 + elapsed / 10)
