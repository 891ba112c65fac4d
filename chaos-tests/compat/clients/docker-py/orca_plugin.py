"""A pytest plugin that applies excluded.txt and expected-failures.txt to docker-py's integration suite."""

from pathlib import Path

import docker
import pytest


def read_reasons(name):
    """Returns the reason for each test in a file whose lines have the form `TEST REASON`."""
    lines = Path(__file__).with_name(name).read_text().splitlines()
    return dict(line.split(maxsplit=1) for line in lines if line and not line.startswith("#"))


def short_id(item):
    return item.nodeid.removeprefix("tests/integration/")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    excluded, failures = read_reasons("excluded.txt"), read_reasons("expected-failures.txt")
    items[:] = [item for item in items if not {short_id(item), short_id(item).split("::")[0]} & excluded.keys()]
    for item in items:
        if reason := failures.pop(short_id(item), None):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True), append=False)
    if failures:
        raise pytest.UsageError(f"expected-failures.txt lists unknown tests: {', '.join(failures)}")


@pytest.fixture(autouse=True)
def base_images():
    """Restores the images that a test of `prune` has removed."""
    with docker.APIClient(**docker.utils.kwargs_from_env()) as client:
        for image in ("alpine:3.10", "alpine:latest", "busybox:latest"):
            if not client.images(image):
                client.pull(image)
