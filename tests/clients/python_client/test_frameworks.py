"""The client beside gevent, Django, Celery, OpenTelemetry, mocks and log handlers. Each changes a whole process."""

import os
import subprocess
import sys

import pytest

from faults import PATIENCE
from servers import PACKAGE, TOKEN

GEVENT = """
from gevent import monkey
monkey.patch_all()

import asyncio, sys, django, gevent
from django.conf import settings
from django.db import connection
from headwater_client import Headwater

url, token, name = sys.argv[1:]
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()
streams = Headwater(url.replace("127.0.0.1", "localhost"), token=lambda: token)
other = Headwater(url, token=token)

def rows():
    for number in range(5):
        yield connection.cursor().execute("select %s", [number]).fetchone()[0]
        gevent.sleep(0.01)

def task(name):
    assert streams.write(name, rows()).reason == "completed"
    assert list(other.read(name)) == list(rows())

gevent.joinall([gevent.spawn(task, f"{name}/{number}") for number in range(10)], raise_error=True)
assert asyncio.run(asyncio.sleep(0.01, "ran")) == "ran"

def silent(stopped):
    yield 1
    stopped.wait()

killed = gevent.spawn(streams.write, name, silent)
next(iter(other.read(name, wait_for=3600)))
killed.kill()
assert other.history(name).reason == "failed"
"""

LOG_HANDLER = """
import asyncio, logging, sys, httpx
from headwater_client import AsyncHeadwater, Headwater

url, token, name, level = sys.argv[1:]
Headwater(url, token=token).create(name)

def fetch_token():
    httpx.get(f"{url}/__ds/health", timeout=None)
    return token

streams = Headwater(url, token=fetch_token)

class Handler(logging.Handler):
    def emit(self, record):
        streams.append(name, record.name)

async def write_and_read():
    async with AsyncHeadwater(url, token=token) as client:
        await client.create(f"{name}/other")
        await client.append(f"{name}/other", 1)
        await client.stop(f"{name}/other")

loop = asyncio.new_event_loop()
logging.basicConfig(level=level, handlers=[Handler()])
logging.getLogger("application").info("one line")
loop.run_until_complete(write_and_read())
assert list(streams.read(f"{name}/other")) == [1]
assert streams.history(name).messages == ["application"], streams.history(name)

# The application's own requests are still logged.
fetch_token()
assert streams.history(name).messages.count("httpx") == 1
streams.close()
"""

CELERY = """
import sys, celery
from headwater_client import Headwater, HeadwaterError

url, token, name = sys.argv[1:]
for serializer in ["json", "pickle"]:
    app = celery.Celery(broker="memory://", backend="cache+memory://")
    app.conf.update(result_serializer=serializer, accept_content=[serializer])
    try:
        Headwater(url, token=token).history(name)
    except HeadwaterError as error:
        message = str(error)
        app.backend.mark_as_failure(serializer, error)
    result = app.AsyncResult(serializer).result
    assert type(result) is HeadwaterError, repr(result)
    assert (str(result), result.code, result.status) == (message, "not-found", 404)
    assert message.startswith("cannot read")
"""

TRACED = """
import sys, time
from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from headwater_client import Headwater

url, token, name = sys.argv[1:]
spans = []

class Recorder(SpanProcessor):
    def on_end(self, span):
        spans.append(span.name)

provider = TracerProvider()
provider.add_span_processor(Recorder())
HTTPXClientInstrumentor().instrument(tracer_provider=provider)

def tokens():
    for number in range(3):
        yield number
        time.sleep(0.01)

with Headwater(url, token=token) as streams:
    streams.write(name, tokens())
    assert streams.history(name).messages == list(range(3))
print(*spans)
"""

LOGGED_FALLBACK = """
import asyncio, logging, sys, threading
from headwater_client import Headwater, _direct

url, token, name = sys.argv[1:]
streams = Headwater(url, token=token)
streams.create(name)
logged = threading.Event()

class Handler(logging.Handler):
    def emit(self, record):
        streams.append(name, record.levelname)
        logged.set()

logging.basicConfig(handlers=[Handler()])
_direct.Direct.post = None

async def batch(client):
    await asyncio.gather(client.append(name, "message"), client.append(f"{name}/other", 1))

streams.create(f"{name}/other")
background = streams._background()
background.run(batch(background.client))
logged.wait()
assert sorted(streams.history(name).messages) == ["WARNING", "message"]
"""

