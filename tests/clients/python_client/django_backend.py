"""The routes of docs/examples/backend.py in Django, with the blocking client. ../replies/apps.js runs it.

If `BROKER` names a directory, a Celery worker writes the replies.
"""

import os
import time
from collections.abc import Iterator
from uuid import uuid4

from celery import Celery  # type: ignore[import-untyped]
from django.conf import settings  # type: ignore[import-untyped]
from django.core.wsgi import get_wsgi_application  # type: ignore[import-untyped]
from django.http import HttpRequest, JsonResponse  # type: ignore[import-untyped]
from django.urls import path  # type: ignore[import-untyped]
from headwater_client import Headwater

BROKER = os.environ.get("BROKER")

# Created before the servers fork their workers.
streams = Headwater(os.environ["HEADWATER_URL"], token=os.environ["HEADWATER_TOKEN"])
celery = Celery(broker="filesystem://")
celery.conf.broker_transport_options = dict.fromkeys(["data_folder_in", "data_folder_out", "control_folder"], BROKER)


def model(prompt: str) -> Iterator[str]:
    for word in prompt.split():
        time.sleep(0.1)
        yield f"{word} "


def write(name: str, prompt: str) -> None:
    streams.write(name, model(prompt))


write_task = celery.task(write)


def start(request: HttpRequest) -> JsonResponse:
    reply_id = str(uuid4())
    prompt = request.body.decode()
    if BROKER:
        write_task.delay(f"/replies/{reply_id}", prompt)
    else:
        streams.start_write(f"/replies/{reply_id}", model(prompt))
    return JsonResponse({"id": reply_id})


def stop(request: HttpRequest, reply_id: str) -> JsonResponse:
    return JsonResponse({"reason": streams.stop(f"/replies/{reply_id}").reason})


urlpatterns = [path("replies", start), path("replies/<reply_id>/stop", stop)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], SECRET_KEY="unused")
application = get_wsgi_application()
