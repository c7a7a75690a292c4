"""Installs, upgrades, scales and drains the Helm chart on a real Kubernetes control plane."""

import argparse
import json
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from control_plane import Failure, control_plane, wait_for
from release import CHART, ROOT, ZONE, Release, add_machine, add_storage_class

Check = Callable[[Release, Path], None]
CHECKS: dict[str, Check] = {}


def check(function: Check) -> Check:
    """Registers a check. It takes a release that is not installed yet, and the chart of the previous version."""
    CHECKS[function.__name__] = function
    return function


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise Failure(f"expected {expected!r}, got {actual!r}")


def expect_in(text: str, output: str) -> None:
    if text not in output:
        raise Failure(f"expected {text!r} in:\n{output}")


def remedy(message: str) -> str:
    """The commands that the chart suggests for the volumes."""
    lines = (line.strip() for line in message.splitlines())
    return "\n".join(line for line in lines if line.startswith("kubectl") and "port-forward" not in line)


def node_zones(release: Release) -> set[str]:
    """The zone flags of all pods, with the variable resolved as the kubelet would."""
    flags: set[str] = set()
    for pod in release.pods().values():
        container = pod["spec"]["containers"][0]
        variable = next(it for it in container["env"] if it["name"] == "POD_ZONE")
        label = variable["valueFrom"]["fieldRef"]["fieldPath"].split("'")[1]
        zone = pod["metadata"]["labels"].get(label, "")
        flags.update(it.replace("$(POD_ZONE)", zone) for it in container["args"] if it.startswith("--label=zone="))
    return {flag.removeprefix("--label=zone=") for flag in flags}


def fixed_ids(release: Release) -> set[tuple[int | None, ...]]:
    """The user, group and volume group of all pods."""
    contexts = (pod["spec"]["securityContext"] for pod in release.pods().values())
    return {(it.get("runAsUser"), it.get("runAsGroup"), it.get("fsGroup")) for it in contexts}


