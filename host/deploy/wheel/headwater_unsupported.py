"""The `headwater` command of the wheel that installers choose when no wheel with a binary fits."""

import platform
import sys


def main() -> None:
    libc = " ".join(platform.libc_ver()).strip()
    system = f"{platform.system()} on {platform.machine()}" + (f" with {libc}" if libc else "")
    sys.exit(
        f"headwater: cannot start: the installer found no binary for {system}. The name of the manylinux wheel has "
        "the processor and the oldest glibc that it supports. Use such a Linux container, or uninstall this package "
        "and build Headwater from source"
    )
