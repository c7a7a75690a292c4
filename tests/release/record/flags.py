"""Lists the arguments of every subcommand, with their variables, defaults and accepted values."""

import json
import re
from collections.abc import Iterator

import earlier
from node import Json, Workspace


def describe(workspace: Workspace, command: list[str]) -> Iterator[Json]:
    # `serve -h` shows only the common flags.
    flag = "--help" if command == ["serve"] else "-h"
    text = workspace.run([*command, flag], {"COLUMNS": "10000"}).stdout
    arguments = {}
    for entry in re.split(r"\n {2,6}(?=[-<\[])", text)[1:]:
        syntax = re.split(r" {2}|\n", entry)[0]
        arguments[syntax] = dict(
            re.findall(r"\[(env|default|possible values): (.*?)=?\]", " ".join(entry.split()))
        )
        # `--help` lists values that have descriptions one to a line.
        if values := re.findall(r"^ +- ([a-z-]+):", entry.partition("Possible values:")[2], re.MULTILINE):
            arguments[syntax]["possible values"] = ", ".join(values)
    yield {"command": command, "arguments": arguments}
    # The commands are under one or more headings, and no argument starts with a letter.
    sections = text.partition("\nUsage: ")[2].partition("\nOptions:\n")[0]
    for name in re.findall(r"^ {2}([a-z][a-z-]*) {2}", sections, re.MULTILINE):
        if name != "help":
            yield from describe(workspace, [*command, name])


def record(workspace: Workspace) -> None:
    released = [json.loads(line) for line in earlier.lines(workspace.out, "flags.jsonl")]
    known = [(old["command"], argument) for old in released for argument in old["arguments"].items()]
    added = []
    for new in describe(workspace, []):
        if arguments := dict(item for item in new["arguments"].items() if (new["command"], item) not in known):
            added.append(new | {"arguments": arguments})
    workspace.write_jsonl("flags", added)
