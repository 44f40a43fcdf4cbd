"""A Django site with its sessions in the cache, and a page that django-ratelimit counts."""

import time

from cache_settings import CACHES
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django_ratelimit.core import get_usage

WORK_SECONDS = 0.02


def click(request: HttpRequest) -> JsonResponse:
    count = request.session.get("count", 0) + 1
    time.sleep(WORK_SECONDS)

    request.session["count"] = count
    return JsonResponse({"count": count})


def limited(request: HttpRequest) -> JsonResponse:
    # The window is so long that its end hardly ever falls into a run.
    usage = get_usage(request, group="page", key="get:user", rate="1000000/1000d", increment=True)
    return JsonResponse({"count": usage["count"]}, status=429 if usage["should_limit"] else 200)


settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    CACHES=CACHES,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="for tests",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
urlpatterns = [path("click", click), path("limited", limited)]
application = get_wsgi_application()
