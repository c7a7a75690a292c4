"""Records requests and commands with their results, for transcript.rs to replay."""

import json
import time
from typing import Any

from node import Json, Node, Workspace
from testkit.client import Reply

TEXT = {"content-type": "text/plain"}
JSON = {"content-type": "application/json"}
NDJSON = {"content-type": "application/x-ndjson"}
# Stands for the client URL of the node, in commands.
URL = "{url}"
PINNED_HEADERS = ("stream-", "producer-", "headwater-", "content-type", "cache-control", "allow", "etag")


def parse_body(response: Reply) -> Any:
    content_type = response.headers.get("content-type", "")
    if content_type == NDJSON["content-type"]:
        # The entries of a batch finish in any order.
        results = [json.loads(line) for line in response.text.splitlines()]
        return sorted(results, key=lambda result: result["index"])

    return response.json() if response.text and "json" in content_type else response.text


class Transcript:
    """Steps against one node, or against none for offline commands."""

    def __init__(self, workspace: Workspace, node: Node | None = None) -> None:
        self.workspace = workspace
        self.node = node
        self.steps: list[Json] = []

    def http(
        self, status: int, request: str, body: Any = "", headers: dict[str, str] | None = None
    ) -> Reply:
        assert self.node
        response = self.node.send(request, body, headers)
        assert response.status == status, f"{request}: {response}"
        pinned = {name: value for name, value in response.headers.items() if name.startswith(PINNED_HEADERS)}
        expect = {"status": status, "headers": pinned, "body": parse_body(response)}
        sent = self.node.headers(request, headers) or None
        step = {"http": request, "headers": sent, "body": body, "expect": expect}
        self.steps.append({key: value for key, value in step.items() if value not in (None, "")})
        return response

    def settled(self, path: str) -> None:
        """Reads state that changes in the background. The replay polls until it matches."""
        time.sleep(3)
        self.http(200, f"GET {path}")
        self.steps[-1]["poll"] = True

    def cli(
        self, command: str, code: int = 0, env: dict[str, str] | None = None, *, text: bool = False
    ) -> None:
        """Pins the exit code and any JSON output. Other output is pinned only with `text`."""
        variables = dict(env or {})
        if self.node:
            variables["HEADWATER_URL"] = f"http://{self.node.address('listen')}"
            variables["HEADWATER_ADMIN_URL"] = f"http://{self.node.address('admin')}"
        args, _, file = command.partition(" > ")
        result = self.workspace.run(args.replace(URL, variables.get("HEADWATER_URL", URL)).split(), variables)
        assert result.returncode == code, result
        if file:
            (self.workspace.root / file).write_text(result.stdout)
        expect: Json = {"code": code}
        if text:
            expect["stdout"] = result.stdout
        elif result.stdout.startswith(("{", "[")) and not file.endswith(".toml"):
            expect["json"] = json.loads(result.stdout)
        self.steps.append({"cli": command, **({"env": env} if env else {}), "expect": expect})

    def file(self, name: str, text: str) -> None:
        """Writes an input file for later commands."""
        (self.workspace.root / name).write_text(text)
        self.steps.append({"file": name, "body": text})

    def save(self, name: str) -> None:
        self.workspace.write_jsonl(name, self.steps)
        self.steps = []
