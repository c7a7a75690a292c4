"""A Helm release in its own namespace, with stand-ins for the kubelet and the storage driver."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from control_plane import ControlPlane, Failure, Object, wait_for

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "host/deploy/helm"
ZONE = "topology.kubernetes.io/zone"


def add_machine(plane: ControlPlane, name: str, labels: dict[str, str], cores: int) -> None:
    resources = {"cpu": str(cores), "memory": f"{4 * cores}Gi", "pods": "100"}
    machine = {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, **labels}},
        "status": {"capacity": resources, "allocatable": resources},
    }
    plane.call("POST", "/api/v1/nodes", machine)
    # A new machine is tainted until its kubelet reports.
    plane.call("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})


def add_storage_class(plane: ControlPlane, name: str, *, expandable: bool) -> None:
    storage_class = {
        "metadata": {
            "name": name,
            "annotations": {"storageclass.kubernetes.io/is-default-class": str(expandable).lower()},
        },
        "provisioner": "storage.example",
        "allowVolumeExpansion": expandable,
    }
    plane.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)


def is_ready(pod: Object) -> bool:
    return any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))


class Release:
    def __init__(self, plane: ControlPlane, namespace: str) -> None:
        self.plane = plane
        self.namespace = namespace
        self.core = f"/api/v1/namespaces/{namespace}"
        self.set_path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/headwater"
        self.budget_path = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/headwater"
        # The names of the pods that crash in a loop.
        self.crashing: set[str] = set()
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        wait_for("the service account", lambda: "default" in plane.objects(f"{self.core}/serviceaccounts"))

    def helm(self, *arguments: str, succeeds: bool = True) -> str:
        output = self.plane.run("helm", "--namespace", self.namespace, *arguments, succeeds=succeeds)
        if "PodSecurity" in output:
            raise Failure(output)
        return output

    def kubectl(self, *arguments: str, succeeds: bool = True) -> str:
        return self.plane.run("kubectl", "--namespace", self.namespace, *arguments, succeeds=succeeds)

    def install(self, *values: str, chart: Path = CHART) -> str:
        values = ("image.repository=registry.example/headwater", "store.url=s3://headwater/cluster", *values)
        return self.helm("install", "headwater", str(chart), *(f"--set={value}" for value in values))

    def upgrade(self, *values: str, reuse: str = "--reset-then-reuse-values", succeeds: bool = True) -> str:
        flags = (f"--set={value}" for value in values)
        return self.helm("upgrade", "headwater", str(CHART), reuse, *flags, succeeds=succeeds)

    def apply_template(self, chart: Path, *flags: str) -> None:
        manifest = self.plane.directory / "manifest.yaml"
        values = "--set=image.repository=registry.example/headwater,store.url=s3://headwater/cluster"
        manifest.write_text(self.helm("template", "headwater", str(chart), "--skip-tests", values, *flags))
        self.kubectl("apply", "--filename", str(manifest))

    def pods(self) -> dict[str, Object]:
        return self.plane.objects(f"{self.core}/pods")

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def pods_per_zone(self) -> dict[str | None, int]:
        return dict(Counter(pod["metadata"]["labels"].get(ZONE) for pod in self.pods().values()))

    def claims(self) -> dict[str, Object]:
        return self.plane.objects(f"{self.core}/persistentvolumeclaims")

    def claim_sizes(self) -> list[str]:
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in self.claims().values()]

    def template_size(self) -> str:
        template = self.plane.call("GET", self.set_path)["spec"]["volumeClaimTemplates"][0]
        return str(template["spec"]["resources"]["requests"]["storage"])

    def evict(self, pod: str) -> bool:
        """Returns false if the disruption budget refuses."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        status, response = self.plane.request("POST", f"{self.core}/pods/{pod}/eviction", eviction)
        if status not in (201, 429):
            raise Failure(f"the eviction of {pod} returned {status}: {response.get('message')}")
        return status == 201

    def drain(self, machine: str) -> None:
        self.shell(f"kubectl drain {machine} --timeout=30s")

    def shell(self, script: str) -> None:
        """Runs the pods meanwhile, because kubectl waits until those that it deletes are gone."""
        in_namespace = f'kubectl() {{ command kubectl --namespace {self.namespace} "$@"; }}'
        with ThreadPoolExecutor() as executor:
            result = executor.submit(self.plane.run, "sh", "-c", f"{in_namespace}\n{script}")

            def is_done() -> bool:
                self.run_pods()
                return result.done()

            wait_for(f"`{script}`", is_done)
            result.result()

    def provision_volumes(self) -> None:
        volumes = self.plane.objects("/api/v1/persistentvolumes")
        for name, claim in self.claims().items():
            uid, spec = claim["metadata"]["uid"], claim["spec"]
            if uid not in volumes:
                volume = {
                    "accessModes": spec["accessModes"],
                    "capacity": spec["resources"]["requests"],
                    "storageClassName": spec["storageClassName"],
                    "claimRef": {"namespace": self.namespace, "name": name, "uid": uid},
                    "csi": {"driver": "storage.example", "volumeHandle": uid},
                }
                self.plane.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": volume})

    def run_pods(self) -> int:
        """Reports what a kubelet would. Returns the number of pods that needed no change."""
        steady = 0
        for name, pod in self.pods().items():
            path, ready = f"{self.core}/pods/{name}", name not in self.crashing
            if "deletionTimestamp" in pod["metadata"]:
                self.plane.call("DELETE", path, {"gracePeriodSeconds": 0})
            elif pod["status"]["phase"] == "Running" and is_ready(pod) == ready:
                steady += 1
            elif "nodeName" in pod["spec"] and pod["status"]["phase"] != "Succeeded":
                # An old time, so that minReadySeconds has passed.
                condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
                self.plane.call("PATCH", f"{path}/status", {"status": {"phase": "Running", "conditions": [condition]}})
        return steady

    def settle(self) -> None:
        """Runs the pods until the StatefulSet and the disruption budget are up to date."""

        def is_settled() -> bool:
            self.provision_volumes()
            steady = self.run_pods()
            stateful_set = self.plane.call("GET", self.set_path)
            spec, status = stateful_set["spec"], stateful_set["status"]
            budget = self.plane.call("GET", self.budget_path)["status"]
            return bool(
                status.get("observedGeneration") == stateful_set["metadata"]["generation"]
                and steady == status["replicas"] == budget["expectedPods"] == spec["replicas"]
                and budget["currentHealthy"] == steady - len(self.crashing)
                and (spec["updateStrategy"]["type"] == "OnDelete" or status.get("updatedReplicas") == steady)
            )

        wait_for(f"the pods in {self.namespace}", is_settled)

    def uninstall(self) -> None:
        self.helm("uninstall", "headwater")

        def is_empty() -> bool:
            self.run_pods()
            return not self.pods()

        wait_for("the pods to be deleted", is_empty)
