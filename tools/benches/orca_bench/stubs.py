"""Runs the load generator, whose stub agents join a cluster as workers (tools/benches/src/bin/stub_agents)."""

import json
import subprocess

from .hosts import Host, enter
from .measure import Failed, pss_mib

# Each process has its own source address, so that it stays below the managers' limit of handshakes per source.
STUBS_PER_PROCESS = 500
# The number of the first process's host on the switch. Lower numbers are for managers.
FIRST_HOST = 100


class Coprocess:
    """A child process that answers each line on stdin with a line of JSON, and exits at the end of its input."""

    def __init__(self, sandbox, name, argv):
        self.name = name
        self.child = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        sandbox.at_exit(self.close)

    def send(self, line):
        try:
            print(line, file=self.child.stdin, flush=True)
        except BrokenPipeError:
            raise Failed(f"{self.name} exited with {self.child.wait()}") from None

    def receive(self):
        if not (line := self.child.stdout.readline()):
            raise Failed(f"{self.name} exited with {self.child.wait()}")
        return json.loads(line)

    def close(self):
        if self.child.poll() is None:
            try:
                self.child.communicate(timeout=15)
            except subprocess.TimeoutExpired:
                self.child.kill()
                self.child.wait()


class Stubs:
    """The stub agents of one cluster."""

    def __init__(self, sandbox, program, switch):
        self.sandbox, self.program, self.switch = sandbox, program, switch
        self.processes, self.count = [], 0
        # The longest delay of a timer in any process, in seconds.
        self.lag = 0

    def add(self, manager, count):
        """Starts one process that joins `count` more nodes."""
        host = Host(self.sandbox)
        self.switch.plug(FIRST_HOST + len(self.processes), host.pid)
        argv = enter(host.pid, [self.program, f"{manager.address}:2377", self.count + 1, count])
        self.processes.append(Coprocess(self.sandbox, self.program.name, argv))
        self.processes[-1].send(manager.run("swarm", "join-token", "-q", "worker").strip())
        self.count += count

    def counters(self):
        """Returns the combined counters of all processes."""
        for process in self.processes:
            process.send("")
        reports = [process.receive() for process in self.processes]
        self.lag = max([self.lag, *(report["lag_s"] for report in reports)])
        summed = ("connected", "retries", "started", "running", "messages", "bytes")
        return {key: sum(report[key] for report in reports) for key in summed} | {
            "oldest_session_s": max((report["oldest_session_s"] for report in reports), default=0),
            "last_error": next((report["last_error"] for report in reports if report["last_error"]), ""),
        }

    def memory_mib(self):
        return pss_mib(process.child.pid for process in self.processes)

    def close(self):
        for process in self.processes:
            process.close()
