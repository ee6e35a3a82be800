"""A project with one application. The connection comes from libpq's environment variables."""

SECRET_KEY = "secret"
INSTALLED_APPS = ["ledger"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}}
