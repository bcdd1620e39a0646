"""The behavior that only the Java client has. Container.java has the programs."""

import os
import subprocess

import pytest

from conftest import BUILD

pytestmark = pytest.mark.parametrize("lease", ["15s"])


def container(deployment, scenario, *flags):
    command = ["java", "-XX:TieredStopAtLevel=1", *flags, "-cp", BUILD, "Container", scenario]
    variables = os.environ | {"RM_LOCK_API": deployment.apis[0]}
    result = subprocess.run(
        command, env=variables, timeout=120, stdout=subprocess.PIPE, text=True, check=True
    )
    return result.stdout.strip()


def test_client_recovers_from_a_full_heap(deployment):
    assert container(deployment, "memory", "-Xmx16m", "-XX:+UseSerialGC") == "kept"


def test_undeployed_application_leaves_no_thread_and_no_class_loader(deployment):
    assert container(deployment, "redeploy") == "collected"


def test_lock_works_after_the_threads_have_ended(deployment):
    assert container(deployment, "idle") == "released"


def test_interrupted_thread_neither_spins_nor_stops_renewing(deployment):
    assert int(container(deployment, "interrupt")) < 300
