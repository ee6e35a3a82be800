"""A project with one application. The connection comes from libpq's environment variables."""

SECRET_KEY = "secret"
INSTALLED_APPS = ["django.contrib.gis", "places"]
DATABASES = {"default": {"ENGINE": "django.contrib.gis.db.backends.postgis", "NAME": "postgres"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
