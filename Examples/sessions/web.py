"""The web server of this folder in Python: Django with its sessions in kvd.

    KVD_NODES=10.0.0.5,10.0.0.6 python web.py runserver 8080

Start any number of them behind a load balancer, for example with `gunicorn web:application`. They share the sessions,
and lose none if one of them or a node fails. A session ends after half an hour without a request.

    curl -c jar -d ada localhost:8080/login
    curl -b jar localhost:8080/
    curl -b jar -X POST localhost:8080/logout
"""

import os
import sys

from django.conf import settings
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(
    SECRET_KEY=os.environ.get("SECRET_KEY", "for this example only"),
    ALLOWED_HOSTS=["localhost", "127.0.0.1"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    CACHES={"default": {"BACKEND": "kvd.django.KVCache", "LOCATION": os.environ.get("KVD_NODES", "localhost:3000")}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_COOKIE_AGE=1800,
)


def login(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    request.session.update({"user": request.body.decode(errors="replace"), "visits": 0})
    return HttpResponse(status=204)


def home(request: HttpRequest) -> HttpResponse:
    if "user" not in request.session:
        return HttpResponse("Please log in.\n", content_type="text/plain", status=401)
    request.session["visits"] += 1
    return HttpResponse(f"Hello, {request.session['user']}. This is visit {request.session['visits']}.\n",
                        content_type="text/plain; charset=utf-8")


def logout(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return HttpResponse(status=204)


urlpatterns = [path("login", login), path("", home), path("logout", logout)]
application = get_wsgi_application()

if __name__ == "__main__":
    execute_from_command_line(sys.argv)
