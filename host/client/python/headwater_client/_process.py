"""Tells a forked process from its parent."""

import os

_forks = 0


def current_process() -> tuple[int, int]:
    """In a new PID namespace, a child can have its parent's id. A fork by C code may run no handler."""
    return os.getpid(), _forks


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)
