"""Records the chats that the release's AI SDK adapter writes, and how it continues them after a restart."""

import json
import subprocess
from pathlib import Path

from node import Json, Node, Workspace

BACKEND = Path(__file__).resolve().parent.parent / "chat_backend.js"
# The adapter lists the replies of a chat that has no record.
FLAGS = "--allow-listing"
RECORD = "@headwater-turns-0"
# The id of a reply is random.
NEW_REPLY = ["reply", "url"]
# The numbers of a record start at the time of its creation.
NEW_CHAT = [*NEW_REPLY, "running", "number", "asked", "current", "offset"]


def message(message_id: str, role: str, *parts: Json) -> Json:
    return {"id": message_id, "role": role, "parts": list(parts)}


def question(number: int) -> Json:
    return message(f"q{number}", "user", {"type": "text", "text": f"Frage {number}: Größe?"})


ANSWER = message("a1", "assistant", {"type": "step-start"}, {"type": "text", "text": "42"})
TOOL_RESULT = message(
    "a2", "assistant", {"type": "tool-search", "toolCallId": "call-1", "state": "output-available", "output": 1}
)
FIRST = [question(1)]
SECOND = [*FIRST, ANSWER, question(2)]
CONTINUED = [*SECOND, TOOL_RESULT]
THIRD = [*CONTINUED, question(3)]


class Backend:
    """A `chat_backend.js` process with the release's client, and the steps that it has run."""

    def __init__(self, node: Node, volatile: list[str]) -> None:
        self.workspace = node.workspace
        self.volatile = volatile
        self.steps: list[Json] = []

        client = self.workspace.source / "host/client/typescript"
        command = ["node", str(BACKEND), str(client), f"http://{node.address('listen')}"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.workspace.processes.append(self.process)

    def run(self, step: Json) -> Json:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{json.dumps(step)}\n".encode())
        result: Json = json.loads(self.process.stdout.readline())
        self.steps.append({"send": step, "expect": result, "volatile": self.volatile})
        return result

    def request(self, method: str, chat: str, **query: str) -> Json:
        return self.run({"method": method, "chat": chat, "query": query})

    def send(self, chat: str, messages: list[Json], **fields: str) -> Json:
        result = self.run({"method": "POST", "chat": chat, "body": {"messages": messages, **fields}})
        assert result["status"] == 200, result
        return result

    def read(self, chat: str, stream: str, count: int) -> None:
        result = self.run({"chat": chat, "stream": stream, "count": count})
        assert len(result["messages"]) == count, result

    def finish(self, name: str) -> None:
        self.process.kill()
        self.process.wait()
        self.workspace.write_jsonl(name, self.steps)


def write_chats(backend: Backend) -> None:
    for messages in (FIRST, SECOND, CONTINUED, THIRD):
        backend.send("answered", messages)
    backend.send("answered", THIRD, trigger="regenerate-message")
    backend.read("answered", RECORD, 6)

    backend.send("failed", FIRST, model="failing")
    backend.read("failed", RECORD, 2)

    # The first turn is confirmed only when its reply ends.
    backend.send("running", FIRST, model="slow")
    backend.read("running", RECORD, 1)
    backend.send("running", SECOND, model="slow")
    backend.read("running", RECORD, 2)

    # A reply that is stopped before its first chunk leaves its opening in the record.
    backend.send("stopped", FIRST)
    backend.send("stopped", SECOND, model="silent")
    backend.request("DELETE", "stopped")
    backend.read("stopped", RECORD, 4)

    backend.send("closed", FIRST)


def continue_chats(backend: Backend) -> None:
    for chat in ("answered", "failed", "running", "stopped", "closed"):
        backend.request("GET", chat)
        backend.request("GET", chat, follow="1")

    for chat, messages in (("answered", FIRST), ("answered", CONTINUED), ("stopped", SECOND), ("closed", FIRST)):
        result = backend.send(chat, messages)
        assert result["link"]["repeated"] and result["asked"] is None, result

    backend.volatile = NEW_REPLY
    for chat, messages in (("failed", FIRST), ("running", THIRD), ("stopped", THIRD), ("closed", THIRD)):
        assert backend.send(chat, messages)["asked"]

    backend.volatile = []
    running = next(step["expect"]["link"]["turn"] for step in backend.steps if step["send"]["chat"] == "running")
    backend.request("DELETE", "running")
    for reply in (*running["running"], running["reply"]):
        assert backend.request("GET", "running", reply=reply)["link"]["reason"] == "stopped"
        backend.read("running", reply, 2)


def record(workspace: Workspace) -> None:
    (workspace.root / "flags").write_text(FLAGS)
    node = Node(workspace, 1, FLAGS).start()
    backend = Backend(node, NEW_CHAT)
    write_chats(backend)
    backend.finish("turns-written")

    # The backend has no step that closes a record, so this is in no transcript.
    node.ok(f"POST /s/chats/closed/{RECORD}", "", {"stream-closed": "true"})
    backend = Backend(node, NEW_CHAT)
    backend.send("closed", SECOND)
    backend.read("closed", "@headwater-turns-1", 1)

    node.kill()
    workspace.archive("turns", node.data, "flags", "store")

    backend = Backend(node.start(), [])
    continue_chats(backend)
    backend.finish("turns-continued")
