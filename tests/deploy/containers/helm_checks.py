"""The Helm chart under a real kubelet, operated with the commands of `docs/kubernetes.md`."""

import argparse
import json
import shutil
from collections.abc import Callable

import manual
from checks import ROOT, Part, attempt, run
from engine import built_image, store_image
from kube import NODES, PAGE, Namespace, own_namespace
from testkit.client import Client
from testkit.producer import producing
from testkit.waiting import PATIENCE, Failure, eventually, expect

# Five pods fit a small machine.
SMALL = "resources.requests.cpu=100m,resources.requests.memory=256Mi,persistence.size=1Gi"
UPGRADE = "helm upgrade headwater host/deploy/helm --reset-then-reuse-values"

# Texts that identify the manual's code blocks.
INSTALL = "helm install"
SCALE_OUT = "replicas=5"
REPLACE_VOLUME = "delete pvc data-headwater-2"
STOP_PODS = "--replicas 0"
SET_ASIDE = "persistentVolumeReclaimPolicy"
RUN_JOB = "restore.enabled=true"
START_PODS = " --reuse-values"


def missing(options: argparse.Namespace) -> list[str]:
    problems = [f"{it} is not on PATH" for it in ("git", "helm", "kubectl") if not shutil.which(it)]
    if not options.kube_context:
        problems.append("no Kubernetes context is given: pass --kube-context, such as kind-kind")
    elif shutil.which("kubectl"):
        result = attempt("kubectl", "--context", options.kube_context, "--request-timeout=30s", "get", "storageclass")
        if result.returncode != 0:
            problems.append(f"cannot use the context {options.kube_context}: {result.stderr.strip()}")
        elif "(default)" not in result.stdout:
            problems.append(f"the context {options.kube_context} has no default storage class")

    if not options.load_image:
        problems.append("Kubernetes needs the image: pass --load-image, such as 'kind load docker-image'")
    if options.previous_binary and not options.previous_binary.is_file():
        problems.append(f"--previous-binary {options.previous_binary} is not a file")
    return problems


PART = Part("helm", own_namespace, missing)


def image_values(image: str) -> dict[str, str]:
    repository, tag = image.rsplit(":", 1)
    return {"registry.example/headwater": f"{repository},image.tag={tag},image.pullPolicy=Never,{SMALL}"}


def install_release(namespace: Namespace, changes: dict[str, str] | None = None) -> Client:
    trial = namespace.trial
    values = {".default.": f".{trial.name}.", **image_values(trial.image), **(changes or {})}
    token = namespace.follow(INSTALL, values).split()[-1]
    return Client(lambda: list(namespace.urls.values()), token, trial.directory / "credentials/ca.crt")


def wait_healthy(namespace: Namespace, pods: int = 3) -> None:
    """Waits until the cluster could lose a node again."""
    namespace.kubectl("rollout", "status", "statefulset/headwater", f"--timeout={PATIENCE}s")

    def is_healthy() -> bool:
        expect(len(namespace.get("pods", "-l", NODES)["items"]) == pods, f"there are not {pods} pods")
        status = json.loads(namespace.shell("kubectl exec headwater-1 -- headwater cluster --json"))
        expect(len(status["voters"]) == 3, f"the voters are {status['voters']}")
        namespace.shell(manual.command(PAGE, "headwater doctor"))
        return True

    eventually("a healthy cluster", is_healthy)


def wait_for_log(namespace: Namespace, pod: str, text: str) -> None:
    eventually(f"{pod} to log {text!r}", lambda: text in namespace.kubectl("logs", pod))


def expect_failure(action: Callable[[], str], text: str) -> None:
    try:
        output = action()
    except Failure as failure:
        expect(text in str(failure), f"expected {text!r} in: {failure}")
    else:
        raise Failure(f"expected a failure with {text!r}, but got: {output}")


def kill(namespace: Namespace, pod: str) -> None:
    """Sends SIGKILL from a second container. Even a forced deletion would first send SIGTERM, and let the node drain."""
    # Nothing in a pod can kill its process 1.
    patch = {"spec": {"template": {"spec": {"shareProcessNamespace": True}}}}
    namespace.kubectl("patch", "statefulset/headwater", "--patch", json.dumps(patch))
    wait_healthy(namespace)
    namespace.shell("kubectl exec headwater-1 -- headwater rebalance")

    script = 'cd /proc; for id in [0-9]*; do if [ "$(cat $id/comm)" = headwater ]; then kill -9 $id; fi; done'
    namespace.kubectl("debug", pod, "--profile=restricted", f"--image={store_image()}", "--", "sh", "-c", script)
    killed = "jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=137"
    namespace.kubectl("wait", "pod", pod, "--for", killed, f"--timeout={PATIENCE}s")


def run_job(namespace: Namespace, expected: str, flags: str = "") -> None:
    log = namespace.follow(RUN_JOB, {RUN_JOB: f"{RUN_JOB} {flags}"})
    expect(expected in log, f"expected {expected!r} from the Job: {log}")


@PART.check
def killed_pod_and_lost_volume(namespace: Namespace) -> None:
    with producing(install_release(namespace)) as producer:
        wait_healthy(namespace)
        kill(namespace, "headwater-1")
        producer.advance()
        wait_healthy(namespace)

        volumes = namespace.record_volumes()
        namespace.follow(REPLACE_VOLUME)
        producer.advance()
        wait_healthy(namespace)
        expect(len(namespace.record_volumes() - volumes) == 1, "pod 2 has no new volume")


