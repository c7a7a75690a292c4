"""Lists the arguments of every subcommand, with their variables, defaults and accepted values."""

import re
from collections.abc import Iterator

from node import Json, Workspace


def describe(workspace: Workspace, command: list[str]) -> Iterator[Json]:
    text = workspace.run([*command, "-h"], {"COLUMNS": "10000"}).stdout
    arguments = {}
    for entry in re.split(r"\n {2,6}(?=[-<\[])", text)[1:]:
        syntax = re.split(r" {2}|\n", entry)[0]
        arguments[syntax] = dict(
            re.findall(r"\[(env|default|possible values): (.*?)=?\]", " ".join(entry.split()))
        )
    yield {"command": command, "arguments": arguments}
    section = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^ {2}(\S+)", section, re.MULTILINE):
        if name != "help":
            yield from describe(workspace, [*command, name])


def record(workspace: Workspace) -> None:
    workspace.write_jsonl("flags", describe(workspace, []))
