"""What users copy or install: the code in the docs, the FastAPI example and the package."""

import os
import socket
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import httpx
from headwater_client import Headwater

from faults import PATIENCE
from servers import PACKAGE, ROOT, TOKEN, reserved_port, running


def environment(url: str) -> dict[str, str]:
    return os.environ | {"PYTHONPATH": str(PACKAGE), "HEADWATER_URL": url, "HEADWATER_TOKEN": TOKEN}


def run_code(page: Path, marker: str, url: str, edit: tuple[str, str] = ("", "")) -> str:
    blocks = page.read_text("utf-8").split("```")
    [code] = [block.removeprefix("python") for block in blocks if block.startswith("python") and marker in block]
    command = [sys.executable, "-B", "-c", code.replace(*edit)]
    return subprocess.check_output(command, env=environment(url), text=True)


def test_the_guide(url: str) -> None:
    output = run_code(ROOT / "docs/guide/replies.md", "asyncio.run", url)
    assert output == "Every\nreply\nends,\nand\nsays\nhow\nstopped\n"


def test_a_stop_reaches_a_model_on_a_thread(url: str, name: str) -> None:
    """The default executor has one thread, which the lookups of the host name need."""
    host = url.replace("127.0.0.1", "localhost")
    driver = f"""
import itertools, time
from headwater_client import AsyncHeadwater

ended = threading.Event()

def generate(prompt):
    try:
        for number in itertools.count():
            time.sleep(0.01)
            yield number
    finally:
        ended.set()

async def main():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    async with AsyncHeadwater({host!r}, token={TOKEN!r}) as streams:
        reply = streams.write({name!r}, tokens("prompt"))
        await reply.created
        async for number in streams.read({name!r}):
            if number == 3:
                await streams.stop({name!r})
        print((await reply).reason, await asyncio.to_thread(ended.wait, {PATIENCE}))

asyncio.run(main())
"""
    last_line = "stopped.set()"
    output = run_code(ROOT / "docs/clients.md", last_line, url, (last_line, last_line + driver))
    assert output == "stopped True\n"


def test_the_readme(url: str) -> None:
    edit = ('"http://127.0.0.1:4437"', f"{url!r}, token={TOKEN!r}")
    assert run_code(PACKAGE / "README.md", edit[0], url, edit) == "Hello, world"


def test_the_fastapi_example(url: str) -> None:
    with (
        reserved_port() as dead_port,
        socket.create_server(("127.0.0.1", 0)) as listener,
        httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=PATIENCE) as browser,
        Headwater(url, token=TOKEN) as streams,
    ):
        command = [sys.executable, "-B", "-m", "uvicorn", "backend:app", f"--fd={listener.fileno()}"]
        nodes = environment(f"http://127.0.0.1:{dead_port},{url}")
        with running(command, ROOT / "docs/examples", nodes, listener.fileno()):
            short = browser.post("/replies", params={"prompt": "one two"}).json()
            assert list(streams.read(f"/replies/{short['id']}")) == ["one ", "two "]
            assert browser.get(short["url"]).json() == ["one ", "two "]

            stopped = browser.post("/replies", params={"prompt": "word " * 3000}).json()["id"]
            assert browser.post(f"/replies/{stopped}/stop").json() == {"reason": "stopped"}
            resumed = browser.get(browser.get(f"/replies/{stopped}").json()["url"])
            assert resumed.headers["Headwater-Close-Reason"] == "stopped"
            assert browser.post(f"/replies/{'0' * 32}/stop").status_code == 404

            interrupted = browser.post("/replies", params={"prompt": "word " * 3000}).json()["id"]
        reader = streams.read(f"/replies/{interrupted}")
        assert set(reader) <= {"word "}
        # The second, only if the machine stalls during the shutdown.
        assert reader.reason in ("failed", "abandoned")


def test_a_checkout_builds_a_wheel_with_the_version_of_the_workspace(tmp_path: Path) -> None:
    options = ["--isolated", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir", "--quiet"]
    subprocess.run([sys.executable, "-m", "pip", "wheel", *options, PACKAGE], cwd=tmp_path, check=True)
    version = tomllib.loads((ROOT / "Cargo.toml").read_text("utf-8"))["workspace"]["package"]["version"]
    assert tomllib.loads((PACKAGE / "pyproject.toml").read_text("utf-8"))["project"]["version"] == version
    [wheel] = tmp_path.iterdir()
    with zipfile.ZipFile(wheel) as archive:
        assert "headwater_client/py.typed" in archive.namelist()
