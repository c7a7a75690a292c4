"""Checks of the image, as one container on a bucket."""

import secrets

from checks import ROOT, Part, attempt, run
from engine import docker, inspect, logs
from service import WORKING_DIRECTORY, Service, probes, service_on_a_bucket
from slow_readers import SOCKET_BUFFER, read_slowly
from testkit.producer import producing
from testkit.waiting import eventually, expect

PART = Part("image", service_on_a_bucket)
RESTORED = "auto-restore: fencing the old cluster"


def expect_text(output: str, text: str) -> None:
    expect(text in output, f"expected {text!r} in:\n{output}")


def expect_first_process(container: str) -> None:
    details = inspect(container)
    state = details["State"]
    expect(details["RestartCount"] == 0, f"{container} has restarted")
    expect(state["Running"] and not state["OOMKilled"], f"{container} is in the state {state}")


def is_running(container: str) -> bool:
    return bool(inspect(container)["State"]["Running"])


def memory_limit(mib: int) -> list[str]:
    return [f"--memory={mib}m", f"--memory-swap={mib}m"]


@PART.check
def bucket_alone(service: Service) -> None:
    first = service.start("first")
    with producing(service.client) as producer:
        service.destroy(first)
        second = service.start("second")
        expect_text(logs(second), RESTORED)
        producer.advance()

        expect(service.stop(second) == 0, "the node did not shut down on SIGTERM")
        expect_text(logs(service.start("third")), RESTORED)


def replace_on_a_volume(service: Service, *flags: str) -> None:
    mount = service.volume()
    first = service.start("first", mount, *flags)
    with producing(service.client):
        service.destroy(first)
        log = logs(service.start("second", mount, *flags))
        expect(RESTORED not in log, "the node restored although it had a volume")
        expect_text(log, f"{WORKING_DIRECTORY}/headwater-data")


@PART.check
def volume(service: Service) -> None:
    replace_on_a_volume(service)


@PART.check
def read_only_root(service: Service) -> None:
    code, log = service.exit_of("unmounted", "--read-only")
    expect(code == 1, f"without a volume, the node exited with {code}")
    expect_text(log, f"mount a volume at {WORKING_DIRECTORY}")

    replace_on_a_volume(service, "--read-only")


@PART.check
def root_owned_volume(service: Service) -> None:
    # Otherwise Docker gives an empty volume the owner of the image's directory.
    node = service.start("node", service.volume() + ":nocopy")
    warning = "is not writable by uid 65532"
    with producing(service.client):
        expect_text(logs(node), warning)
        eventually("doctor's warning", lambda: warning in attempt("docker", "exec", node, "headwater", "doctor").stdout)


@PART.check
def env_file_mistakes(service: Service) -> None:
    correct = service.variables
    service.variables = f"{correct}HEADWATER_STORE=\n"
    code, log = service.exit_of("empty")
    expect(code == 2, f"with an empty variable, the node exited with {code}")
    expect_text(log, "HEADWATER_STORE is set but empty")

    service.variables = correct.replace(service.token, f'"{service.token}"')
    code, log = service.exit_of("quoted-app")
    expect(code == 1, f"with a quoted app token, the node exited with {code}")
    expect_text(log, "HEADWATER_APP_TOKEN is enclosed in quotes")
    expect(service.token not in log, "the log has the token")

    service.variables = f"{correct}HEADWATER_ADMIN_TOKEN='{secrets.token_hex(32)}'\n"
    expect_text(logs(service.start("quoted-admin")), "HEADWATER_ADMIN_TOKEN is enclosed in quotes")


@PART.check
def overlapping_deployment(service: Service) -> None:
    old = service.start("old")
    with producing(service.client) as producer:
        new = service.start("new")
        eventually("the old container to stand by", lambda: probes(old) == {"health", "started"})
        eventually("the new container's probes", lambda: probes(new) == {"health", "started", "ready"})
        expect(RESTORED not in logs(new), "the new container restored instead of taking over")
        producer.advance()

        service.stop(new)
        producer.advance()
        eventually("the standby to be ready", lambda: "ready" in probes(old))
        expect_first_process(old)


def deploy_typescript_policy(service: Service, container: str) -> None:
    """Its compilation needs more than the half of 128 MiB that a node gives the compiler."""
    project = service.trial.directory / "rooms"
    run("headwater", "policy", "new", project.name, "--language", "typescript", cwd=project.parent)
    (project / "node_modules").symlink_to(ROOT / "guest/sdk-typescript/node_modules")
    run("headwater", "policy", "build", cwd=project)
    component = project / "rooms.wasm"
    component.chmod(0o644)

    docker("cp", component, f"{container}:/tmp")
    docker("exec", container, "headwater", "policy", "deploy", "--trusted", "/tmp/rooms.wasm")


@PART.check
def too_small_to_replay_placements(service: Service) -> None:
    old = service.start("old")
    deploy_typescript_policy(service, old)
    with producing(service.client) as producer:
        new = service.launch("new", "--restart=no", *memory_limit(128))
        eventually("the cause in the log", lambda: "compilation exceeded the memory limit" in logs(new))

        # Whether the policy fits into the node's own process depends on the build.
        eventually("an exit or a takeover", lambda: not is_running(new) or "ready" in probes(new))
        if is_running(new):
            service.route_to(new)
        else:
            expect("no longer serving" not in logs(old), "the healthy container was displaced")
        producer.advance()


@PART.check
def too_small_for_the_policy(service: Service) -> None:
    old = service.start("old")
    with producing(service.client) as producer:
        # The streams are placed already, so the log does not need this policy.
        deploy_typescript_policy(service, old)
        code, log = service.exit_of("beside", *memory_limit(128))
        expect(code == 1, f"beside a healthy container, the small one exited with {code}")
        expect_text(log.splitlines()[-1], "cannot load the active policy")
        expect_text(log.splitlines()[-1], "memory")
        producer.advance()
        expect(RESTORED not in logs(old), "the healthy container was displaced")

        service.stop(old)
        alone = service.launch("alone", *memory_limit(128))
        eventually("its registration", lambda: "registered" in docker("exec", alone, "headwater", "nodes").split())
        expect_text(logs(alone), "failed to compile policy")
        expect(probes(alone) == {"health", "started"}, "the small container must be started, but not ready")
        docker("exec", alone, "headwater", "policy", "rollback")
        service.route_to(alone)


@PART.check
def slow_readers(service: Service) -> None:
    # These readers send no token.
    service.variables = service.variables.replace(f"HEADWATER_APP_TOKEN={service.token}", "HEADWATER_AUTH=none")
    node = service.start("node", *memory_limit(256), f"--sysctl=net.ipv4.tcp_wmem=4096 16384 {SOCKET_BUFFER}")
    with producing(service.client):
        read_slowly(node, service.routes[node])
        expect_first_process(node)
