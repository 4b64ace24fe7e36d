from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import JsonResponse
from django.urls import path
from work import work

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], DATABASES={"default": database})


def view(request):
    result = work()
    # Django refuses this in a thread with a running event loop.
    with connection.cursor() as cursor:
        cursor.execute("select 1")
    return JsonResponse(result)


urlpatterns = [path("", view)]
app = get_wsgi_application()