@check
def pod_security(release: Release, _: Path) -> None:
    # Without this, the other checks could pass in a namespace that enforces nothing.
    expect_in("violates PodSecurity", release.kubectl("run", "root", "--image=registry.example/root", succeeds=False))
    release.install(
        "walStore.url=postgres://headwater@database/wal,walStore.secretName=wal,store.secretName=store",
        "postgres.passwordSecretName=password,postgres.caSecretName=ca",
    )
    release.settle()
    indexes = [pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"] for pod in release.pods().values()]
    expect(indexes, ["1", "2", "3"])


@check
def ids_from_the_platform(release: Release, previous: Path) -> None:
    no_ids = "podSecurityContext.runAsUser=,podSecurityContext.runAsGroup=,podSecurityContext.fsGroup=null"
    for chart in (CHART, previous):
        release.install("replicas=1", chart=chart)
        # The second upgrade must remember these values.
        for values in (no_ids, "image.tag=next"):
            release.upgrade(values, reuse="--reuse-values")
            release.settle()
            expect(fixed_ids(release), {(None, None, None)})
        release.uninstall()

    release.install("replicas=1,podSecurityContext.runAsUser=1000680000")
    release.upgrade(reuse="--reuse-values")
    release.settle()
    expect(fixed_ids(release), {(1000680000, 65532, 65532)})


@check
def scale_over_zones(release: Release, _: Path) -> None:
    release.install()
    release.settle()
    expect(release.pods_per_zone(), {"a": 1, "b": 1, "c": 1})
    expect(node_zones(release), {"a", "b", "c"})
    first = release.pod_ids()
    release.upgrade("replicas=6")
    release.settle()
    expect(release.pods_per_zone(), {"a": 2, "b": 2, "c": 2})
    expect(release.claim_sizes(), ["300Gi"] * 6)
    release.upgrade("replicas=3")
    release.settle()
    expect(release.pod_ids(), first)


@check
def machines_without_zones(release: Release, _: Path) -> None:
    release.install("nodeSelector.pool=plain")
    release.settle()
    expect(release.pods_per_zone(), {None: 3})
    expect(node_zones(release), {""})
    release.upgrade("zoneSpread=required,replicas=4")

    def is_unschedulable() -> bool:
        release.provision_volumes()
        return "topology spread constraints" in str(release.pods().get("headwater-4", {}).get("status"))

    wait_for("the scheduler to refuse a machine without a zone", is_unschedulable)


@check
def upgrade_from_previous(release: Release, previous: Path) -> None:
    for reuse in ("--reset-then-reuse-values", "--reuse-values"):
        release.install(chart=previous)
        release.settle()
        pods, sizes = release.pod_ids(), release.claim_sizes()
        release.upgrade("image.tag=next", reuse=reuse)
        release.settle()
        expect(release.pod_ids() & pods, set())
        expect([release.template_size()] * 3, sizes)
        expect(fixed_ids(release), {(65532, 65532, 65532)})
        expect(node_zones(release), set(release.pods_per_zone()))
        expect(release.plane.call("GET", release.budget_path)["spec"]["unhealthyPodEvictionPolicy"], "AlwaysAllow")
        release.helm("rollback", "headwater")
        release.settle()
        release.uninstall()
    # The claims remain, and a new release takes their size.
    release.install()
    expect([release.template_size()] * 3, release.claim_sizes())


@check
def upgrade_without_helm(release: Release, previous: Path) -> None:
    """As Argo CD does it: the templates cannot look at the cluster."""
    for chart in (previous, CHART):
        release.apply_template(chart)
        release.settle()
        expect(release.template_size(), "10Gi")

    # Argo CD compares the claim template with what the server has made of it.
    live = release.plane.call("GET", release.set_path)
    applied = json.loads(live["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"])
    expect({*applied["spec"]["volumeClaimTemplates"][0], "status"}, set(live["spec"]["volumeClaimTemplates"][0]))

    # The manifest alone names the namespace.
    release.plane.run("kubectl", "apply", "--filename", str(release.plane.directory / "manifest.yaml"))
    expect(release.plane.objects("/apis/apps/v1/namespaces/default/statefulsets"), {})


@check
def grow_volumes(release: Release, previous: Path) -> None:
    release.install(chart=previous)
    release.upgrade()
    release.settle()
    pods, old = release.pod_ids(), release.template_size()

    message = release.upgrade("persistence.size=500Gi", succeeds=False)
    expect_in(f"cannot change persistence.size from {old} to 500Gi", message)
    expect(release.claim_sizes(), [old] * 3)
    commands = remedy(message)
    documented = " ".join((ROOT / "docs/kubernetes.md").read_text().replace("\\\n", "").split())
    expect_in(" ".join(commands.replace(f"--namespace {release.namespace}", "").split()), documented)

    # After the first step, only the second remains.
    grow, delete = commands.split(" &&\n")
    release.plane.run("sh", "-c", grow)
    expect(remedy(release.upgrade("persistence.size=500Gi", succeeds=False)), delete)

    for _ in range(2):
        release.plane.run("sh", "-c", commands)
    # Nothing would replace an evicted pod now.
    wait_for("the budget", lambda: release.plane.call("GET", release.budget_path)["status"]["expectedPods"] == 0)
    expect(release.evict("headwater-1"), False)
    for _ in range(2):
        expect(remedy(release.upgrade("persistence.size=500Gi")), "")
        release.settle()
    expect(release.pod_ids(), pods)

    release.upgrade("replicas=4,persistence.size=")
    release.settle()
    expect(release.claim_sizes(), ["500Gi"] * 4)

    # An earlier revision has the earlier size.
    release.helm("rollback", "headwater", "2", succeeds=False)
    release.plane.run("sh", "-c", delete)
    release.helm("rollback", "headwater", "2")
    release.settle()
    expect(release.pod_ids(), pods)


@check
def volume_mistakes(release: Release, _: Path) -> None:
    release.install("persistence.size=1024Gi")
    release.settle()
    pods = release.pod_ids()
    for same in ("1099511627.776k", "1Ti", "1024Gi"):
        release.upgrade(f"persistence.size={same}")
    expect_in("volumes cannot shrink. Set persistence.size=1Ti", release.upgrade("persistence.size=1T", succeeds=False))
    expect_in("a quantity such as", release.upgrade("persistence.size=2TB", succeeds=False))

    # An upgrade before the deletion has finished.
    release.plane.call("PATCH", release.set_path, {"metadata": {"finalizers": ["test.example/hold"]}})
    release.kubectl("delete", "statefulset", "headwater", "--cascade=orphan", "--wait=false")
    expect_in("still being deleted", release.upgrade("persistence.size=1.5Ti", succeeds=False))
    wait_for("orphans", lambda: "orphan" not in release.plane.call("GET", release.set_path)["metadata"]["finalizers"])
    release.plane.call("PATCH", release.set_path, {"metadata": {"finalizers": None}})

    # An upgrade before the claims have grown.
    notes = release.upgrade("persistence.size=1.5Ti")
    expect_in("some existing volumes are smaller", notes)
    release.plane.run("sh", "-c", remedy(notes))
    release.settle()
    expect(release.claim_sizes(), ["1536Gi"] * 3)
    expect(release.pod_ids(), pods)


@check
def volumes_that_cannot_grow(release: Release, _: Path) -> None:
    release.install("persistence.size=10Gi,persistence.storageClassName=fixed")
    release.settle()
    commands = remedy(release.upgrade("persistence.size=20Gi", succeeds=False))
    expect_in("must support resize", release.plane.run("sh", "-c", commands, succeeds=False))
    # The StatefulSet was not deleted.
    expect(release.template_size(), "10Gi")


@check
def forgotten_restore_job(release: Release, _: Path) -> None:
    release.install("persistence.size=10Gi")
    release.settle()
    rehearsal = "--set=restore.enabled=true,restore.extraArgs={--dry-run},persistence.size=10Gi"
    release.apply_template(CHART, "--show-only=templates/restore.yaml", rehearsal)
    wait_for("the Job's pod", lambda: release.run_pods() == 4)
    pod = next(name for name in release.pods() if name.startswith("headwater-restore"))
    release.plane.call("PATCH", f"{release.core}/pods/{pod}/status", {"status": {"phase": "Succeeded"}})
    expect(release.kubectl("get", "job/headwater-restore", "-o=jsonpath={.spec.ttlSecondsAfterFinished}"), "3600")

    # Before the Job expires, pod 1 loses its volume.
    lost = release.claims()["data-headwater-1"]["metadata"]["uid"]
    section = (ROOT / "docs/kubernetes.md").read_text().split("### Replace a lost volume")[1]
    steps = section.split("```")[1].removeprefix("sh")
    release.shell(steps.replace("headwater-2", "headwater-1"))
    release.settle()
    expect(release.claims()["data-headwater-1"]["metadata"]["uid"] == lost, False)


@check
def budget_keeps_the_quorum(release: Release, _: Path) -> None:
    release.install("updateStrategy=OnDelete")
    for replicas in (3, 5):
        pods = release.pod_ids()
        release.upgrade(f"replicas={replicas},image.tag=v{replicas}")
        release.settle()
        expect(pods - release.pod_ids(), set())
        names, pods = list(release.pods()), release.pod_ids()
        for name in names:
            expect(release.evict(name), True)
            expect([other for other in names if other != name and release.evict(other)], [])
            release.settle()
        expect(release.pod_ids() & pods, set())


@check
def drain_a_crashing_pod(release: Release, _: Path) -> None:
    release.install()
    for replicas, crashing in ((3, 1), (3, 2), (3, 3), (1, 1)):
        release.crashing = set()
        release.upgrade(f"replicas={replicas}")
        release.settle()
        release.crashing = {f"headwater-{number + 1}" for number in range(crashing)}
        release.settle()
        pods = release.pods()
        expect([name for name in pods if name not in release.crashing and release.evict(name)], [])
        machine = pods["headwater-1"]["spec"]["nodeName"]
        release.drain(machine)
        release.settle()
        expect(release.pods()["headwater-1"]["spec"]["nodeName"] == machine, False)
        release.kubectl("uncordon", machine)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--previous", required=True, help="the commit of the previous release")
    parser.add_argument("--directory", required=True, type=Path, help="for data and logs; emptied first")
    parser.add_argument("checks", nargs="*", help=f"by default, all of: {', '.join(CHECKS)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.checks) - set(CHECKS):
        parser.error(f"unknown check {min(unknown)}: expected one of {', '.join(CHECKS)}")
    # Stops the servers on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    directory: Path = arguments.directory.resolve()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True, mode=0o700)
    path = CHART.relative_to(ROOT)
    command = ["git", "archive", arguments.previous, str(path)]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode != 0:
        sys.exit(f"cannot read the chart of release {arguments.previous}. Run 'git fetch --unshallow'")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)

    with control_plane(directory) as plane:
        # Zone a has the most room, so the scheduler prefers it unless the chart spreads the pods.
        for zone, count, cores in (("a", 6, 64), ("b", 2, 2), ("c", 2, 2)):
            for number in range(count):
                add_machine(plane, f"{zone}{number}", {ZONE: zone}, cores)
        add_machine(plane, "plain", {"pool": "plain"}, 4)
        add_storage_class(plane, "expandable", expandable=True)
        add_storage_class(plane, "fixed", expandable=False)
        for name in arguments.checks or CHECKS:
            start, release = time.monotonic(), Release(plane, name.replace("_", "-"))
            try:
                CHECKS[name](release, directory / path)
            except Failure:
                traceback.print_exc()
                print(release.kubectl("get", "events", "--field-selector=type=Warning"), file=sys.stderr)
                sys.exit(f"{name} failed. The servers' logs are in {directory}")
            # Frees the machines for the next check.
            release.kubectl("delete", "statefulsets,pods", "--all", "--force")
            print(f"{name} passed in {time.monotonic() - start:.0f} s", flush=True)


if __name__ == "__main__":
    main()
