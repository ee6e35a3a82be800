"""A project with one package of its own, and Plain's packages for jobs, the cache and sessions."""

import os

SECRET_KEY = "a secret that only this test knows, and that is long enough"
URLS_ROUTER = "app.urls.AppRouter"
POSTGRES_URL = os.environ["URL"]
INSTALLED_PACKAGES = ["plain.postgres", "plain.jobs", "plain.cache", "plain.sessions", "app.notes"]
MIDDLEWARE = ["plain.postgres.DatabaseConnectionMiddleware"]
