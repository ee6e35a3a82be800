"""Settings for Django's suite: its stock backend for PostgreSQL, with the two databases that the suite asks for."""

import os

SERVER = {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": "127.0.0.1",
    "PORT": os.environ["PGPORT"],
    "USER": "postgres",
}
DATABASES = {alias: {**SERVER, "NAME": "postgres", "TEST": {"NAME": f"test_{alias}"}} for alias in ("default", "other")}
TEST_RUNNER = "django_outcomes.Runner"
# Settings that Django's suite requires.
SECRET_KEY = "only for tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