@PART.check
def scale(namespace: Namespace) -> None:
    with producing(install_release(namespace)) as producer:
        namespace.follow(SCALE_OUT)
        wait_healthy(namespace, 5)
        producer.advance()

        namespace.follow("headwater remove 5")
        wait_healthy(namespace)
        producer.advance()

        # An operator forgets to readmit.
        namespace.shell(f"{UPGRADE} --set replicas=4")
        wait_for_log(namespace, "headwater-4", "headwater readmit 4")

        namespace.follow("headwater readmit 4")
        namespace.follow(SCALE_OUT)
        wait_healthy(namespace, 5)


@PART.check
def upgrade(namespace: Namespace) -> None:
    trial = namespace.trial
    previous = trial.directory / "previous"
    run("git", "archive", "--prefix=previous/", "-o", f"{previous}.tar", trial.options.previous, cwd=ROOT)
    run("tar", "-xf", "previous.tar", cwd=trial.directory)
    with built_image(f"{trial.image}-previous", trial.options.previous_binary, previous) as image:
        namespace.load(image)

    changes = {"host/deploy/helm": "previous/host/deploy/helm", **image_values(image)}
    with producing(install_release(namespace, changes)):
        volumes = namespace.record_volumes()
        namespace.follow("image.tag=0.3.0", {"0.3.0": trial.image.rsplit(":", 1)[1]})
        wait_healthy(namespace)

        images = {pod["spec"]["containers"][0]["image"] for pod in namespace.get("pods", "-l", NODES)["items"]}
        expect(images == {trial.image}, f"the pods run {images}")
        expect(namespace.record_volumes() == volumes, "the volumes were replaced")
        namespace.shell("kubectl exec headwater-1 -- headwater upgrade finalize")
        namespace.shell("helm test headwater")


@PART.check
def restore(namespace: Namespace) -> None:
    """Two of three volumes are lost. The operator runs the Job too early, and every step twice."""
    with producing(install_release(namespace)) as producer:
        wait_healthy(namespace)
        run_job(namespace, "in use by another process. Nothing was changed. Scale to zero first")
        namespace.kubectl("delete", "job/headwater-restore", "--cascade=foreground")

        namespace.kubectl("delete", "pvc", "data-headwater-1", "data-headwater-2", "--wait=false")
        namespace.kubectl("delete", "pods", "-l", NODES, "--grace-period=0", "--force")
        wait_for_log(namespace, "headwater-2", "docs/kubernetes.md#restore")
        expect_failure(lambda: namespace.shell("helm test headwater"), "headwater-test")

        # Without pod 1, whose lock on the volume would stop the Job first.
        namespace.kubectl("patch", "statefulset/headwater", "-p", '{"spec":{"replicas":2,"ordinals":{"start":2}}}')
        namespace.kubectl("wait", "pod/headwater-1", "--for=delete", f"--timeout={PATIENCE}s")
        run_job(namespace, "still responds")
        namespace.kubectl("patch", "statefulset/headwater", "-p", '{"spec":{"ordinals":{"start":1}}}')

        volumes = namespace.record_volumes()
        for step in (STOP_PODS, STOP_PODS, SET_ASIDE, SET_ASIDE):
            namespace.follow(step)
        run_job(namespace, "Dry run", "--set 'restore.extraArgs={--dry-run}'")
        run_job(namespace, "Restored into")
        run_job(namespace, "Restored into")
        namespace.follow(START_PODS)
        namespace.follow(START_PODS)
        namespace.follow("headwater verify")
        wait_healthy(namespace)
        producer.advance()

        for volume in namespace.get("pv", *volumes)["items"]:
            state = (volume["status"]["phase"], volume["spec"]["persistentVolumeReclaimPolicy"])
            expect(state == ("Released", "Retain"), f"an old volume is {state}")

        # None of these may harm the restored cluster.
        expect_failure(lambda: namespace.follow(SET_ASIDE, {"1m": "2s"}), "timed out")
        expect_failure(lambda: namespace.shell(f"{UPGRADE} --set {RUN_JOB}"), "only to `helm template`")
        namespace.shell("helm rollback headwater --wait")
        expect(not namespace.get("jobs")["items"], "the release has a Job")
        wait_healthy(namespace)


@PART.check
def reinstall(namespace: Namespace) -> None:
    """A release with a WAL store is installed again on its bucket, without its volumes."""
    values = {"--set store.url": "--set walStore.url=s3://headwater/wal --set store.url"}
    with producing(install_release(namespace, values)):
        namespace.shell("helm uninstall headwater --wait")
        namespace.kubectl("delete", "pvc", "-l", NODES)

        values |= {" --wait": "", **image_values(namespace.trial.image)}
        install = manual.fill(manual.command(PAGE, INSTALL), values)
        expect_failure(lambda: namespace.shell(f"{install} --set {RUN_JOB}"), "only to `helm template`")
        namespace.shell(install)
        wait_for_log(namespace, "headwater-1", "docs/kubernetes.md#restore")

        namespace.record_volumes()
        namespace.follow(STOP_PODS)
        namespace.follow(SET_ASIDE)
        run_job(namespace, "Restored into")
        namespace.follow(START_PODS)
        wait_healthy(namespace)

        # Step 3 once more, after the cluster has returned.
        namespace.follow(STOP_PODS)
        namespace.kubectl("wait", "pods", "-l", NODES, "--for=delete", f"--timeout={PATIENCE}s")
        run_job(namespace, "never overwrites")
        namespace.follow(START_PODS)

        # Helm refuses to change a field that `kubectl scale` still owns.
        namespace.shell(f"{UPGRADE} --set replicas=4 --wait")