MOCKED = """
import asyncio, sys, tempfile, httpx, respx, vcr
from headwater_client import AsyncHeadwater, Headwater, _sender

_sender._SLOW_SECONDS = 3600
url, token, name = sys.argv[1:]
streams = Headwater(url, token=token)
streams.create(name)
events = 'event: data\\ndata: ["mocked"]\\n\\nevent: control\\ndata: {"streamNextOffset":"1","streamClosed":true}\\n\\n'

with respx.mock:
    appends = respx.post(url + name).respond(204)
    respx.get(url + name).respond(text=events, content_type="text/event-stream")
    streams.append(name, "mocked")
    assert appends.call_count == 1
    assert list(streams.read(name)) == ["mocked"]

async def append(message, names, **options):
    async with AsyncHeadwater(url, token=token, **options) as client:
        await asyncio.gather(*(client.append(name, message) for name in names))

# As testing.md says.
def acknowledge(request):
    return httpx.Response(204, headers={key: value for key, value in request.headers.items() if key == "stream-closed"})

with respx.mock, Headwater(url, token=token, batch_delay=None) as unbatched:
    respx.put().respond(201, headers={"Stream-Next-Offset": "0"})
    appends = respx.post().mock(side_effect=acknowledge)
    unbatched.write(name, iter(["mocked"]))
    assert b"mocked" in b"".join(call.request.content for call in appends.calls)

results = '{"index":0,"status":204}\\n{"index":1,"status":204}\\n'
with respx.mock:
    batches = respx.post(path__regex="/__ds/appends$").respond(text=results, content_type="application/x-ndjson")
    appends = respx.post().respond(204)
    asyncio.run(append("mocked", [name, "/other"], batch_delay=None))
    asyncio.run(append("mocked", [name, "/other"], http=httpx.AsyncClient()))
    assert (appends.call_count, batches.call_count) == (2, 1)

with tempfile.TemporaryDirectory() as directory:
    for plays in [0, 1]:
        with vcr.use_cassette(f"{directory}/cassette.yaml") as cassette:
            asyncio.run(append("recorded", [name]))
            assert (len(cassette), cassette.play_count) == (1, plays)

assert streams.history(name).messages == ["recorded"]

# Closing a client just after a read must leave no task behind, which asyncio would report.
streams.write(name + "/finished", iter(["a"]))
with tempfile.TemporaryDirectory() as directory:
    for _ in range(10):
        with vcr.use_cassette(f"{directory}/cassette.yaml"), Headwater(url, token=token) as reader:
            assert list(reader.read(name + "/finished")) == ["a"]
"""


def run(script: str, url: str, *arguments: str) -> str:
    environment = os.environ | {"PYTHONPATH": str(PACKAGE)}
    command = [sys.executable, "-B", "-c", script, url, TOKEN, *arguments]
    ended = subprocess.run(command, env=environment, timeout=PATIENCE, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, ""), ended.stderr
    return ended.stdout


def test_django_queries_work_under_gevent(url: str, name: str) -> None:
    run(GEVENT, url, name)


@pytest.mark.parametrize("level", ["INFO", "DEBUG"])
def test_a_log_handler_stores_one_message_for_a_line(url: str, name: str, level: str) -> None:
    run(LOG_HANDLER, url, name, level)


def test_an_error_passes_through_the_results_of_celery(url: str, name: str) -> None:
    run(CELERY, url, name)


def test_a_log_handler_may_append_the_clients_own_warning(url: str, name: str) -> None:
    run(LOGGED_FALLBACK, url, name)


def test_mocks_of_httpx_get_appends_and_reads_although_a_server_listens(url: str, name: str) -> None:
    run(MOCKED, url, name)


def test_appends_make_spans(url: str, name: str) -> None:
    assert "POST" in run(TRACED, url, name).split()


def test_a_variable_excludes_the_spans(url: str, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_PYTHON_HTTPX_EXCLUDED_URLS", url)
    assert run(TRACED, url, name).split() == []
